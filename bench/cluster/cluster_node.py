"""A simulated node. Like a kubelet it renews its Lease, watches its own pods, reports them ready and ends them."""

import asyncio
import collections
import datetime
from typing import Any

from harness.async_client import UNREACHABLE, AsyncClient
from harness.client import ApiError

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
PODS = "/api/v1/namespaces/default/pods"
RENEWAL = 5.0
RETRY = 0.2


def now(pattern: str = "%Y-%m-%dT%H:%M:%SZ") -> str:
    return datetime.datetime.now(datetime.UTC).strftime(pattern)


async def persist(client: AsyncClient, method: str, path: str, body: Any) -> None:
    """Repeats a write while the server is away. The object may be gone."""
    while True:
        try:
            await client.send(method, path, body)
            return
        except ApiError as error:
            if error.code == 404:
                return
            if error.code not in (409, 429, 503):
                raise
        except UNREACHABLE:
            pass
        await asyncio.sleep(RETRY)


class Node:
    def __init__(
        self, number: int, client: AsyncClient, heartbeats: AsyncClient, running: collections.Counter[str]
    ) -> None:
        """`running` counts the pods of all nodes by their image."""
        self.name, self.watches = f"node-{number:03}", 0
        self._number, self._client, self._heartbeats, self._running = number, client, heartbeats, running
        self._subnet = f"10.{64 + number // 256}.{number % 256}"
        self._free = [f"{self._subnet}.{host}" for host in range(2, 255)]
        # The image and the address of each pod, by its name.
        self._pods: dict[str, tuple[str, str]] = {}

    async def register(self) -> None:
        labels = {"kubernetes.io/hostname": self.name, "topology.kubernetes.io/zone": f"zone-{self._number % 3}"}
        resources = {"cpu": "16", "memory": "64Gi", "pods": "110"}
        ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": now(), "lastTransitionTime": now()}
        addresses = [{"type": "InternalIP", "address": f"{self._subnet}.1"}]
        status = {"capacity": resources, "allocatable": resources, "conditions": [ready], "addresses": addresses}
        node = {"metadata": {"name": self.name, "labels": labels}, "status": status}
        await self._client.send("POST", "/api/v1/nodes", node)
        lease = {"metadata": {"name": self.name}, "spec": {"holderIdentity": self.name, "leaseDurationSeconds": 40}}
        await self._client.send("POST", LEASES, lease)

    async def run(self) -> None:
        """Runs until it is cancelled; then its pods no longer count."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._renew())
                await self._follow()
        finally:
            self._running.subtract(image for image, _ in self._pods.values())

    async def _renew(self) -> None:
        await asyncio.sleep(RENEWAL * (self._number % 50) / 50)
        while True:
            renewal = {"spec": {"renewTime": now("%Y-%m-%dT%H:%M:%S.%fZ")}}
            await persist(self._heartbeats, "PATCH", f"{LEASES}/{self.name}", renewal)
            await asyncio.sleep(RENEWAL)

    async def _follow(self) -> None:
        path, version = f"/api/v1/pods?fieldSelector=spec.nodeName%3D{self.name}", ""
        while True:
            try:
                version = version or await self._relist(path)
                async with self._client.watch(f"{path}&watch=1&resourceVersion={version}") as events:
                    self.watches += 1
                    async for event in events:
                        if event["type"] == "ERROR":
                            version = ""
                            break
                        version = event["object"]["metadata"]["resourceVersion"]
                        if event["type"] != "DELETED":
                            await self._sync(event["object"])
            except ApiError as error:
                if error.code not in (410, 429, 503, 504):
                    raise
                version = ""
            except UNREACHABLE:
                pass
            await asyncio.sleep(RETRY)

    async def _relist(self, path: str) -> str:
        pods = await self._client.get(path)
        for pod in pods["items"]:
            await self._sync(pod)
        return str(pods["metadata"]["resourceVersion"])

    async def _sync(self, pod: Any) -> None:
        name = pod["metadata"]["name"]
        if "deletionTimestamp" in pod["metadata"]:
            if name in self._pods:
                image, address = self._pods.pop(name)
                self._free.append(address)
                self._running[image] -= 1
            await persist(self._client, "DELETE", f"{PODS}/{name}", {"gracePeriodSeconds": 0})
        elif name not in self._pods:
            image, address = pod["spec"]["containers"][0]["image"], self._free.pop(0)
            await persist(self._client, "PATCH", f"{PODS}/{name}/status", {"status": self._status(pod, address)})
            self._pods[name] = (image, address)
            self._running[image] += 1

    def _status(self, pod: Any, address: str) -> Any:
        time, image = now(), pod["spec"]["containers"][0]["image"]
        types = ("PodReadyToStartContainers", "Initialized", "ContainersReady", "Ready")
        container = {"name": "app", "ready": True, "started": True, "restartCount": 0, "image": image}
        container |= {"imageID": f"{image}@sha256:{'0' * 64}", "state": {"running": {"startedAt": time}}}
        return {
            "phase": "Running",
            "startTime": time,
            "hostIP": f"{self._subnet}.1",
            "podIP": address,
            "podIPs": [{"ip": address}],
            "conditions": [{"type": name, "status": "True", "lastTransitionTime": time} for name in types],
            "containerStatuses": [container],
        }
