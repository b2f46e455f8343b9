"""A Debian machine with systemd and cgroup v2 under qemu's emulation. It has one network interface."""

import base64
import lzma
import os
import shutil
import socket
import subprocess
import tarfile
import tempfile
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from harness.programs import TOOLS
from harness.waiting import eventually

HERE = Path(__file__).absolute().parent
# Seconds for anything that must happen. The machines are emulated.
TIMEOUT = 900
SHELL_UNIT = "[Service]\nExecStart=/bin/bash /usr/local/lib/test-shell.sh\n"
# Debian's unit asks once, and fails after D-Bus' 25 s.
FIREWALLD_DROP_IN = "[Service]\nExecStartPost=\nExecStartPost=sh -c 'until firewall-cmd --state; do sleep 5; done'\n"
# The kernel's drivers for the disk are modules.
INIT = """#!/busybox sh
for module in /modules/*; do /busybox insmod "$module"; done
/busybox mount -t devtmpfs dev /dev
until /busybox mount -t ext4 /dev/vda /root; do /busybox sleep 1; done
exec /busybox switch_root /root /sbin/init
"""
# qemu's program and options, and the console. Five levels of page tables and `rep movsb` are slow to emulate.
X86_64 = "qemu-system-x86_64 -cpu max,la57=off,erms=off,fsrm=off -device isa-serial,index=1,chardev=shell", "ttyS0"
# The processor of a Raspberry Pi 5.
ARM64 = "qemu-system-aarch64 -machine virt -cpu cortex-a76 -device pci-serial-2x,chardev2=shell", "ttyAMA0"
# With norandmaps, qemu translates a program once instead of at every start.
KERNEL_OPTIONS = (
    "quiet net.ifnames=0 mitigations=off norandmaps systemd.mask=getty.target systemd.mask=systemd-hwdb-update.service"
    f" systemd.wants=test-shell.service systemd.default_timeout_start_sec={TIMEOUT}"
)


def tsc_khz() -> int:
    """The rate of the host's TSC, which a guest reads. On a busy host the guest can miscalibrate it twentyfold."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    return next((int(float(line.split(":")[1]) * 500) for line in lines if line.startswith("bogomips")), 0)


@dataclass(frozen=True)
class Host:
    name: str
    address: str
    ipv6_address: str | None = None
    memory_mib: int = 2048


def unpack_root(system: str, directory: Path) -> Path:
    """The files of a system that scripts/vm-root.sh has made."""
    root, archive = directory / f"{system}.root", TOOLS / f"roots/{system}.tar"
    root.mkdir()
    subprocess.run(["tar", "-xf", archive, "--numeric-owner", "--xattrs-include=*", "-C", root], check=True)
    return root


def network_files(root: Path, host: Host, router: Host) -> dict[str, str]:
    if (root / "usr/sbin/NetworkManager").exists():
        return {
            "etc/NetworkManager/system-connections/eth0.nmconnection": (
                "[connection]\nid=eth0\ntype=ethernet\ninterface-name=eth0\n[ipv6]\nmethod=disabled\n"
                f"[ipv4]\nmethod=manual\naddress1={host.address}/24,{router.address}\ndns={router.address}\n"
            )
        }
    ipv6 = f"Address={host.ipv6_address}/64\nGateway={router.ipv6_address}"
    return {
        "etc/systemd/system/multi-user.target.d/network.conf": "[Unit]\nWants=systemd-networkd.service\n",
        "etc/systemd/system/network-online.target.d/wait.conf": "[Unit]\nWants=systemd-networkd-wait-online.service\n",
        "etc/systemd/network/eth0.network": (
            f"[Match]\nName=eth0\n[Network]\nAddress={host.address}/24\nGateway={router.address}\nIPv6AcceptRA=no\n"
            f"{ipv6 if host.ipv6_address else 'LinkLocalAddressing=no'}\n"
        ),
    }


def make_disk(root: Path, disk: Path, host: Host, router: Host, has_dns: bool) -> None:
    """Writes what a cloud's first boot would into the tree `root`, and makes a disk of it."""
    files = {
        "etc/hostname": f"{host.name}\n",
        "etc/hosts": f"127.0.0.1 localhost {host.name}\n",
        "etc/resolv.conf": f"nameserver {router.address}\n" if has_dns else "",
        "etc/machine-id": f"{os.urandom(16).hex()}\n",
        "etc/systemd/system/test-shell.service": SHELL_UNIT,
        "usr/local/lib/test-shell.sh": (HERE / "shell.sh").read_text(),
        **network_files(root, host, router),
    }
    if (root / "usr/sbin/firewalld").exists():
        files["etc/systemd/system/firewalld.service.d/wait.conf"] = FIREWALLD_DROP_IN
    for name, text in files.items():
        (root / name).unlink(missing_ok=True)
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
        (root / name).chmod(0o600 if name.endswith(".nmconnection") else 0o644)
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", root, disk, "12G"], check=True, stdout=subprocess.DEVNULL)


