"""`litek8s backup run` and plain `restic backup` take turns three times on a volume of 2 GB in 100 files, of which a
pod keeps changing one. The repository is a local folder. The freeze compares each busy file, so one that is not cached
in memory pauses the pod for longer. The benchmark raises the freeze's limit from 10 s to 600 s.

Each side makes a first backup into an empty repository, and then the next one. Our time is that of the whole command.
The freeze is the one that the node reports. Memory is the peak of the agent's `RssAnon`, without restic. Two further
volumes have many small files, 20 to a directory, beside a busy one. Each is backed up by a newly started cluster.
"""

import argparse
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from dataclasses import astuple, dataclass
from pathlib import Path
from statistics import median

from harness.objects import manifest
from harness.processes import mebibytes
from harness.programs import run
from harness.report import Row, Table, parse_options, write_result
from pod_api import PodApi
from pod_node import Node, running
from volume_objects import create_claims, pod_spec

PASSWORD = "the-password-of-the-benchmark"
CONFIGS = "/apis/litek8s.dev/v1/backupconfigs"
SAMPLE_INTERVAL = 0.05
# How many times the bytes, or the files, of the small claim the large one has.
GROWTH = 10
FILES_PER_DIRECTORY = 20


@dataclass(frozen=True)
class Sample:
    seconds: float
    agent_mib: float
    frozen: float = 0


def add_files(root: Path, count: int) -> None:
    """Writes from the host, which is much faster than starting a program in the pod for each directory."""
    for index in range(count):
        directory = root / f"album-{index // 1000}" / f"day-{index // FILES_PER_DIRECTORY}"
        if index % FILES_PER_DIRECTORY == 0:
            directory.mkdir(parents=True)
        (directory / f"photo-{index}").write_text(str(index % 100))


class Backups:
    def __init__(self, node: Node, folder: Path) -> None:
        self._node, self._api, self._folder = node, PodApi(node.kubeconfig), folder
        self._environment = os.environ | {
            "KUBECONFIG": str(node.kubeconfig),
            "RESTIC_PASSWORD": PASSWORD,
            "RESTIC_REPOSITORY": str(folder / "repository"),
            "RESTIC_CACHE_DIR": str(folder / "cache"),
        }
        [self._agent] = node.daemons("agent")
        self._measure("restic", "init", "--repo", folder / "empty")
        self.empty_repository()
        keys = f"--from-literal=RESTIC_PASSWORD={PASSWORD}", "--from-literal=SNAPSHOT_PASSPHRASE=it protects nothing"
        node.kubectl("create", "secret", "generic", "backup", "--namespace=kube-system", *keys)
        spec = {
            "repository": str(folder / "repository"),
            "node": "node-1",
            "suspend": True,
            "freezeTimeoutSeconds": 600,
        }
        self._api.connect().send("POST", CONFIGS, manifest("litek8s.dev/v1/BackupConfig", "default", spec))

    def empty_repository(self) -> None:
        """Always with the same key, whose derivation is a part of every run of restic."""
        shutil.rmtree(self._folder / "repository", ignore_errors=True)
        shutil.copytree(self._folder / "empty", self._folder / "repository")

    def start(self, claim: str, total: int, busy: int, file_size: int) -> None:
        """A pod that keeps overwriting the first `busy` MB of its first file. All sizes are in MB."""
        create_claims(self._api, [claim], "local-path", f"{total}M")
        self._api.start_specs({claim: pod_spec([claim])})
        random = "dd if=/dev/urandom bs=100000 conv=notrunc 2>/dev/null"
        fill = f"for n in $(seq {max(total // file_size, 1)}); do {random} of=$n count={file_size * 10}; done"
        write = f"while sleep 0.05; do {random} of=1 count=1 seek=$((RANDOM % {busy * 10})); done"
        script = f"cd /{claim}; {fill}; sync -f .; ({write}) >/dev/null 2>&1 &"
        self._node.kubectl("exec", claim, "--", "sh", "-ec", script)

    def add_files(self, claim: str, count: int) -> None:
        add_files(self._agent / "root" / self._path(claim).lstrip("/"), count)

    def stop(self, claim: str) -> None:
        self._api.delete([claim])

    def ours(self, claim: str) -> Sample:
        sample = self._measure(self._node.binary, "backup", "run", f"default/{claim}")
        backup = self._node.kubectl_get("backupconfig/default")["status"]["claims"][f"default/{claim}"]["lastBackup"]
        return Sample(sample.seconds, sample.agent_mib, backup["frozenMilliseconds"] / 1000)

    def plain(self, claim: str) -> Sample:
        on_node = ("dev", "exec", "--name", self._node.name, "node-1", "--")
        return self._measure(self._node.binary, *on_node, "restic", "backup", self._path(claim))

    def _path(self, claim: str) -> str:
        volume = self._node.kubectl_get(f"pvc/{claim}")["spec"]["volumeName"]
        return str(self._node.kubectl_get(f"pv/{volume}")["spec"]["local"]["path"])

    def _measure(self, *command: str | Path) -> Sample:
        began, peak = time.monotonic(), 0.0
        with (
            open(self._node.directory / "node.log", "ab") as log,
            subprocess.Popen(command, env=self._environment, stdout=log, stderr=log) as child,
        ):
            while child.poll() is None:
                peak = max(peak, mebibytes(self._agent / "status", "RssAnon"))
                time.sleep(SAMPLE_INTERVAL)
        if child.returncode != 0:
            raise RuntimeError(f"{' '.join(map(str, command))} failed")
        return Sample(time.monotonic() - began, peak)


