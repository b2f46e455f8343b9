"""A directory of release files for this architecture, as `make dist` writes it, but made in seconds."""

import hashlib
import shutil
import tarfile
from pathlib import Path

from harness.image import ARCHITECTURE
from harness.programs import ROOT, run
from harness.waiting import expect


def version_of(binary: Path) -> str:
    return run(binary, "--version").split()[1]


def write_release(binary: Path, directory: Path, as_next_patch: bool = False, as_version: str = "") -> str:
    """Returns the release's version.

    With `as_next_patch`, the last digit of the version is raised wherever the binary contains it. That makes a newer
    release of the same program: it shows the steps of an upgrade, but nothing about the compatibility of two versions.
    `as_version` does the same with any version of the same length.
    """
    directory.mkdir()
    program, version = directory / "litek8s", version_of(binary)
    run("strip", "-o", program, binary)
    if as_next_patch:
        release, dash, suffix = version.partition("-")
        expect(release[-1] != "9", f"the version after {version} is longer, and does not fit into the binary")
        as_version = f"{release[:-1]}{int(release[-1]) + 1}{dash}{suffix}"
    if as_version:
        expect(len(as_version) == len(version), f"{as_version} does not fit into the binary in place of {version}")
        program.write_bytes(program.read_bytes().replace(version.encode(), as_version.encode()))
        version = version_of(program)
        expect(version == as_version, f"the changed binary calls itself {version}, not {as_version}")
    with tarfile.open(directory / f"litek8s-{version}-linux-{ARCHITECTURE}.tar.gz", "w:gz", compresslevel=1) as archive:
        archive.add(program, "litek8s")
    program.unlink()
    shutil.copy(ROOT / "install.sh", directory)
    sums = [f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in sorted(directory.iterdir())]
    (directory / "SHA256SUMS").write_text("".join(sums))
    return version
