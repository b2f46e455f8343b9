"""Measures pods with CSI volumes, and `litek8s volume move`. Writes volumes.md; asserts no speed."""

from pathlib import Path

import volume_moves
import volume_pauses
import volume_starts
from harness.programs import KUBELET, run
from harness.report import main


def compare(binary: Path) -> list[str]:
    kubelet, tar = run(KUBELET, "--version").split()[-1], run("/usr/bin/tar", "--version").splitlines()[0]
    return [
        f"The peers are kubelet {kubelet} with containerd, and {tar}.",
        '`make bench BENCH_ARGS="--part volumes"` follows [this method](../README.md#volumes).',
        *("", *volume_starts.table(binary)),
        *("", *volume_moves.table(binary)),
        *("", *volume_pauses.table(binary), ""),
    ]


if __name__ == "__main__":
    main("volumes", compare, (volume_starts.DRIVER_IMAGE,))
