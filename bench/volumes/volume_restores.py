"""`litek8s restore files` and plain `restic restore --include` take turns five times to restore one file of 20 MB from
the backup of a 2 GB volume. The repository is a local folder. Figures are medians of the whole command.
"""

import argparse
import shutil
import tempfile
from pathlib import Path
from statistics import median

from harness.report import Row, Table, parse_options, write_result
from pod_node import running
from volume_backups import Backups, restic_note

CLAIM = "photos"
# The pod keeps writing to the file 1.
FILE = "2"
FILE_MEGABYTES = 20


class Restores(Backups):
    def into_claim(self) -> float:
        self._node.kubectl("exec", CLAIM, "--", "rm", f"/{CLAIM}/{FILE}")
        return self._measure(self._node.binary, "restore", "files", CLAIM, FILE, "--yes").seconds

    def download(self) -> float:
        return self._measure(self._node.binary, "restore", "files", CLAIM, FILE, "--to", self._empty_target()).seconds

    def plain_restore(self) -> float:
        on_node = (self._node.binary, "dev", "exec", "--name", self._node.name, "node-1", "--")
        chosen = ("latest", "--tag", "complete", "--include", f"/litek8s/claims/default/{CLAIM}/{FILE}")
        return self._measure(*on_node, "restic", "restore", *chosen, "--target", self._empty_target()).seconds

    def _empty_target(self) -> Path:
        target = self._folder / "restored"
        shutil.rmtree(target, ignore_errors=True)
        return target


def compare(binary: Path, total: int, count: int) -> Table:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder, running(binary) as node:
        restores = Restores(node, Path(folder))
        restores.start(CLAIM, total, FILE_MEGABYTES, FILE_MEGABYTES)
        restores.ours(CLAIM)
        rounds = [(restores.into_claim(), restores.download(), restores.plain_restore()) for _ in range(count)]
        restores.stop(CLAIM)
    into_claim, download, plain = (median(samples) for samples in zip(*rounds, strict=True))
    rows = [Row("into the volume", "s", [into_claim, plain]), Row("onto the user's computer", "s", [download, plain])]
    return Table(["litek8s", "restic"], rows, [restic_note()])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=2000, help="the size of the claim")
    parser.add_argument("--rounds", type=int, default=5)
    options = parse_options(parser)
    write_result("restores", options, lambda binary: compare(binary, options.megabytes, options.rounds))


if __name__ == "__main__":
    main()