def make_initramfs(system: Path, file: Path) -> None:
    release = next((system / "lib/modules").iterdir()).name
    modules = ["virtio_pci", "virtio_blk", "crc32c_generic", "ext4"]
    query = ["modprobe", "-d", str(system), "-S", release, "--show-depends", "-a", *modules]
    lines = subprocess.check_output(query, text=True).splitlines()
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        for directory in ("modules", "dev", "root"):
            (root / directory).mkdir()
        for index, module in enumerate(dict.fromkeys(line.split()[1] for line in lines if line.startswith("insmod"))):
            code = Path(module).read_bytes()
            (root / f"modules/{index:02}.ko").write_bytes(lzma.decompress(code) if module.endswith(".xz") else code)
        shutil.copy(system / "boot/busybox", root)
        (root / "init").write_text(INIT)
        (root / "init").chmod(0o755)
        file.write_bytes(subprocess.check_output("find . | cpio -o -H newc --quiet", shell=True, cwd=root))


class Machine:
    """Runs scripts as root. The files of the machine are in `directory`, with its console's output."""

    def __init__(self, directory: Path, host: Host) -> None:
        self.name, self.address, self._host, self._directory = host.name, host.address, host, directory
        self._qemu: subprocess.Popen[bytes] | None = None

    def _file(self, kind: str) -> Path:
        return self._directory / f"{self.name}.{kind}"

    def power_on(self, root: Path, router: Host, tap: str | None = None, kernel_options: str = "") -> None:
        """With a tap device, the router serves DNS too. Without, it is a machine at the other end of a cable."""
        make_disk(root, self._file("disk"), self._host, router, has_dns=tap is not None)
        with open(self._file("files"), "wb") as files:
            files.truncate(4 << 30)
        make_initramfs(root, self._file("initramfs"))
        kernel = next((root / "boot").glob("vmlinuz-*"))
        emulator, console = ARM64 if "arm64" in kernel.name else X86_64
        if "arm64" not in kernel.name:
            kernel_options += f" no_timer_check tsc_early_khz={tsc_khz()}"
        ends = f"local.path={self._file('cable')},remote.path={self._directory}/{router.name}.cable"
        link = f"tap,ifname={tap},script=no,downscript=no" if tap else f"dgram,local.type=unix,remote.type=unix,{ends}"
        options = [
            ("-accel", "tcg"),
            ("-m", str(self._host.memory_mib)),
            ("-display", "none"),
            ("-kernel", str(kernel)),
            ("-initrd", str(self._file("initramfs"))),
            ("-append", f"console={console} {KERNEL_OPTIONS} {kernel_options}"),
            ("-drive", f"file={self._file('disk')},format=raw,if=virtio,cache=unsafe"),
            ("-drive", f"file={self._file('files')},format=raw,if=virtio,readonly=on,file.locking=off"),
            ("-netdev", f"{link},id=lan"),
            ("-device", f"virtio-net-pci,netdev=lan,romfile=,mac=52:54:00:00:00:{self.address.split('.')[3]:0>2}"),
            ("-serial", f"file:{self._file('console')}"),
            ("-chardev", f"socket,id=shell,path={self._file('shell')},server=on"),
        ]
        self._command = [*emulator.split(), "-nodefaults", *(word for pair in options for word in pair)]
        self._start()

    def _start(self) -> None:
        with open(self._file("qemu"), "wb") as log:
            self._qemu = subprocess.Popen(self._command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        while self._qemu.poll() is None:
            with suppress(FileNotFoundError, ConnectionRefusedError):
                return self.connect()
            time.sleep(0.1)
        raise RuntimeError(f"qemu ended: {self._file('qemu').read_text()}")

    def connect(self) -> None:
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(TIMEOUT)
        connection.connect(str(self._file("shell")))
        self._shell = connection.makefile("rwb")

    def power_off(self) -> None:
        if self._qemu:
            self._qemu.kill()
            self._qemu.wait()

    def discard_disk(self) -> None:
        """The machine is off until `power_on` gives it a new disk."""
        self.power_off()
        self._file("disk").unlink()

    def cut_power(self) -> None:
        """The machine loses what its kernel has not written, and starts again: `await_boot` waits."""
        self.power_off()
        self._start()

    def _line(self) -> bytes:
        line = self._shell.readline()
        if not line:
            raise RuntimeError(f"{self.name} has ended:\n{self._file('console').read_text(errors='replace')[-4000:]}")
        return line

    def await_boot(self) -> None:
        while not self._line().endswith(b"ready\n"):
            pass

    def reboot(self) -> None:
        """Returns at once: `await_boot` waits."""
        self.run("systemd-run --quiet --on-active=2 --timer-property=AccuracySec=1 systemctl reboot")

    def attempt(self, script: str) -> tuple[int, str]:
        """The exit status and the output of a script."""
        self._shell.write(base64.b64encode(script.encode()) + b"\n")
        self._shell.flush()
        status, output = self._line().split()
        return int(status), base64.b64decode(output).decode(errors="replace").strip()

    def run(self, script: str) -> str:
        status, output = self.attempt(script)
        if status != 0:
            raise ChildProcessError(f"on {self.name}, exit status {status} of:\n{script}\n{output}")
        return output

    def eventually(self, script: str) -> str:
        """Repeats a script until it succeeds."""
        return eventually(f"a script on {self.name}", lambda: self.run(script), TIMEOUT, interval=3)

    def copy(self, files: dict[str, Path]) -> None:
        """Copies files and directories to these paths of the machine, through its second disk."""
        with open(self._file("files"), "r+b") as disk, tarfile.open(fileobj=disk, mode="w", dereference=True) as tar:
            for name, path in files.items():
                tar.add(path, name.lstrip("/"))
        self.eventually("test -b /dev/vdb")
        self.run("blockdev --flushbufs /dev/vdb; tar -xf /dev/vdb -b 2048 -C /")
