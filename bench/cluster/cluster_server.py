"""The measured API server, on loopback."""

import time
from contextlib import ExitStack
from pathlib import Path

from harness.processes import mebibytes
from harness.servers import Servers, free_ports
from harness.waiting import wait_for


class Server(Servers):
    """`litek8s apiserver` with its controllers and its scheduler."""

    def __init__(self, binary: Path, directory: Path, cleanup: ExitStack, grace_period: float) -> None:
        super().__init__(directory, cleanup)
        self.port, raft = free_ports(2)
        self.kubeconfig, self._binary, self._earlier_cpu = directory / "data/admin.kubeconfig", binary, 0.0
        self.flags = [f"--data-dir={directory}/data", f"--listen=127.0.0.1:{self.port}", f"--raft-port={raft}"]
        self.flags += ["--advertise-address=127.0.0.1", f"--node-monitor-grace-period={grace_period:.0f}s"]
        self.start(binary, "apiserver", *self.flags)
        wait_for("the server", lambda: self.is_ready(self.kubeconfig), interval=0.02)

    def crash_and_start(self) -> None:
        self._earlier_cpu = self.cpu_seconds()
        self.stop()
        self.start(self._binary, "apiserver", *self.flags)

    def cpu_seconds(self) -> float:
        # The ID of another process's clock, as clock_getcpuclockid(3) computes it.
        return self._earlier_cpu + time.clock_gettime((~self.processes[self._binary.name].pid << 3) | 2)

    def peak_mib(self) -> float:
        """The largest resident set of the present process."""
        return mebibytes(Path(f"/proc/{self.processes[self._binary.name].pid}/status"), "VmHWM")
