"""Pulls from Debian's registry, beside upstream's kubelet with containerd on the same node. On the LAN, the time is
that of the pod's `Pulled` Event, and the image has one large layer of Go programs. On the slow link and beside a
writer, it lasts from the create request until a watch shows `Running`. Times are medians, and each pull starts without
the image.

ONLY names some of the sections `lan`, `slow`, `writer` and `memory`. MEGABYTES replaces the size of the large layers.
The writer rewrites 200 MB twice a second, and its node has a file system of its own. Memory is the agent's peak
resident set during the pull.
"""

import contextlib
import itertools
import os
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from harness.cluster import scratch_directory
from harness.objects import SLEEP, busybox
from harness.processes import mebibytes, processes
from harness.programs import CONTAINERD, run
from harness.registry import ADDRESS, PROGRAM, Registry, programs, small_files
from harness.report import UPSTREAM, Row, Table, main
from harness.waiting import eventually, wait_for
from pod_api import PodApi
from pod_node import Node, running

ROUNDS = int(os.environ.get("ROUNDS", "3"))
MEGABYTES = int(os.environ.get("MEGABYTES", "0"))
FILES, SLOW_LINK = 50_000, "50mbit"
WRITER = "trap 'exit 0' TERM; while :; do dd if=/dev/zero of=/data/file bs=1M count=200 conv=notrunc; sleep 0.5; done"
NUMBERS = itertools.count()


@dataclass(frozen=True)
class Pull:
    """In seconds, and the image's bytes on the disk."""

    until_running: float
    reported: float
    cpu: float
    disk: int


class Puller:
    """A node with litek8s' agent."""

    def __init__(self, node: Node) -> None:
        self.node, self.api = node, PodApi(node.kubeconfig)
        self._state = f"/var/lib/litek8s-dev/{node.name}/node-1/agent"

    def pull(self, image: str) -> Pull:
        """Starts a pod, and then removes it and its image."""
        name, before = f"pod-{next(NUMBERS)}", self._disk()
        cpu = self.node.cpu()
        seconds = self.api.start_specs({name: busybox(SLEEP, image=image)})
        cpu, reported = self.node.cpu() - cpu, wait_for("the Event", lambda: self._reported(name))
        self.api.delete([name])
        disk = self._disk() - before
        self._remove(image)
        # Otherwise the next round would find the layers there.
        wait_for("the image's files to go", lambda: self._disk() < before + disk / 2, timeout=90, interval=0.5)
        return Pull(seconds, reported, cpu, disk)

    def rounds(self, image: str) -> list[Pull]:
        return [self.pull(image) for _ in range(ROUNDS)]

    def _reported(self, pod: str) -> float | None:
        events = self.node.kubectl("get", "events", f"--field-selector=involvedObject.name={pod},reason=Pulled")
        found = re.search(r'" in (?:(\d+)m(?!s))?([\d.]+)(m?)s', events)
        return 60 * int(found[1] or 0) + float(found[2]) / (1000 if found[3] else 1) if found else None

    def _disk(self) -> int:
        return int(self.node.dev("exec", "node-1", "--", "du", "-sB1", f"{self._state}/images").split()[0])

    def _remove(self, image: str) -> None:
        self.node.dev("exec", "node-1", "--", self.node.binary, "image", "remove", f"--data-dir={self._state}", image)


class UpstreamPuller(Puller):
    """The same node with the kubelet and containerd."""

    def __init__(self, node: Node) -> None:
        hosts = node.directory / "registries" / ADDRESS / "hosts.toml"
        hosts.parent.mkdir(parents=True)
        hosts.write_text(f'[host."http://{ADDRESS}"]\n')
        node.replace_agent_by_kubelet()
        super().__init__(node)
        [daemon] = processes(lambda it: (it / "exe").samefile(CONTAINERD) and (it / "cwd").samefile(node.directory))
        socket = daemon / "root/run/containerd/containerd.sock"
        self._ctr = (CONTAINERD.with_name("ctr"), "--address", socket, "--namespace=k8s.io")
        self._own_images = self._list("images")

    def _list(self, kind: str) -> set[str]:
        return set(run(*self._ctr, kind, "list", "--quiet").split())

    def _disk(self) -> int:
        # `du` fails while containerd is still deleting the pod's snapshots.
        usage = eventually("the disk space", lambda: run("du", "-sB1", self.node.directory / "lib/containerd"))
        return int(usage.split()[0])

    def _remove(self, image: str) -> None:
        # The kubelet may leave a dead container, which holds the layers, to its collection a minute later.
        for container in self._list("containers"):
            with contextlib.suppress(ChildProcessError):
                run(*self._ctr, "containers", "delete", container)
        run(*self._ctr, "images", "remove", "--sync", *self._list("images") - self._own_images)


