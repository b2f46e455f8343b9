"""Runs programs, and names what `scripts/tools.sh` brings."""

import subprocess
from pathlib import Path

HARNESS = Path(__file__).absolute().parent
ROOT = HARNESS.parent.parent
TOOLS = (ROOT / ".tools").resolve()
KUBECTL, BUSYBOX, TRAEFIK = TOOLS / "bin/kubectl", TOOLS / "images/busybox.tar", TOOLS / "traefik/bin/traefik"
Word = str | Path


def run(*command: Word, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise ChildProcessError(f"{' '.join(map(str, command))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout
