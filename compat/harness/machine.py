"""A machine of namespaces that runs the host's systemd and Debian's sshd, so that the real installer works on it.

It has its own disk, network, processes, cgroups, machine ID and boot ID. It shares the kernel and a read-only /usr.

When it loses power, its disk loses whatever was not synced.

Unlike a real machine, it has the host's processors and clock, and no D-Bus, firewall or NetworkManager. install.sh
cannot install a package on it, and the agent can only warn about the machine-wide sysctls, which are read-only.
"""

import fcntl
import os
import struct
import subprocess
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from harness.hosts import CGROUPS, NAMESPACES, Cgroup, joining
from harness.machine_disk import HALTED, SSHD, write_disk
from harness.networks import Network, Segment
from harness.programs import HARNESS, Word, run
from harness.traffic import connect
from harness.waiting import eventually, expect, wait_for

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# From the kernel's ext4.h: stops a file system at once, without writing its data or its journal.
EXT4_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2


class Machine:
    """It is off and has no disk at first. `cleanup` turns it off. Its files and console.log are in `directory`."""

    def __init__(self, name: str, address: str, segment: Segment, directory: Path, cleanup: ExitStack) -> None:
        self.name, self.address, self.segment, self.directory = name, address, segment, directory
        (directory / "root").mkdir(parents=True)
        self._disk = directory / "disk"
        self._power = cleanup.enter_context(ExitStack())
        self._parent: subprocess.Popen[bytes] | None = None

    @property
    def is_on(self) -> bool:
        return self._parent is not None

    @property
    def has_halted(self) -> bool:
        """After `systemctl reboot`, it waits to be turned off and on."""
        return self.is_on and self.file(HALTED).exists()

    def install_system(self, authorized_key: str, more_files: Mapping[str, str]) -> None:
        """Turns the machine off, and replaces its disk by a new one."""
        self.power_off()
        self.host_key = write_disk(self._disk, authorized_key, more_files)

    def power_on(self) -> None:
        """Returns at once, so that several machines can boot together. The machine ends with the calling thread."""
        expect(not self.is_on, f"{self.name} is on already")
        self._power.callback(wait_for, f"the disk of {self.name}", lambda: not run("losetup", "-j", self._disk))
        self.cgroups, mounts = self._make_cgroups()
        self.network = Network(self._power)
        self.segment.plug_in(self.network, self.address, self._power)
        command: list[Word] = ["nsenter", f"--net={self.network.path}", *joining(self.cgroups)]
        command += ["setpriv", "--pdeathsig=KILL", "unshare", "--kill-child"]
        command += [namespace for namespace in NAMESPACES if namespace != "--net"]
        with (self.directory / "console.log").open("a") as log:
            command += ["sh", HARNESS / "machine-boot.sh", self.directory, SSHD, mounts]
            self._parent = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
            )
        self._power.callback(self._kill, self._parent)

    def await_boot(self) -> None:
        def greeting() -> None:
            if self._parent is None or self._parent.poll() is not None:
                raise RuntimeError(f"{self.name} did not boot:\n{(self.directory / 'console.log').read_text()}")
            with connect(self.segment.router.path, self.address, 22, timeout=5) as connection:
                expect(connection.recv(4) == b"SSH-", "sshd closed the connection")

        eventually(f"sshd on {self.name}", greeting, interval=0.1)

    def power_off(self) -> None:
        """Nothing gets a warning, and the disk loses what was not synced."""
        if self.is_on:
            root = os.open(self.file("/"), os.O_RDONLY)
            try:
                # Until the boot has changed the root, this would be the host's.
                expect(os.fstat(root).st_dev != os.stat("/").st_dev, f"{self.name} has not booted yet")
                fcntl.ioctl(root, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))
            finally:
                os.close(root)
        self._power.close()

    def file(self, path: str) -> Path:
        """A path on the running machine. It must not lead through an absolute symbolic link."""
        return Path(f"/proc/{self._first_process()}/root{path}")

    def run(self, script: str, stdin: str = "") -> str:
        """Runs a script as root at the machine's console, without SSH."""
        enter = ["nsenter", f"--target={self._first_process()}", *NAMESPACES]
        return run(*enter, "env", "-i", "--chdir=/root", f"PATH={PATH}", "HOME=/root", "sh", "-ec", script, stdin=stdin)

    def processes(self) -> list[Path]:
        """Their directories in the host's /proc."""
        lists = (Path(directory, "cgroup.procs") for directory, _, _ in os.walk(self.cgroups[-1]))
        return [Path("/proc", pid) for file in lists for pid in file.read_text().split()]

    def _first_process(self) -> int:
        if self._parent is None:
            raise RuntimeError(f"{self.name} is off")
        return int(Path(f"/proc/{self._parent.pid}/task/{self._parent.pid}/children").read_text())

    def _make_cgroups(self) -> tuple[list[Path], str]:
        """The machine's root in each of the host's hierarchies, and the commands that mount them on the machine."""
        name = f"litek8s-machine-{os.getpid()}-{self.address}"
        cgroups = Cgroup.plan(name)
        mounts = [cgroup.mount_command() for cgroup in cgroups]
        if cgroups[0].controllers:
            if (unified := CGROUPS / "unified").exists():
                cgroups.append(Cgroup(unified / name, ""))
                mounts.append(f"mkdir {unified} && mount -t cgroup2 cgroup2 {unified}")
            mounts = [f"mount -t tmpfs -o mode=755 tmpfs {CGROUPS}", *mounts, f"mount -o remount,ro {CGROUPS}"]
        self._power.callback(wait_for, f"the cgroups of {self.name} to go", lambda: all([x.remove() for x in cgroups]))
        for cgroup in cgroups:
            cgroup.create()
        # On cgroup v2, the namespace's root must have no process but systemd, which leaves it.
        return [cgroup.path for cgroup in cgroups], "\n".join(mounts)

    def _kill(self, parent: subprocess.Popen[bytes]) -> None:
        self._parent = None
        parent.kill()
        parent.wait()
