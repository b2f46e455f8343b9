"""Packages litek8s binaries, one for each system and architecture: dist.py DIRECTORY BINARY...

Each binary gets a tarball, or a zip file for Windows. Those for Linux also get a Debian package and the two container
images as OCI archives. The Helm chart, the install scripts and SHA256SUMS are written once. It never runs a binary.
Times are those of SOURCE_DATE_EPOCH or of the last commit.
Docker's classic image store loads an archive of both architectures under the tags VERSION-amd64 and VERSION-arm64.
"""

import argparse
import gzip
import hashlib
import io
import json
import os
import re
import shutil
import sys
import tarfile
import tempfile
import time
import tomllib
from dataclasses import dataclass
from pathlib import Path

import elf
import laptop_archive
import release_images
import third_party
from command import run

ROOT = Path(__file__).absolute().parent.parent
VERSION: str = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
SUMS = "SHA256SUMS"
NOTICES = "THIRD-PARTY-NOTICES"
DOC = "usr/share/doc/litek8s"

CONTROL = """Package: litek8s
Version: {version}
Architecture: {architecture}
Maintainer: litek8s
Installed-Size: {kib}
Depends: libc6 (>= {glibc}), libgcc-s1
Recommends: crun | runc, restic, ca-certificates
Section: admin
Priority: optional
Description: Small, highly available Kubernetes cluster in one binary
 The package starts nothing. "litek8s install server" or "litek8s install agent"
 sets the machine up.
"""
# The scripts act only on services that run the package's binary.
IS_IN_USE = (
    "[ -d /run/systemd/system ] && grep -qs '^ExecStart=/usr/bin/litek8s '"
    " /etc/systemd/system/litek8s-server.service /etc/systemd/system/litek8s-agent.service"
    " /etc/systemd/system/litek8s-witness.service"
)
POSTINST = f"""#!/bin/sh
set -e
if [ "$1" = configure ] && {IS_IN_USE}; then
    /usr/bin/litek8s install || echo "litek8s: failed to upgrade the services: run 'litek8s install'" >&2
fi
"""
# dpkg removes the binary before a purge, and only the binary can tell data from volumes and mounts.
KEPT = "/usr/lib/litek8s"
PRERM = f"""#!/bin/sh
set -e
if [ "$1" = remove ] && {IS_IN_USE}; then
    /usr/bin/litek8s uninstall
fi
if [ "$1" = remove ] && [ -d /var/lib/litek8s -o -d /etc/litek8s ]; then
    mkdir -p {KEPT}
    ln -f /usr/bin/litek8s {KEPT} 2>/dev/null || cp --remove-destination /usr/bin/litek8s {KEPT}
    echo "litek8s: 'dpkg --purge litek8s' deletes the data and keys, and keeps the volumes."
    echo "litek8s: Until then, '{KEPT}/litek8s uninstall --delete-volumes' deletes those."
fi
"""
POSTRM = f"""#!/bin/sh
set -e
[ "$1" = purge ] && [ -e {KEPT}/litek8s ] || exit 0
units=/etc/systemd/system
if [ -e /usr/local/bin/litek8s ] || [ -e $units/litek8s-server.service ] || [ -e $units/litek8s-agent.service ] ||
    [ -e $units/litek8s-witness.service ]; then
    echo "litek8s: the data stays, because another installation uses it"
elif [ -d /run/systemd/system ]; then
    {KEPT}/litek8s uninstall --delete-data
else
    echo "litek8s: systemd does not run, so /var/lib/litek8s and /etc/litek8s stay"
fi
rm -r {KEPT}
"""

# A file's content and mode by its path.
Files = dict[str, tuple[bytes, int]]


def release_time() -> int:
    if given := os.environ.get("SOURCE_DATE_EPOCH"):
        return int(given)
    return int(run("git", "-C", ROOT, "log", "-1", "--format=%ct")) if (ROOT / ".git").exists() else int(time.time())


@dataclass(frozen=True)
class Binary:
    path: Path
    architecture: str
    triplet: str
    # The licences of the crates in it, with --notices.
    notices: bytes

    @staticmethod
    def at(path: Path, notices: bytes) -> "Binary":
        return Binary(path, *elf.architecture(path), notices)

    def glibc(self) -> str:
        """The oldest version of the C library that has all of its symbols."""
        versions = re.findall(r"Name: GLIBC_(\d+)\.(\d+)", run("readelf", "--version-info", self.path))
        return "{}.{}".format(*max(((int(major), int(minor)) for major, minor in versions), default=(2, 17)))


def tar(files: Files) -> bytes:
    packed, mtime = io.BytesIO(), release_time()
    directories = {str(parent) for name in files for parent in Path(name).parents[:-1]}
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name in sorted(directories | files.keys()):
            content, mode = files.get(name, (b"", 0o755))
            info = tarfile.TarInfo(name)
            info.type = tarfile.DIRTYPE if name in directories else tarfile.REGTYPE
            info.size, info.mode, info.mtime = len(content), mode, mtime
            archive.addfile(info, io.BytesIO(content))
    return packed.getvalue()


def compress(content: bytes) -> bytes:
    return gzip.compress(content, compresslevel=6, mtime=0)


def licence() -> tuple[bytes, int]:
    return (ROOT / "LICENSE").read_bytes(), 0o644