def rounds(backups: Backups, claim: str, count: int) -> list[list[Sample]]:
    """The samples of our first and next backup, and of plain restic's."""
    samples = []
    for _ in range(count):
        for back_up in (backups.ours, backups.plain):
            backups.empty_repository()
            samples += [back_up(claim), back_up(claim)]
    backups.stop(claim)
    return [samples[kind::4] for kind in range(4)]


def with_files(binary: Path, files: int, count: int) -> Sample:
    """The medians of some backups. The agent is a new one, because an allocator keeps what it has once needed."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder, running(binary) as node:
        backups = Backups(node, Path(folder))
        backups.start("files", 1, 1, 1)
        backups.add_files("files", files)
        samples = [backups.ours("files") for _ in range(count)]
    return Sample(*(median(values) for values in zip(*map(astuple, samples), strict=True)))


def many_files(binary: Path, files: int, count: int) -> Iterator[Row]:
    for amount in (files // GROWTH, files):
        sample = with_files(binary, amount, count)
        yield Row(f"{amount:,} small files: the freeze", "s", [sample.frozen])
        yield Row("… the agent's peak memory", "MiB", [sample.agent_mib])


def compare(binary: Path, total: int, busy: int, count: int) -> list[Row]:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder, running(binary) as node:
        backups = Backups(node, Path(folder))
        backups.start("small", total // GROWTH, busy, busy)
        small = rounds(backups, "small", count)
        backups.start("large", total, busy, busy)
        large = rounds(backups, "large", count)
        backups.start("single", total, busy, total)
        single = rounds(backups, "single", 1)

    def times(samples: list[list[Sample]], turn: int) -> list[float]:
        return [median(sample.seconds for sample in samples[side + turn]) for side in (0, 2)]

    frozen, frozen_single = (max(sample.frozen for sample in case[0] + case[1]) for case in (large, single))
    memory, less = (median(sample.agent_mib for sample in case[0]) for case in (large, small))
    return [
        Row("the first backup", "s", times(large, 0)),
        Row("the next backup", "s", times(large, 1)),
        Row("the longest freeze", "s", [frozen]),
        Row("the agent's peak memory", "MiB", [memory]),
        Row("… with a tenth of the data", "MiB", [less]),
        Row("all in one cached file, one round: the first backup", "s", times(single, 0)),
        Row("… the longest freeze", "s", [frozen_single]),
    ]


def restic_note() -> str:
    return f"The peer is restic {run('restic', 'version').split()[1]}."


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=2000, help="the size of the claim")
    parser.add_argument(
        "--busy",
        type=int,
        default=20,
        help="the MB that keep changing, and the size of a file",
    )
    parser.add_argument(
        "--files",
        type=int,
        default=200_000,
        help="the files of the claim that has many",
    )
    parser.add_argument("--rounds", type=int, default=3)
    options = parse_options(parser)

    def measure(binary: Path) -> Table:
        rows = compare(binary, options.megabytes, options.busy, options.rounds)
        return Table(
            ["litek8s", "restic"], [*rows, *many_files(binary, options.files, options.rounds)], [restic_note()]
        )

    write_result("backups", options, measure)


if __name__ == "__main__":
    main()
