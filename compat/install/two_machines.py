"""Packages a binary and runs the scenario with it on two virtual machines: two_machines.py BINARY

The releases are built, once. If a step fails, the machines' journals are in .tools/install.
"""

import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from harness.manual import Manual
from harness.programs import ROOT, TOOLS, prepare_process
from release_upgrade import RELEASES, ReleaseUpgrade
from scenario import Scenario
from virtual_machine import HERE, Host, Machine, unpack_root

SERVER, AGENT = Host("cloud", "192.168.1.1"), Host("home-a", "192.168.1.11")
# Its manual has units to write by hand.
FIRST_RELEASE = "eb5fb55"


def first_manual(directory: Path) -> Manual:
    page = directory / "first-cluster.md"
    page.write_bytes(subprocess.check_output(["git", "-C", ROOT, "show", f"{FIRST_RELEASE}:docs/cluster.md"]))
    return Manual(page)


def package(binary: Path, directory: Path) -> dict[str, Path]:
    """The files for a machine, by their paths there."""
    program = directory / "litek8s"
    # It would stand for all releases.
    os.environ.pop("LITEK8S_RELEASE_BIN", None)
    for name, commit in (("release", FIRST_RELEASE), *((commit, commit) for commit in RELEASES)):
        release = subprocess.check_output([ROOT / "scripts/release-binary.sh", commit], text=True).strip()
        subprocess.run(["strip", "-o", directory / name, release], check=True)
    subprocess.run(["strip", "-o", program, binary], check=True)
    dist = [sys.executable, str(ROOT / "scripts/dist.py"), "--only", "tarball"]
    subprocess.run([*dist, "--only", "deb", directory / "dist", program], check=True)
    # Another build of the same version.
    with open(program, "ab") as file:
        file.write(b"\0")
    subprocess.run([*dist, directory / "next", program], check=True)
    return {
        **{f"/root/{name}": directory / name for name in ("dist", "next", "litek8s", "release", *RELEASES)},
        "/root/nginx.tar": TOOLS / "images/nginx.tar",
        "/root/state.sh": HERE / "state.sh",
        "/usr/local/bin/kubectl": TOOLS / "bin/kubectl",
    }


def boot(server: Machine, agent: Machine, directory: Path, files: dict[str, Path]) -> None:
    root = unpack_root("debian-12", directory)
    server.power_on(root, AGENT)
    agent.power_on(root, SERVER)
    for machine in (server, agent):
        machine.await_boot()
        machine.run("systemctl is-system-running --wait")
    for machine in (server, agent):
        machine.copy(files)


def save_journal(machine: Machine) -> None:
    (TOOLS / "install").mkdir(exist_ok=True)
    with suppress(OSError, RuntimeError):
        (TOOLS / f"install/{machine.name}.log").write_text(machine.run("journalctl --no-pager --lines=1000"))


def play(name: str, machines: Sequence[Machine], start: Callable[[], None], steps: list[Callable[[], None]]) -> None:
    """The machines are off afterwards."""
    began = time.monotonic()
    try:
        start()
        for step in steps:
            print(f"[{time.monotonic() - began:4.0f}s] {name}: {step.__name__.replace('_', ' ')}", flush=True)
            try:
                step()
            except (AssertionError, ChildProcessError, RuntimeError):
                for machine in machines:
                    save_journal(machine)
                raise
    except (AssertionError, ChildProcessError, RuntimeError, TimeoutError) as error:
        sys.exit(f"{name} failed: {error}")
    finally:
        for machine in machines:
            machine.power_off()
    print(f"[{time.monotonic() - began:4.0f}s] {name}: every step passed", flush=True)


def main() -> None:
    if len(sys.argv) != 2 or os.geteuid() != 0:
        sys.exit("usage, as root: two_machines.py BINARY")
    prepare_process()
    with tempfile.TemporaryDirectory(prefix="litek8s-install-", dir="/var/tmp") as name:
        directory = Path(name)
        files = package(Path(sys.argv[1]), directory)
        machines = server, agent = Machine(directory, SERVER), Machine(directory, AGENT)
        manual = Manual(ROOT / "docs/install/by-hand.md", stop="Change a machine's role")
        scenario = Scenario(server, agent, manual, first_manual(directory))
        upgrades = [step for release in RELEASES for step in ReleaseUpgrade(scenario, release).steps()]
        steps = scenario.steps() + upgrades + scenario.takeovers()
        play("two machines", machines, lambda: boot(server, agent, directory, files), steps)


if __name__ == "__main__":
    main()
