"""Pods start with volumes of the tests' CSI driver. Most of the kubelet's time is a wait for its next status report.
`litek8s volume move` takes a local volume to another node, beside tar through `kubectl exec`. In a volume that is in
use, a pod keeps rewriting 1 %. Those moves run once, and the other figures are medians.

The three `volume_` modules that it imports have the details.
"""

from pathlib import Path

import volume_moves
import volume_pauses
import volume_starts
from harness.programs import KUBELET, run
from harness.report import Table, main


def compare(binary: Path) -> Table:
    kubelet, tar = run(KUBELET, "--version").split()[-1], run("/usr/bin/tar", "--version").splitlines()[0]
    rows = [*volume_starts.rows(binary), *volume_moves.rows(binary), *volume_pauses.rows(binary)]
    return Table(["litek8s", "beside"], rows, [f"The peers are kubelet {kubelet} with containerd, and {tar}."])


if __name__ == "__main__":
    main("volumes", compare, (volume_starts.DRIVER_IMAGE,))
