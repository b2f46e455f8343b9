"""Runs the `sh` blocks of README.md as they stand there, as root. The `bash` block needs the reader's own values.

`make test-install` runs those that install, from docs/how-to/install-cluster.md. Here they only have to be the same.
"""

import os
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def commands(page):
    blocks = re.findall(r"^```sh\n(.*?)^```", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE)
    return [[re.sub(r"\s+#.*", "", line) for line in block.splitlines()] for block in blocks]


def run(line, prefix=""):
    print(f"$ {line}", flush=True)
    done = subprocess.run(
        ["bash", "-ec", prefix + line], cwd=ROOT, stdout=subprocess.PIPE, text=True, timeout=3600, check=False
    )
    print(done.stdout, flush=True)
    assert done.returncode == 0, f"`{line}` ended with {done.returncode}"
    return done.stdout


def main():
    install, make, tour = commands("README.md")
    guide = [line for block in commands("docs/how-to/install-cluster.md") for line in block]
    assert all(line in guide for line in install), f"docs/how-to/install-cluster.md lacks one of {install}"
    assert make == ["make up", "make test"], make
    if os.path.exists("/run/litek8s/dev/default"):
        sys.exit("these commands would remove your dev cluster: run `litek8s dev down` first")

    export = re.search(r"^ *(export KUBECONFIG=.* PATH=.*)$", run("make up"), re.MULTILINE).group(1) + "; "
    try:
        for line in tour:
            run(line, export)
        assert not os.path.exists("/run/litek8s/dev/default"), "the README leaves its cluster behind"
    finally:
        run("litek8s dev down", export)


main()
