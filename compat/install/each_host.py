"""Takes emulated hosts through their scenario, one at a time: each_host.py [HOST...]

LITEK8S_BIN and LITEK8S_ARM64_BIN name the binaries, which are built as for a release otherwise. If a step fails, the
machines' journals are in .tools/install.
"""

import hashlib
import io
import json
import os
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path

from host_kinds import KINDS
from host_scenario import IMAGE, HostScenario
from lan import ROUTER, Lan
from two_machines import ROOT, save_journal
from virtual_machine import HERE, unpack_root

# The variable that names a binary, and the argument that builds one.
BINARIES = {"amd64": ("LITEK8S_BIN", "x86_64"), "arm64": ("LITEK8S_ARM64_BIN", "aarch64")}
APPLETS = ("dd", "grep", "httpd", "nslookup", "sh", "sleep", "timeout", "wc", "wget")


def architecture_of(system: str) -> str:
    return "arm64" if system == "arm64" else "amd64"


def binary(architecture: str) -> str:
    variable, machine = BINARIES[architecture]
    if given := os.environ.get(variable):
        return given
    subprocess.run([ROOT / "scripts/tools.sh", "dist"], check=True)
    return subprocess.check_output([ROOT / "scripts/dist-binary.sh", machine], text=True).strip()


def tar(files: dict[str, bytes | str]) -> bytes:
    """Text is the target of a link."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as archive:
        for name, content in files.items():
            info = tarfile.TarInfo(name)
            if isinstance(content, str):
                info.type, info.linkname = tarfile.SYMTYPE, content
                archive.addfile(info)
            else:
                info.size, info.mode = len(content), 0o755
                archive.addfile(info, io.BytesIO(content))
    return packed.getvalue()


def image(busybox: Path, architecture: str) -> bytes:
    """As `docker save` writes it."""
    layer = tar({"bin/busybox": busybox.read_bytes(), **{f"bin/{applet}": "busybox" for applet in APPLETS}})
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]}
    config = json.dumps({"architecture": architecture, "os": "linux", "config": {}, "rootfs": rootfs})
    manifest = json.dumps([{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}])
    return tar({"layer.tar": layer, "config.json": config.encode(), "manifest.json": manifest.encode()})


def boot(scenario: HostScenario, dist: Path, directory: Path) -> None:
    for (system, _), machine in zip(scenario.hosts, scenario.machines, strict=True):
        root = unpack_root(system, directory)
        subprocess.run(["cp", "-r", dist, HERE / "state.sh", root / "root"], check=True)
        (root / "root/image.tar").write_bytes(image(root / "boot/busybox", architecture_of(system)))
        machine.power_on(root, ROUTER, scenario.lan.add_tap(machine.name))
    for machine in scenario.machines:
        machine.await_boot()
        machine.run("systemctl is-system-running --wait || { systemctl --failed; false; }")
        # No unit may have waited for the interface.
        machine.eventually("ip route show default | grep via")


def run(name: str, dist: Path, directory: Path) -> None:
    began, scenario = time.monotonic(), KINDS[name](Lan(), directory)
    try:
        boot(scenario, dist, directory)
        for step in scenario.steps():
            print(f"[{time.monotonic() - began:4.0f}s] {name}: {step.__name__.replace('_', ' ')}", flush=True)
            try:
                step()
            except RuntimeError:
                for machine in scenario.machines:
                    save_journal(machine)
                raise
    except (RuntimeError, TimeoutError) as error:
        sys.exit(f"{name} failed: {error}")
    finally:
        for machine in scenario.machines:
            machine.power_off()
    print(f"[{time.monotonic() - began:4.0f}s] {name}: every step passed", flush=True)


def main() -> None:
    names = sys.argv[1:] or list(KINDS)
    if not set(names) <= KINDS.keys() or os.geteuid() != 0:
        sys.exit(f"usage, as root: each_host.py [HOST...], where HOST is one of {', '.join(KINDS)}")
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    # The machines are stopped then too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # All downloads come first: the LAN has no way out.
    systems = [system for name in names for system, _ in KINDS[name].hosts]
    for system in systems:
        subprocess.run([ROOT / "scripts/vm-root.sh", system], check=True)
    binaries = [binary(architecture) for architecture in set(map(architecture_of, systems))]
    with tempfile.TemporaryDirectory(prefix="litek8s-hosts-", dir="/var/tmp") as scratch:
        dist = Path(scratch, "dist")
        subprocess.run([sys.executable, ROOT / "scripts/dist.py", "--only", "tarball", dist, *binaries], check=True)
        for name in names:
            with tempfile.TemporaryDirectory(dir=scratch) as directory:
                run(name, dist, Path(directory))


if __name__ == "__main__":
    main()
