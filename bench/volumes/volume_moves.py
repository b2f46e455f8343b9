"""`litek8s volume move` beside GNU tar through `kubectl exec`.

A `local-path` volume moves back and forth between two nodes. Its time is that of the whole command, which also syncs
and verifies the copy and changes the PersistentVolume. The peer copies equal files between two running pods, from agent
to server, client, server and agent. The two take turns three times, with random data in the page cache. Memory is the
sum of the peaks of `RssAnon` of the command, the server and both agents.
"""

import os
import subprocess
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from statistics import median

from harness.processes import mebibytes
from harness.report import Row
from pod_api import PodApi
from pod_node import Node, running
from volume_objects import create_claims, pod_spec

ROUNDS = 3
# How much more data the second measurement of memory has.
GROWTH = 4
SAMPLE_INTERVAL = 0.02
COPY = """kubectl exec source -- /usr/bin/tar c -C /source/$1 . |
    kubectl exec -i target -- sh -c "mkdir /target/$2 && cd /target/$2 && /usr/bin/tar x && sync -f ." """


@dataclass(frozen=True)
class Files:
    directories: int
    per_directory: int
    kib: int

    def __str__(self) -> str:
        size = f"{self.kib >> 10} MiB" if self.kib >> 10 else f"{self.kib} KiB"
        return f"{self.directories * self.per_directory:,} files of {size}"

    def script(self, root: str) -> str:
        fill = f"/usr/bin/head -c {self.per_directory * self.kib}K /dev/urandom | /usr/bin/split -b {self.kib}K"
        return f"for d in $(seq {self.directories}); do mkdir -p {root}/$d; cd {root}/$d; {fill}; done; sync -f ."


BIG, SMALL = Files(1, 2, 128 << 10), Files(100, 100, 4)
CASES = {
    "big": (BIG, replace(BIG, kib=GROWTH * BIG.kib)),
    "small": (SMALL, replace(SMALL, directories=GROWTH * SMALL.directories)),
}


@dataclass(frozen=True)
class Usage:
    seconds: float
    mib: float


class TwoNodes:
    def __init__(self, node: Node) -> None:
        self._node, self._api = node, PodApi(node.kubeconfig)
        self._start_pod("source", "node-1")
        self._start_pod("target", "node-2")
        self._daemons = node.daemons("apiserver") + node.daemons("agent")
        if len(self._daemons) != 3:
            raise RuntimeError(f"expected a server and two agents, and found the processes {self._daemons}")

    def _start_pod(self, claim: str, node: str) -> None:
        """It has a new claim of its name, and the machine's programs."""
        create_claims(self._api, [claim], "local-path", "2Gi")
        spec = pod_spec([claim])
        spec["nodeSelector"] = {"kubernetes.io/hostname": node}
        for folder in filter(os.path.exists, ("/usr", "/lib", "/lib64")):
            spec["volumes"].append({"name": folder[1:], "hostPath": {"path": folder}})
            spec["containers"][0]["volumeMounts"].append({"name": folder[1:], "mountPath": folder, "readOnly": True})
        self._api.start_specs({claim: spec})

    def fill(self, pod: str, folder: str, files: Files) -> None:
        self._node.kubectl("exec", pod, "--", "sh", "-ec", files.script(f"/{pod}/{folder}"))

    def create_volume(self, claim: str, files: Files) -> None:
        self._start_pod(claim, "node-1")
        self.fill(claim, ".", files)
        self._api.delete([claim])

    def move(self, claim: str, turn: int) -> Usage:
        return self._measure(self._node.binary, "volume", "move", f"default/{claim}", f"--to=node-{2 - turn % 2}")

    def copy(self, folder: str, turn: int) -> Usage:
        return self._measure("bash", "-o", "pipefail", "-c", COPY, "bash", folder, f"{folder}-{turn}")

    def _measure(self, *command: str | Path) -> Usage:
        files = {"KUBECONFIG": str(self._node.kubeconfig), "KUBECACHEDIR": f"{self._node.directory}/cache"}
        began = time.monotonic()
        with (
            open(self._node.directory / "node.log", "ab") as log,
            subprocess.Popen(command, env=os.environ | files, stdout=log, stderr=log) as child,
        ):
            peaks = dict.fromkeys([Path(f"/proc/{child.pid}"), *self._daemons], 0.0)
            while child.poll() is None:
                peaks = {one: max(peak, mebibytes(one / "status", "RssAnon")) for one, peak in peaks.items()}
                time.sleep(SAMPLE_INTERVAL)
        if child.returncode != 0:
            raise RuntimeError(f"{' '.join(map(str, command))} failed")
        return Usage(time.monotonic() - began, sum(peaks.values()))


def rows(binary: Path) -> Iterator[Row]:
    with running(binary, nodes=2) as node:
        nodes = TwoNodes(node)
        for name, (files, more) in CASES.items():
            nodes.create_volume(name, files)
            nodes.fill("source", name, files)
            turns = [(nodes.move(name, turn), nodes.copy(name, turn)) for turn in range(ROUNDS)]
            ours, theirs = (median(turn[side].seconds for turn in turns) for side in (0, 1))
            nodes.create_volume(f"more-{name}", more)
            memory = median(move.mib for move, _ in turns), nodes.move(f"more-{name}", 0).mib
            yield Row(f"move of {files}, beside tar", "s", [ours, theirs])
            yield Row(f"… peak memory, beside that with {GROWTH} times the data", "MiB", memory)
