"""Machines made of namespaces. Each ends with its first process, and takes its mounts, links and processes along."""

import contextlib
import ctypes
import os
import signal
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from harness.programs import INIT, Word, run
from harness.waiting import wait_for

NAMESPACES = ["--net", "--mount", "--uts", "--ipc", "--pid", "--cgroup"]
CGROUPS = Path("/sys/fs/cgroup")
CLONE_NEWNET = 0x40000000


def checked(result: int) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def leave_network() -> None:
    """Gives the calling thread, and all that it starts later, a new network without a way out."""
    checked(ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET))
    run("ip", "link", "set", "lo", "up")


def enter(network: Word) -> None:
    """Moves the calling thread."""
    with open(network, "rb") as target:
        checked(ctypes.CDLL(None, use_errno=True).setns(target.fileno(), CLONE_NEWNET))


@contextlib.contextmanager
def inside(network: Path) -> Iterator[None]:
    """Sockets that the calling thread makes meanwhile belong to this network namespace."""
    with open("/proc/thread-self/ns/net", "rb") as before:
        enter(network)
        try:
            yield
        finally:
            enter(Path(f"/proc/self/fd/{before.fileno()}"))


@dataclass(frozen=True)
class Cgroup:
    """A host's root in one hierarchy. The kubelet makes `kubepods` in it; the host's daemons are in `system`."""

    path: Path
    # The mount options of a v1 hierarchy; empty for v2.
    controllers: str

    @staticmethod
    def plan(name: str) -> list["Cgroup"]:
        """On v1 they are below the caller's, so that its limits hold. On v2 a cgroup with processes can have none."""
        if (CGROUPS / "cgroup.controllers").exists():
            return [Cgroup(CGROUPS / name, "")]
        lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
        return [
            Cgroup(CGROUPS / controllers.removeprefix("name=") / own.lstrip("/") / name, controllers)
            for _, controllers, own in lines
            if controllers
        ]

    def create(self) -> None:
        for path in (self.path, self.path / "system"):
            path.mkdir()
            if "cpuset" in self.controllers.split(","):
                # A new cpuset is empty, and takes no process.
                for file in ("cpuset.cpus", "cpuset.mems"):
                    (path / file).write_text((path.parent / file).read_text())

    def mount_command(self) -> str:
        if not self.controllers:
            return f"mount -t cgroup2 cgroup2 {CGROUPS}"
        target = CGROUPS / self.controllers.removeprefix("name=")
        return f"mkdir {target} && mount -t cgroup -o {self.controllers} cgroup {target}"

    def remove(self) -> bool:
        with contextlib.suppress(OSError):
            for directory, _, _ in os.walk(self.path, topdown=False):
                os.rmdir(directory)
        return not self.path.exists()


def joining(cgroups: list[Path]) -> list[Word]:
    """The beginning of a command whose rest runs in these cgroups."""
    script = 'while [ "$1" != -- ]; do echo $$ >"$1/cgroup.procs"; shift; done; shift; exec "$@"'
    return ["sh", "-ec", script, "sh", *cgroups, "--"]


class Host:
    """A machine with a directory for its files and logs. `cleanup` removes it."""

    def __init__(self, name: str, directory: Path, cleanup: contextlib.ExitStack) -> None:
        self.name, self.directory = name, directory / name
        self.directory.mkdir()
        self.daemons: list[subprocess.Popen[bytes]] = []
        self._named: dict[str, subprocess.Popen[bytes]] = {}
        self.cgroups = Cgroup.plan(f"litek8s-upstream-{os.getpid()}-{name}")
        cleanup.callback(wait_for, f"the cgroups of {name} to go", lambda: all([x.remove() for x in self.cgroups]))
        for cgroup in self.cgroups:
            cgroup.create()
        # The cgroups that a process is in become the roots of its new namespace. It also ends if the test is killed.
        unshare = ["setpriv", "--pdeathsig=KILL", "unshare", *NAMESPACES, "--kill-child", "--mount-proc"]
        parent = subprocess.Popen([*joining([x.path for x in self.cgroups]), *unshare, INIT, "-P"])
        self.daemons.append(parent)
        cleanup.callback(self._end)
        children = Path(f"/proc/{parent.pid}/task/{parent.pid}/children")
        wait_for(f"the first process of {name}", children.read_text)
        self.pid = int(children.read_text())
        wait_for(f"{name} to boot", lambda: Path(f"/proc/{self.pid}/exe").samefile(INIT))
        self.network = Path(f"/proc/{self.pid}/ns/net")
        for cgroup in self.cgroups:
            for pid in (parent.pid, self.pid):
                (cgroup.path / "system/cgroup.procs").write_text(str(pid))
        mounts = "\n".join(cgroup.mount_command() for cgroup in self.cgroups)
        self.shell(f"""hostname {name}; ip link set lo up
            umount --recursive --lazy /sys; mount -t sysfs sysfs /sys; mount -t tmpfs tmpfs {CGROUPS}
            {mounts}""")

    def command(self, *words: Word) -> list[Word]:
        system = [cgroup.path / "system" for cgroup in self.cgroups]
        return [*joining(system), "nsenter", f"--target={self.pid}", *NAMESPACES, *words]

    def shell(self, script: str) -> str:
        return run(*self.command("sh", "-ec", script))

    def start(self, name: str, *words: Word) -> None:
        with (self.directory / f"{name}.log").open("w") as log:
            self.daemons.append(
                subprocess.Popen(self.command(*words), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            )
        self._named[name] = self.daemons[-1]

    def kill(self, name: str) -> None:
        """Ends what `start` has started, which is the child of nsenter."""
        parent = self._named.pop(name)
        os.kill(int(Path(f"/proc/{parent.pid}/task/{parent.pid}/children").read_text()), signal.SIGKILL)
        parent.wait()

    @contextlib.contextmanager
    def stopped(self) -> Iterator[None]:
        """None of its processes and pods runs meanwhile."""
        try:
            self._signal(signal.SIGSTOP)
            yield
        finally:
            self._signal(signal.SIGCONT)
            # nsenter stops itself when its child is stopped.
            for daemon in self.daemons:
                daemon.send_signal(signal.SIGCONT)

    def _signal(self, number: signal.Signals) -> None:
        listed = {int(pid) for file in self.cgroups[0].path.rglob("cgroup.procs") for pid in file.read_text().split()}
        # A process that this pid namespace cannot see is listed as 0.
        for pid in listed - {0, *(daemon.pid for daemon in self.daemons)}:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def _end(self) -> None:
        self.daemons[0].kill()
        for daemon in self.daemons:
            daemon.wait()