def notice_files(prefix: str, notices: bytes) -> Files:
    return {prefix + NOTICES: (notices, 0o644)} if notices else {}


def archive(program: Path, platform: str, notices: bytes, directory: Path) -> None:
    stem, command = f"litek8s-{VERSION}-{platform}", (program.read_bytes(), 0o755)
    files = {"LICENSE": licence(), **notice_files("", notices)}
    if platform.startswith("windows"):
        laptop_archive.write_zip(directory / f"{stem}.zip", {"litek8s.exe": command, **files}, release_time())
        shutil.copy(ROOT / "install.ps1", directory)
    else:
        (directory / f"{stem}.tar.gz").write_bytes(compress(tar({"litek8s": command, **files})))


def debian_package(binary: Binary, directory: Path) -> None:
    # In Debian a pre-release sorts before its release only with a tilde.
    version, program = VERSION.replace("-", "~"), binary.path.read_bytes()
    control = CONTROL.format(
        version=version, architecture=binary.architecture, kib=len(program) // 1024, glibc=binary.glibc()
    )
    files = {
        "usr/bin/litek8s": (program, 0o755),
        f"{DOC}/copyright": licence(),
        **notice_files(f"{DOC}/", binary.notices),
        "DEBIAN/control": (control.encode(), 0o644),
        "DEBIAN/postinst": (POSTINST.encode(), 0o755),
        "DEBIAN/prerm": (PRERM.encode(), 0o755),
        "DEBIAN/postrm": (POSTRM.encode(), 0o755),
    }
    with tempfile.TemporaryDirectory() as scratch:
        tree = Path(scratch, "tree")
        for name, (content, mode) in files.items():
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            (tree / name).write_bytes(content)
            (tree / name).chmod(mode)
        package = directory / f"litek8s_{version}_{binary.architecture}.deb"
        run("dpkg-deb", "--root-owner-group", "-Zgzip", "-z6", "--build", tree, package)


def chart(image: str | None, directory: Path) -> None:
    """With `image`, that repository becomes the default of the value image.repository."""
    with tempfile.TemporaryDirectory() as scratch:
        source = shutil.copytree(ROOT / "charts/litek8s", Path(scratch, "litek8s"))
        if image:
            values, unset = source / "values.yaml", '\nimage:\n  repository: ""\n'
            if unset not in values.read_text():
                sys.exit("failed to find an empty image.repository in the chart's values.yaml")
            values.write_text(values.read_text().replace(unset, unset.replace('""', json.dumps(image))))
        run("helm", "package", source, "--destination", directory)


KINDS = ["tarball", "deb", *release_images.KINDS, "chart"]


def remove_earlier(directory: Path) -> None:
    """Removes the files of the last run, which its SHA256SUMS names, and its signature."""
    (directory / f"{SUMS}.sig").unlink(missing_ok=True)
    if (directory / SUMS).exists():
        for line in (directory / SUMS).read_text().splitlines():
            (directory / Path(line.split(maxsplit=1)[1]).name).unlink(missing_ok=True)


def main() -> None:
    parser = argparse.ArgumentParser(description="Packages litek8s binaries.")
    parser.add_argument("directory", type=Path)
    parser.add_argument("binaries", type=Path, nargs="+", metavar="binary")
    parser.add_argument("--only", action="append", choices=KINDS, help="may be repeated")
    parser.add_argument("--without", action="append", choices=KINDS, default=[], help="may be repeated")
    parser.add_argument("--notices", action="store_true", help="add others' licences and a bill of materials")
    parser.add_argument("--image", metavar="REPOSITORY", help="where the chart's image will be published")
    options = parser.parse_args()
    crates = third_party.linked_crates(ROOT) if options.notices else []
    notices = third_party.notices(crates).encode() if options.notices else b""
    try:
        laptops = {path: platform for path in options.binaries if (platform := laptop_archive.platform(path))}
        binaries = [Binary.at(path, notices) for path in options.binaries if path not in laptops]
    except OSError as error:
        sys.exit(f"failed to read {error.filename}: {error.strerror}")
    platforms = laptops | {binary.path: f"linux-{binary.architecture}" for binary in binaries}
    if len(set(platforms.values())) != len(options.binaries):
        sys.exit("two binaries have the same architecture and system")
    os.umask(0o022)
    os.environ["SOURCE_DATE_EPOCH"] = str(release_time())
    options.directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=options.directory) as name:
        draft = Path(name)
        for kind in options.only or [kind for kind in KINDS if kind not in options.without]:
            if kind == "chart":
                chart(options.image, draft)
            elif kind == "tarball":
                for path, platform in platforms.items():
                    archive(path, platform, notices, draft)
            elif kind in release_images.KINDS:
                release_images.write(kind, [binary.path for binary in binaries], notices, draft)
            else:
                for binary in binaries:
                    debian_package(binary, draft)
        if options.notices:
            (draft / f"litek8s-{VERSION}.cdx.json").write_text(third_party.bill_of_materials(crates))
        shutil.copy(ROOT / "install.sh", draft)
        files = sorted(draft.iterdir())
        sums = "".join(f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in files)
        (draft / SUMS).write_text(sums)
        remove_earlier(options.directory)
        for file in [*files, draft / SUMS]:
            print(file.replace(options.directory / file.name))


if __name__ == "__main__":
    main()
