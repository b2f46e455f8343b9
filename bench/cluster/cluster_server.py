"""The measured API server, on loopback."""

import subprocess
import time
from pathlib import Path

from harness.client import Client
from harness.servers import free_ports


class Server:
    """`litek8s apiserver` with its controllers and its scheduler."""

    def __init__(self, binary: Path, directory: Path, flags: list[str]) -> None:
        self.port, raft = free_ports(2)
        self.directory, self.kubeconfig = directory, directory / "data/admin.kubeconfig"
        self._command = [str(binary), "apiserver", f"--data-dir={directory}/data", f"--listen=127.0.0.1:{self.port}"]
        self._command += ["--advertise-address=127.0.0.1", f"--raft-port={raft}", *flags]
        self._earlier_cpu = 0.0
        self._process = self._spawn()

    def _spawn(self) -> subprocess.Popen[bytes]:
        with (self.directory / "log").open("ab") as log:
            return subprocess.Popen(self._command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self) -> None:
        self._process.kill()
        self._process.wait()

    def crash_and_start(self) -> None:
        self._earlier_cpu = self.cpu_seconds()
        self.stop()
        self._process = self._spawn()

    def check(self) -> None:
        if self._process.poll() is not None:
            raise RuntimeError(f"the server has ended:\n{(self.directory / 'log').read_text()[-2000:]}")

    def cpu_seconds(self) -> float:
        # The ID of another process's clock, as clock_getcpuclockid(3) computes it.
        return self._earlier_cpu + time.clock_gettime((~self._process.pid << 3) | 2)

    def peak_mib(self) -> float:
        """The largest resident set of the present process."""
        status = Path(f"/proc/{self._process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) / 1024

    def is_ready(self) -> bool:
        self.check()
        return self.kubeconfig.exists() and Client(self.kubeconfig).call("GET", "/readyz").ok
