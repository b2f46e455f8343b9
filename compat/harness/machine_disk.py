"""The disk of a newly installed machine of machine.py: its own /etc, /var, /usr/local and home directories."""

import os
import shutil
import uuid
from collections.abc import Mapping
from pathlib import Path

from harness.programs import TOOLS, run

SSHD = TOOLS / "sshd"
# This user may run anything with sudo, after typing the password.
USER, UID, PASSWORD = "owner", 1000, "it's a $walrus"
# The image is sparse.
SIZE = "8G"

DIRECTORIES = "dev mnt opt/sshd proc run sys usr var/cache var/empty var/lib var/log/journal var/usr-local/bin"
# What the programs in the host's /usr need of its /etc.
FROM_HOST = "alternatives ld.so.cache os-release protocols services"
UNITS = "etc/systemd/distribution"
JOURNAL_UNITS = "systemd-journald.service systemd-journald.socket systemd-journald-dev-log.socket"
SSH_UNIT = """[Service]
Environment=LD_LIBRARY_PATH={libraries}
ExecStart=/opt/sshd/usr/sbin/sshd -D
KillMode=process
"""
# `systemctl reboot` stops all services, and ends here. It unmounts nothing, because some mounts are the host's.
HALTED = "/run/halted"
HALTED_UNIT = f"""[Unit]
DefaultDependencies=no
Requires=shutdown.target
After=shutdown.target
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'sync --file-system /etc && touch {HALTED}'
"""
FILES = {
    "etc/passwd": f"""root:x:0:0::/root:/bin/bash
sshd:x:100:65534::/run/sshd:/usr/sbin/nologin
{USER}:x:{UID}:{UID}::/home/{USER}:/bin/bash
""",
    "etc/group": f"root:x:0:\n{USER}:x:{UID}:\nnogroup:x:65534:\n",
    # As in a provider's image, all machines have the same host name.
    "etc/hostname": "debian\n",
    "etc/hosts": "127.0.0.1 localhost\n127.0.1.1 debian\n",
    "etc/nsswitch.conf": "passwd: files\ngroup: files\nshadow: files\nhosts: files dns\n",
    "etc/pam.d/other": "".join(f"{kind} required pam_unix.so\n" for kind in ("auth", "account", "session")),
    "etc/sudoers": f"""Defaults env_reset, use_pty
Defaults secure_path=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
{USER} ALL=(ALL:ALL) ALL
""",
    "etc/ssh/sshd_config": """HostKey /etc/ssh/ssh_host_ed25519_key
PasswordAuthentication no
KbdInteractiveAuthentication no
Subsystem sftp internal-sftp
""",
    "etc/systemd/journald.conf": "[Journal]\nStorage=persistent\nReadKMsg=no\nAudit=\n",
    f"{UNITS}/default.target": "[Unit]\nRequires=multi-user.target\n",
    f"{UNITS}/multi-user.target": "[Unit]\nRequires=basic.target\nWants=ssh.service\n",
    f"{UNITS}/basic.target": "[Unit]\nRequires=sysinit.target\nAfter=sysinit.target\n",
    f"{UNITS}/sysinit.target": f"[Unit]\nDefaultDependencies=no\nWants={JOURNAL_UNITS}\nAfter={JOURNAL_UNITS}\n",
    f"{UNITS}/shutdown.target": "[Unit]\nDefaultDependencies=no\n",
    f"{UNITS}/reboot.target": "[Unit]\nDefaultDependencies=no\nRequires=halted.service\nAllowIsolate=yes\n",
    f"{UNITS}/halted.service": HALTED_UNIT,
    f"{UNITS}/network-online.target": "[Unit]\nDescription=The network, which is configured before the boot\n",
}


def make_key(path: Path) -> str:
    """Writes a new SSH key, and returns its public half."""
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", path)
    return path.with_name(f"{path.name}.pub").read_text().strip()


def write_disk(image: Path, authorized_key: str, more_files: Mapping[str, str]) -> str:
    """Replaces the image by a new system with a new machine ID. Returns its public SSH host key."""
    root = image.with_name("draft")
    libraries = next(SSHD.glob("usr/lib/*/libwrap.so.0")).parent.relative_to(SSHD)
    password = run("openssl", "passwd", "-6", "-stdin", stdin=PASSWORD).strip()
    files = FILES | {
        "etc/machine-id": f"{uuid.uuid4().hex}\n",
        "etc/shadow": f"root:*:::::::\n{USER}:{password}:::::::\n",
        "root/.ssh/authorized_keys": f"{authorized_key}\n",
        f"home/{USER}/.ssh/authorized_keys": f"{authorized_key}\n",
        f"{UNITS}/ssh.service": SSH_UNIT.format(libraries=f"/opt/sshd/{libraries}"),
    }
    files |= {f"{UNITS}/{unit}": Path("/usr/lib/systemd/system", unit).read_text() for unit in JOURNAL_UNITS.split()}
    for name, text in {**files, **more_files}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    for name in (*DIRECTORIES.split(), "etc/systemd/system", "tmp", "var/tmp"):
        (root / name).mkdir(parents=True)
    for name in ("bin", "lib", "lib64", "sbin"):
        (root / name).symlink_to(f"usr/{name}")
    (root / "var/run").symlink_to("/run")
    run("cp", "--archive", *(f"/etc/{name}" for name in FROM_HOST.split()), root / "etc")
    for name, mode in {"tmp": 0o1777, "var/tmp": 0o1777, "etc/shadow": 0o600, "etc/sudoers": 0o440}.items():
        (root / name).chmod(mode)
    os.chown(root / "home" / USER, UID, UID)
    host_key = make_key(root / "etc/ssh/ssh_host_ed25519_key")
    image.unlink(missing_ok=True)
    run("mkfs.ext4", "-q", "-E", "lazy_journal_init", "-d", root, image, SIZE)
    shutil.rmtree(root)
    return host_key
