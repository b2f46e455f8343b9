"""Runs cluster_scenario.py on three virtual machines with Debian's sshd: three_machines.py BINARY [--namespaces]

The release that it starts from is built once, unless LITEK8S_RELEASE_BIN names it. If a step fails, the machines'
journals are in .tools/install. With --namespaces the machines are not emulated, which is much faster.
That needs `scripts/tools.sh machines` and PYTHONPATH=compat.
"""

import os
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from cluster_scenario import ADDRESSES, ClusterScenario
from harness.cluster import scratch_directory
from harness.fleet import Fleet
from harness.hosts import leave_network
from harness.machine_disk import make_key
from harness.programs import BUSYBOX, KUBECTL, ROOT, Word, prepare_process
from lan import ROUTER, Lan
from two_machines import play
from virtual_machine import Host, Machine, unpack_root

# 0.4.0
RELEASE = "476077c0"


class VirtualSite:
    """This process is the LAN's router and the laptop."""

    def __init__(self, binary: Path, cleanup: ExitStack) -> None:
        self.directory, self.laptop_network = scratch_directory(cleanup), Path(f"/proc/{os.getpid()}/ns/net")
        lan = Lan(cleanup)
        self.machines = {name: Machine(self.directory, Host(name, address)) for name, address in ADDRESSES.items()}
        self._taps = {name: lan.add_tap(name) for name in ADDRESSES}
        self._host_keys: dict[str, str] = {}
        self._root = unpack_root("cloud", self.directory)
        for directory in (self.directory / ".ssh", self.directory / "bin", self._root / "root/.ssh"):
            directory.mkdir(mode=0o700, exist_ok=True)
        (self.directory / "bin/litek8s").symlink_to(binary)
        (self.directory / "bin/kubectl").symlink_to(KUBECTL)
        (self._root / "root/.ssh/authorized_keys").write_text(make_key(self.directory / ".ssh/id_ed25519") + "\n")
        (self._root / "etc/cloud/cloud-init.disabled").touch()

    def start(self) -> None:
        for name in self.machines:
            self._power_on(name)
        for name in self.machines:
            self._await_sshd(name)

    def _power_on(self, name: str) -> None:
        """With a new disk, which has a new host key."""
        for key in (self._root / "etc/ssh").glob("ssh_host_*"):
            key.unlink()
        self._host_keys[ADDRESSES[name]] = make_key(self._root / "etc/ssh/ssh_host_ed25519_key")
        lines = [f"{address} {key}\n" for address, key in self._host_keys.items()]
        (self.directory / ".ssh/known_hosts").write_text("".join(lines))
        self.machines[name].power_on(self._root, ROUTER, self._taps[name])

    def _await_sshd(self, name: str) -> None:
        self.machines[name].await_boot()
        self.machines[name].eventually("systemctl is-active ssh network-online.target --quiet; ip route | grep default")

    def on_laptop(self, *words: Word) -> list[Word]:
        variables = [f"HOME={self.directory}", f"PATH={self.directory}/bin:{os.defpath}"]
        return ["env", "-i", f"--chdir={self.directory}", *variables, *words]

    def at_console(self, name: str, script: str) -> str:
        return self.machines[name].run(script)

    def import_busybox(self, name: str) -> None:
        self.machines[name].copy({"/root/busybox.tar": BUSYBOX})
        self.machines[name].run("litek8s image import busybox.tar")

    def reinstall(self, name: str) -> None:
        self.machines[name].discard_disk()
        self._power_on(name)
        self._await_sshd(name)


class NamespaceSite:
    def __init__(self, binary: Path, cleanup: ExitStack) -> None:
        leave_network()
        self.fleet = Fleet(binary, cleanup)
        self.directory, self.laptop_network = self.fleet.directory, self.fleet.laptop.path
        self.fleet.add(ADDRESSES)

    def on_laptop(self, *words: Word) -> list[Word]:
        return self.fleet.on_laptop(*words)

    def at_console(self, name: str, script: str) -> str:
        return self.fleet.machines[name].run(script)

    def import_busybox(self, name: str) -> None:
        self.fleet.import_image(name, BUSYBOX)

    def reinstall(self, name: str) -> None:
        self.fleet.reinstall(name)
        self.fleet.trust(name)


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[2:] not in ([], ["--namespaces"]) or os.geteuid() != 0:
        sys.exit("usage, as root: three_machines.py BINARY [--namespaces]")
    prepare_process()
    binary = Path(sys.argv[1]).absolute()
    release = Path(subprocess.check_output([ROOT / "scripts/release-binary.sh", RELEASE], text=True).strip())
    with ExitStack() as cleanup:
        if sys.argv[2:]:
            namespaces = NamespaceSite(binary, cleanup)
            try:
                play("cluster file", [], lambda: None, ClusterScenario(namespaces, release, binary).steps())
            except SystemExit:
                print(namespaces.fleet.journals(), flush=True)
                raise
        else:
            site = VirtualSite(binary, cleanup)
            steps = ClusterScenario(site, release, binary).steps()
            play("cluster file", list(site.machines.values()), site.start, steps)


if __name__ == "__main__":
    main()
