"""A Debian machine with systemd and cgroup v2 under qemu's emulation. Its only network is a cable to one other."""

import base64
import os
import shutil
import socket
import subprocess
import tarfile
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).absolute().parent
TOOLS = HERE.parent.parent / ".tools"
# Seconds for anything that must happen. The machines are emulated.
TIMEOUT = 900
SHELL_UNIT = "[Service]\nExecStart=/bin/bash /usr/local/lib/test-shell.sh\n"
# The kernel's driver for virtio disks is a module.
INIT = """#!/busybox sh
for module in /modules/*; do /busybox insmod "$module"; done
/busybox mount -t devtmpfs dev /dev
until /busybox mount -t ext4 /dev/vda /root; do /busybox sleep 1; done
exec /busybox switch_root /root /sbin/init
"""


@dataclass(frozen=True)
class Host:
    name: str
    address: str


def make_disk(root: Path, disk: Path, host: Host, peer: Host) -> None:
    """Writes what a cloud's first boot would into the tree `root`, and makes a disk of it. The peer is the router."""
    files = {
        "etc/hostname": f"{host.name}\n",
        "etc/hosts": f"127.0.0.1 localhost {host.name}\n",
        "etc/resolv.conf": "",
        "etc/machine-id": f"{os.urandom(16).hex()}\n",
        "etc/systemd/network/eth0.network": (
            f"[Match]\nName=eth0\n[Network]\nAddress={host.address}/24\nGateway={peer.address}\n"
            "LinkLocalAddressing=no\nIPv6AcceptRA=no\n"
        ),
        "etc/systemd/system/test-shell.service": SHELL_UNIT,
        "usr/local/lib/test-shell.sh": (HERE / "shell.sh").read_text(),
    }
    for name, text in files.items():
        (root / name).unlink(missing_ok=True)
        (root / name).write_text(text)
    subprocess.run(["mke2fs", "-q", "-t", "ext4", "-d", root, disk, "12G"], check=True, stdout=subprocess.DEVNULL)


def make_initramfs(file: Path) -> None:
    release = next((TOOLS / "vm/lib/modules").iterdir()).name
    query = ["modprobe", "-d", f"{TOOLS}/vm", "-S", release, "--show-depends", "-a", "virtio_pci", "virtio_blk"]
    lines = subprocess.check_output(query, text=True).splitlines()
    with tempfile.TemporaryDirectory() as name:
        root = Path(name)
        for directory in ("modules", "dev", "root"):
            (root / directory).mkdir()
        for index, module in enumerate(dict.fromkeys(line.split()[1] for line in lines if line.startswith("insmod"))):
            shutil.copy(module, root / f"modules/{index:02}.ko")
        shutil.copy("/bin/busybox", root)
        (root / "init").write_text(INIT)
        (root / "init").chmod(0o755)
        file.write_bytes(subprocess.check_output("find . | cpio -o -H newc --quiet", shell=True, cwd=root))


class Machine:
    """Runs scripts as root. The files of the machine are in `directory`, with its console's output."""

    def __init__(self, directory: Path, host: Host) -> None:
        self.name, self.address, self._directory = host.name, host.address, directory
        self._qemu: subprocess.Popen[bytes] | None = None

    def _file(self, kind: str) -> Path:
        return self._directory / f"{self.name}.{kind}"

    def power_on(self, root: Path, peer: Host) -> None:
        make_disk(root, self._file("disk"), Host(self.name, self.address), peer)
        with open(self._file("files"), "wb") as files:
            files.truncate(4 << 30)
        wanted = " ".join(f"systemd.wants={unit}.service" for unit in ("test-shell", "systemd-networkd"))
        cable = f"local.type=unix,local.path={self._file('cable')},remote.type=unix"
        make_initramfs(self._file("initramfs"))
        options = [
            ("-accel", "tcg"),
            ("-cpu", "max"),
            ("-m", "2048"),
            ("-display", "none"),
            ("-kernel", str(next((TOOLS / "vm/boot").glob("vmlinuz-*")))),
            ("-initrd", str(self._file("initramfs"))),
            ("-append", f"console=ttyS0 quiet net.ifnames=0 mitigations=off {wanted}"),
            ("-drive", f"file={self._file('disk')},format=raw,if=virtio,cache=unsafe"),
            ("-drive", f"file={self._file('files')},format=raw,if=virtio,readonly=on,file.locking=off"),
            ("-netdev", f"dgram,id=lan,{cable},remote.path={self._directory}/{peer.name}.cable"),
            ("-device", f"virtio-net-pci,netdev=lan,romfile=,mac=52:54:00:00:00:{self.address.split('.')[3]:0>2}"),
            ("-serial", f"file:{self._file('console')}"),
            ("-serial", f"unix:{self._file('shell')},server=on"),
        ]
        command = ["qemu-system-x86_64", "-nodefaults", *(word for pair in options for word in pair)]
        with open(self._file("qemu"), "wb") as log:
            self._qemu = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        while not self._file("shell").exists():
            if self._qemu.poll() is not None:
                raise RuntimeError(f"qemu ended: {self._file('qemu').read_text()}")
            time.sleep(0.1)
        self.connect()

    def connect(self) -> None:
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(TIMEOUT)
        connection.connect(str(self._file("shell")))
        self._shell = connection.makefile("rwb")

    def power_off(self) -> None:
        if self._qemu:
            self._qemu.kill()
            self._qemu.wait()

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
            raise RuntimeError(f"on {self.name}, exit status {status} of:\n{script}\n{output}")
        return output

    def eventually(self, script: str) -> str:
        """Repeats a script until it succeeds."""
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            status, output = self.attempt(script)
            if status == 0:
                return output
            time.sleep(3)
        return self.run(script)

    def copy(self, files: dict[str, Path]) -> None:
        """Copies files and directories to these paths of the machine, through its second disk."""
        with open(self._file("files"), "r+b") as disk, tarfile.open(fileobj=disk, mode="w", dereference=True) as tar:
            for name, path in files.items():
                tar.add(path, name.lstrip("/"))
        self.eventually("test -b /dev/vdb")
        self.run("blockdev --flushbufs /dev/vdb; tar -xf /dev/vdb -b 2048 -C /")
