"""Runs programs, and names what `scripts/tools.sh` brings."""

import os
import signal
import subprocess
from pathlib import Path

HARNESS = Path(__file__).absolute().parent
ROOT = HARNESS.parent.parent
TOOLS = (ROOT / ".tools").resolve()
KUBECTL, BUSYBOX, TRAEFIK = TOOLS / "bin/kubectl", TOOLS / "images/busybox.tar", TOOLS / "traefik/bin/traefik"
KUBELET, CONTAINERD = TOOLS / "kubelet/bin/kubelet", TOOLS / "containerd/usr/bin/containerd"
INIT = CONTAINERD.with_name("catatonit")
Word = str | Path


def run(*command: Word, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise ChildProcessError(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def prepare_process() -> None:
    """Puts the tools into PATH, and lets SIGTERM clean up as Ctrl-C does."""
    os.environ["PATH"] = f"{TOOLS}/bin:{os.environ['PATH']}:/usr/sbin:/sbin"
    signal.signal(signal.SIGTERM, signal.default_int_handler)
