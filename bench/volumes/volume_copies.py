"""A volume of 500 MB is backed up to one local folder and copied to another. Then 20 MB are added, and then nothing.
Finally the first repository is taken away, so that the second one takes the unchanged volume directly. That stores no
data again only if both split files alike. Each figure is the growth of a repository's `data` folder, with no pruning.
"""

import argparse
import tempfile
from collections.abc import Iterator
from pathlib import Path

from harness.report import Row, Table, parse_options, write_result
from pod_node import running
from volume_backups import PASSWORD, Backups, restic_note
from volume_objects import create_claims, pod_spec

CLAIM = "photos"


class Copies(Backups):
    def set_up(self, megabytes: int) -> None:
        create_claims(self._api, [CLAIM], "local-path", f"{2 * megabytes}M")
        self._api.start_specs({CLAIM: pod_spec([CLAIM])})
        password = f"--from-literal=RESTIC_PASSWORD={PASSWORD}"
        self._node.kubectl("create", "secret", "generic", "backup-copy", "--namespace=kube-system", password)
        patch = f'{{"spec": {{"copy": {{"repository": "{self._folder / "copy"}", "node": "node-1"}}}}}}'
        self._node.kubectl("patch", "backupconfig/default", "--type=merge", "--patch", patch)

    def add(self, name: str, megabytes: int) -> None:
        write = f"dd if=/dev/urandom of=/{CLAIM}/{name} bs=1000000 count={megabytes} 2>/dev/null"
        self._node.kubectl("exec", CLAIM, "--", "sh", "-ec", write)

    def growth(self) -> list[float]:
        """Runs a backup with its copy, and returns the MB that the second and the first repository have gained."""
        before = self._sizes()
        self._measure(self._node.binary, "backup", "run", f"default/{CLAIM}")
        # The backup of a single claim does not wait for its copy.
        backup = self._node.kubectl_get("backupconfig/default")["status"]["claims"][f"default/{CLAIM}"]["lastBackup"]
        copied = f"--for=jsonpath={{.status.copy.claims.default/{CLAIM}.lastBackup.covers}}={backup['snapshot']}"
        self._node.kubectl("wait", "backupconfig/default", copied, "--timeout=3m")
        return [(after - earlier) / 1e6 for after, earlier in zip(self._sizes(), before, strict=True)]

    def take_first_away(self) -> None:
        (self._folder / "repository").rename(self._folder / "away")

    def _sizes(self) -> list[int]:
        packs = ((self._folder / name).glob("data/*/*") for name in ("copy", "repository"))
        return [sum(pack.stat().st_size for pack in files) for files in packs]


def rows(binary: Path, total: int, added: int) -> Iterator[Row]:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder, running(binary) as node:
        copies = Copies(node, Path(folder))
        copies.set_up(total)
        copies.add("old", total)
        yield Row(f"the first backup, of {total:,} MB", "MB", copies.growth())
        copies.add("new", added)
        yield Row(f"after {added} MB were added", "MB", copies.growth())
        yield Row("after nothing has changed", "MB", copies.growth())
        copies.take_first_away()
        yield Row("a direct backup while the first repository is away", "MB", copies.growth()[:1])
        copies.stop(CLAIM)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=500, help="the size of the claim")
    parser.add_argument("--added", type=int, default=20, help="the MB that are added to it")
    options = parse_options(parser)

    def measure(binary: Path) -> Table:
        measured = list(rows(binary, options.megabytes, options.added))
        return Table(["second repository", "first repository"], measured, [restic_note()])

    write_result("copies", options, measure)


if __name__ == "__main__":
    main()
