"""Three servers in three sites, each with a member of etcd on its machine, and a client of each."""

import contextlib
import http.client
import json
import re
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.client import Client
from harness.cluster import DevCluster
from harness.hosts import inside
from harness.programs import TOOLS, run
from harness.waiting import eventually, wait_for

# The owner of each server's line, and its public address.
SITES = {
    "server": ("server", "192.0.2.250"),
    "server-2": ("home-1", "192.0.2.101"),
    "server-3": ("home-2", "192.0.2.102"),
}
TIMEOUT, INTERVAL = 5, 0.5
# Requests that are sent earlier after the line became slow do not count.
ADAPTATION = 5


class Sites:
    def __init__(self, binary: Path, cleanup: contextlib.ExitStack) -> None:
        self.cluster = cluster = DevCluster(binary, cleanup)
        cluster.dev("up", "--topology=sites", "--kubeconfig", cluster.kubeconfig)
        self.tls = Client(cluster.kubeconfig).tls
        cluster.create(*({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}} for name in SITES))
        members = ",".join(f"{server}=http://{address}:2380" for server, (_, address) in SITES.items())
        for server, (line, address) in SITES.items():
            if line != server:
                forward = "iifname eth0 tcp dport 2380 dnat to 10.99.0.250"
                cluster.inside(line, "nft", f"add rule ip dev-home forwarded {forward}")
            flags = [f"--name={server}", f"--initial-cluster={members}", "--listen-peer-urls=http://0.0.0.0:2380"]
            flags += [f"--initial-advertise-peer-urls=http://{address}:2380", "--logger=zap", "--log-level=fatal"]
            command = ["nsenter", f"--net={cluster.network(server)}", str(TOOLS / "upstream/bin/etcd"), *flags]
            cleanup.callback(cleanup.enter_context(subprocess.Popen(command, cwd=cluster.directory)).kill)
        wait_for("paths between all servers", lambda: "ends-quorum" not in self._servers(), interval=1)

    def _servers(self) -> str:
        return run("env", f"KUBECONFIG={self.cluster.kubeconfig}", self.cluster.binary, "server", "list")

    def _post(self, server: str, path: str, body: dict[str, str]) -> bytes:
        """To etcd's JSON gateway."""
        return self._send(server, http.client.HTTPConnection("127.0.0.1", 2379, TIMEOUT), "POST", f"/v3/{path}", body)

    def _send(self, server: str, connection: http.client.HTTPConnection, method: str, path: str, body: object) -> bytes:
        media = "application/merge-patch+json" if method == "PATCH" else "application/json"
        with inside(self.cluster.network(server)), contextlib.closing(connection):
            connection.request(method, path, json.dumps(body) if body else None, {"Content-Type": media})
            response = connection.getresponse()
            if response.status != http.HTTPStatus.OK:
                raise OSError(f"{method} {path} at {server}: {response.status} {response.read()!r}")
            return response.read()

    def _use_litek8s(self, server: str) -> None:
        for method, body in (("GET", None), ("PATCH", {"metadata": {"annotations": {"time": str(time.time())}}})):
            connection = http.client.HTTPSConnection("127.0.0.1", 6443, timeout=TIMEOUT, context=self.tls)
            self._send(server, connection, method, f"/api/v1/namespaces/default/configmaps/{server}", body)

    def _use_etcd(self, server: str) -> None:
        self._post(server, "kv/range", {"key": "YQ=="})
        self._post(server, "kv/put", {"key": "YQ==", "value": "YQ=="})

    def _align_leaders(self) -> str:
        """Makes etcd's leader the member on the machine of ours, and returns that."""
        leader: str = re.findall(r"^(\S+) .*\bleader\b", self._servers(), re.MULTILINE)[0]
        statuses = {server: json.loads(self._post(server, "maintenance/status", {})) for server in SITES}
        ids = {server: status["header"]["member_id"] for server, status in statuses.items()}
        theirs = {number: server for server, number in ids.items()}[statuses[leader]["leader"]]
        self._post(theirs, "maintenance/transfer-leadership", {"targetID": ids[leader]})
        for server in SITES:
            self._use_litek8s(server)
            self._use_etcd(server)
        return leader

    def slow_leader(self, round_trip: float, seconds: float) -> tuple[list[bool], list[bool]]:
        """Whether each read and write was served, by litek8s and by etcd."""
        line, done = SITES[eventually("both leaders", self._align_leaders)][0], threading.Event()

        def repeat(use: Callable[[str], None], server: str) -> list[tuple[float, bool]]:
            results = []
            while not done.wait(INTERVAL):
                sent, served = time.monotonic(), False
                with contextlib.suppress(OSError, http.client.HTTPException):
                    use(server)
                    served = True
                results.append((sent, served))
            return results

        with self.cluster.delayed(line, round_trip), ThreadPoolExecutor(2 * len(SITES)) as pool:
            since = time.monotonic() + ADAPTATION
            sides = [[pool.submit(repeat, use, it) for it in SITES] for use in (self._use_litek8s, self._use_etcd)]
            try:
                time.sleep(seconds)
            finally:
                done.set()
        ours, theirs = ([ok for client in side for sent, ok in client.result() if sent >= since] for side in sides)
        return ours, theirs