@contextlib.contextmanager
def node_with(binary: Path, registry: Registry, *flags: str) -> Iterator[Node]:
    flags += (f"--private-registry={registry.settings}",)
    with running(binary, "pulls", flags=flags) as node, contextlib.ExitStack() as cleanup:
        registry.serve(node.network("outside"), cleanup)
        yield node


def on_the_lan(binary: Path, registry: Registry) -> list[Row]:
    size, rows = MEGABYTES or 674, []
    images = {name: registry.image(name, [registry.layer(programs(size), name)]) for name in ("gzip", "zstd")}
    with node_with(binary, registry) as node:
        sides = [
            {name: puller.rounds(image) for name, image in images.items()}
            for puller in (kind(node) for kind in (Puller, UpstreamPuller))
        ]
    for name in images:
        ours, theirs = (median(pull.reported for pull in side[name]) for side in sides)
        rows += [
            Row(f"a pull of {size} MB of programs in {name}", "s", [ours, theirs]),
            Row("… times as fast", "×", [theirs / ours]),
            Row("… CPU time", "s", [median(pull.cpu for pull in side[name]) for side in sides]),
            Row("… disk space", "MB", [median(pull.disk for pull in side[name]) / 1e6 for side in sides]),
        ]
    return rows


def on_a_slow_link(binary: Path, registry: Registry) -> list[Row]:
    layer = registry.layer(small_files(FILES))
    image, url = registry.image("files", [layer]), f"http://{ADDRESS}/v2/app/blobs/{layer.descriptor['digest']}"
    with node_with(binary, registry) as node:
        node.inside("outside", *f"tc qdisc add dev eth0 root tbf rate {SLOW_LINK} burst 64kb latency 50ms".split())
        start = time.monotonic()
        node.inside("node-1", "curl", "--silent", "--fail", "--noproxy", "*", "--output", "/dev/null", url)
        alone = time.monotonic() - start
        times = [median(pull.until_running for pull in kind(node).rounds(image)) for kind in (Puller, UpstreamPuller)]
    return [
        Row(f"a pod with an image of {FILES:,} files, at 50 Mbit/s", "s", times),
        Row("… against the download alone", "×", [seconds / alone for seconds in times]),
    ]


def beside_a_writer(binary: Path, registry: Registry) -> list[Row]:
    image = registry.image("tiny", [registry.layer(small_files(count)) for count in range(1, 12)])
    with node_with(binary, registry, "--lossy-disks") as node:
        puller = Puller(node)
        quiet = median(pull.until_running for pull in puller.rounds(image))
        rows = [Row("a pod with an image of 12 tiny layers", "ms", [1000 * quiet])]
        for name, medium in {"memory": "Memory", "disk": ""}.items():
            spec = busybox(["sh", "-c", WRITER], volumeMounts=[{"name": "data", "mountPath": "/data"}])
            puller.api.start_specs({name: spec | {"volumes": [{"name": "data", "emptyDir": {"medium": medium}}]}})
            time.sleep(2)
            seconds = median(pull.until_running for pull in puller.rounds(image))
            rows += [Row(f"… beside a pod that writes to {name}", "ms", [1000 * seconds])]
            puller.api.delete([name])
    return [*rows, Row("… beside the writer to disk, against a quiet disk", "×", [seconds / quiet])]


def memory(binary: Path, registry: Registry) -> list[Row]:
    peaks = {}
    with node_with(binary, registry) as node:
        puller, [agent] = Puller(node), node.daemons("agent")
        for size in (50, MEGABYTES or 5000):
            image = registry.image(f"size-{size}", [registry.layer(programs(size), "zstd -1")])
            # This resets the peak.
            (agent / "clear_refs").write_text("5")
            puller.pull(image)
            peaks[size] = mebibytes(agent / "status", "VmHWM")
    rows = [Row(f"the agent's memory for a layer of {size:,} MB", "MiB", [peak]) for size, peak in peaks.items()]
    return [*rows, Row("… against the small layer", "×", [peaks[size] / peaks[50]])]


def compare(binary: Path) -> Table:
    sections = {"lan": on_the_lan, "slow": on_a_slow_link, "writer": beside_a_writer, "memory": memory}
    chosen = os.environ.get("ONLY", "").replace(",", " ").split() or list(sections)
    if unknown := set(chosen) - set(sections):
        raise RuntimeError(f"ONLY has {', '.join(unknown)}: choose from {', '.join(sections)}")
    rows = []
    for name in chosen:
        with contextlib.ExitStack() as cleanup:
            rows += sections[name](binary, Registry(scratch_directory(cleanup)))
    return Table(UPSTREAM, rows, [f"Upstream has containerd {run(CONTAINERD, '--version').split()[2]}."])


if __name__ == "__main__":
    main("pulls", compare, (PROGRAM,))
