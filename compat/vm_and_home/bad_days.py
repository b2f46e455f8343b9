"""Faults in which nothing dies. None may cost a pod, an acknowledged write or an open connection."""

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from harness.cluster import DevCluster
from harness.traffic import connect
from harness.waiting import TIMEOUT, eventually, expect

from vm_and_home.readme import HOME_NODES, MEMBERS, await_healthy, expose, holder

REDIS_PORT = 6379


class Session:
    """One connection from the laptop to a Redis, which is never opened again."""

    def __init__(self, cluster: DevCluster, vip: str, cleanup: contextlib.ExitStack) -> None:
        self.socket = eventually(vip, lambda: connect(cluster.network("pod-laptop"), vip, REDIS_PORT, TIMEOUT))
        self.answers = cleanup.enter_context(cleanup.enter_context(self.socket).makefile("rb"))
        self.sent = self.acknowledged = 0

    def write_for(self, seconds: int) -> None:
        for _ in range(seconds * 4):
            self.socket.sendall(b"INCR writes\r\n")
            self.sent += 1
            time.sleep(0.25)

    def await_answers(self) -> None:
        self.write_for(1)
        while self.acknowledged < self.sent:
            self.acknowledged += 1
            answer = self.answers.readline()
            expect(answer == b":%d\r\n" % self.acknowledged, f"write {self.acknowledged} got {answer!r}")


@contextlib.contextmanager
def paused(cluster: DevCluster, node: str) -> Iterator[None]:
    cluster.dev("pause", MEMBERS[node])
    try:
        yield
    finally:
        cluster.dev("resume", MEMBERS[node])


@contextlib.contextmanager
def line(cluster: DevCluster, *shape: str) -> Iterator[None]:
    cluster.dev("shape", "home-1", *shape)
    try:
        yield
    finally:
        cluster.dev("unshape", "home-1")


@contextlib.contextmanager
def drained(cluster: DevCluster, node: str) -> Iterator[None]:
    cluster.kubectl("annotate", "node", node, "netwrangler.dev/drain=true")
    eventually("the VIP to move", lambda: expect(holder(cluster, "notes") != node, node))
    yield
    cluster.kubectl("annotate", "node", node, "netwrangler.dev/drain-")


def containers(cluster: DevCluster) -> set[tuple[str, str]]:
    pods = [pod for pod in cluster.kubectl_get("pods")["items"] if "deletionTimestamp" not in pod["metadata"]]
    return {
        (pod["metadata"]["name"], status.get("containerID", ""))
        for pod in pods
        for status in pod["status"].get("containerStatuses", [])
    }


def endure(cluster: DevCluster, await_served: Callable[[], None]) -> None:
    """`await_served` returns when the other applications answer all their clients."""
    application = f"--filename={Path(__file__).with_name('notes.yaml')}"
    cluster.kubectl("apply", application)
    vip = expose(cluster, "notes", REDIS_PORT)
    node = holder(cluster, "notes")
    cables = {name: f"h1-{MEMBERS[name]}" for name in HOME_NODES}
    # What happens, for how many seconds, and who is served meanwhile: all clients, or the home from its own pod.
    days = [
        ("a planned move and its reversal", drained(cluster, node), 3, "all"),
        ("the only replica's machine pauses", paused(cluster, node), 12, None),
        ("the switch is silent", cluster.silent(*cables.values(), "h1-home-1"), 8, None),
        *(("a blip of the holder's cable", cluster.silent(cables[node]), 2, None) for _ in range(3)),
        ("the line is silent", line(cluster, "--loss=100"), 20, "home"),
        ("the router is off", cluster.silent("h1-home-1"), 25, "home"),
        ("the VM pauses", paused(cluster, "cloud-vm"), 12, "home"),
        ("round trips of 0.3 s", line(cluster, "--delay=150"), 20, "all"),
        ("round trips of 1 s, at 1 Mbit/s", line(cluster, "--delay=500", "--rate=1000"), 20, "home"),
        ("the upload loses a tenth", line(cluster, "--loss=10", "--direction=up"), 20, "all"),
    ]
    with contextlib.ExitStack() as cleanup:
        session, before = Session(cluster, vip, cleanup), containers(cluster)
        for name, fault, seconds, served in days:
            print(f"# {name}, for {seconds} s", flush=True)
            with fault:
                session.write_for(seconds)
                if served:
                    session.await_answers()
                if served == "all":
                    await_served()
            session.await_answers()
            await_served()
            await_healthy(cluster)
            lost = before - containers(cluster)
            expect(not lost, f"these containers were ended: {lost}")
        print(f"one connection made {session.acknowledged} writes", flush=True)
    cluster.kubectl("delete", "service/notes")
    cluster.kubectl("delete", application)
