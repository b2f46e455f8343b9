"""Takes emulated hosts through their scenario, one at a time: each_host.py [HOST...]

LITEK8S_BIN and LITEK8S_ARM64_BIN name the binaries, which are built as for a release otherwise. If a step fails, the
machines' journals are in .tools/install.
"""

import os
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from harness.image import image
from harness.programs import ROOT, prepare_process
from host_kinds import KINDS
from host_scenario import IMAGE, HostScenario
from lan import ROUTER, Lan
from two_machines import play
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


def boot(scenario: HostScenario, dist: Path, directory: Path) -> None:
    for (system, _), machine in zip(scenario.hosts, scenario.machines, strict=True):
        root = unpack_root(system, directory)
        subprocess.run(["cp", "-r", dist, HERE / "state.sh", root / "root"], check=True)
        links = {f"bin/{applet}": "busybox" for applet in APPLETS}
        busybox = image(IMAGE, [], {"bin/busybox": root / "boot/busybox", **links}, architecture_of(system))
        (root / "root/image.tar").write_bytes(busybox)
        machine.power_on(root, ROUTER, scenario.lan.add_tap(machine.name))
    for machine in scenario.machines:
        machine.await_boot()
        machine.run("systemctl is-system-running --wait || { systemctl --failed; false; }")
        # No unit may have waited for the interface.
        machine.eventually("ip route show default | grep via")


def main() -> None:
    names = sys.argv[1:] or list(KINDS)
    if not set(names) <= KINDS.keys() or os.geteuid() != 0:
        sys.exit(f"usage, as root: each_host.py [HOST...], where HOST is one of {', '.join(KINDS)}")
    prepare_process()
    # All downloads come first: the LAN has no way out.
    systems = [system for name in names for system, _ in KINDS[name].hosts]
    for system in systems:
        subprocess.run([ROOT / "scripts/vm-root.sh", system], check=True)
    binaries = [binary(architecture) for architecture in set(map(architecture_of, systems))]
    with tempfile.TemporaryDirectory(prefix="litek8s-hosts-", dir="/var/tmp") as scratch:
        dist = Path(scratch, "dist")
        subprocess.run([sys.executable, ROOT / "scripts/dist.py", "--only", "tarball", dist, *binaries], check=True)
        for name in names:
            with tempfile.TemporaryDirectory(dir=scratch) as directory, ExitStack() as cleanup:
                scenario = KINDS[name](Lan(cleanup), Path(directory))
                play(name, scenario.machines, partial(boot, scenario, dist, Path(directory)), scenario.steps())


if __name__ == "__main__":
    main()
