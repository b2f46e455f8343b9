"""Runs the blocks of README.md and docs/quick-start.md as they stand there, as root.

test_tutorial.py runs those that install, from docs/tutorial.md. Here they only have to be the same.
So do those for a laptop, which test_dev_engines.py runs from docs/install/dev-clusters.md.
The scenario `readme` of upstream/chart.py runs the `bash` blocks with `helm install`, and test_tutorial.py
runs them for their VIPs and gateway. Here they are run for their application and their relay.
test_readme_upgraded.py runs them after an upgrade from the latest release.
"""

import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from harness.cluster import DevCluster
from harness.manual import code_blocks, expect_no_finding
from harness.programs import ROOT, prepare_process
from vm_and_home.readme import nginx_answers_on_the_lan, relay_between_two_homes


def commands(page):
    blocks = code_blocks((ROOT / page).read_text())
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
    prepare_process()
    make, install = commands("README.md")
    up, tour, laptop = commands("docs/quick-start.md")
    assert install[0] == "make install", install
    tutorial = [line for block in commands("docs/tutorial.md") for line in block]
    assert all(line in tutorial for line in install[1:]), f"docs/tutorial.md lacks one of {install}"
    assert laptop in commands("docs/install/dev-clusters.md"), f"docs/install/dev-clusters.md lacks {laptop}"
    assert make == ["make up", "make test"], make
    assert up == ["make up"], up
    if os.path.exists("/run/litek8s/dev/default"):
        sys.exit("these commands would remove your dev cluster: run `litek8s dev down` first")

    export = re.search(r"^ *(export KUBECONFIG=.* PATH=.*)$", run("make up"), re.MULTILINE).group(1) + "; "
    try:
        for line in tour:
            output = run(line, export)
            if line == "litek8s doctor":
                expect_no_finding(output)
        assert not os.path.exists("/run/litek8s/dev/default"), "the quick start leaves its cluster behind"
    finally:
        run("litek8s dev down", export)
    binary = Path(run("command -v litek8s", export).strip())
    for scenario in (nginx_answers_on_the_lan, relay_between_two_homes):
        with ExitStack() as cleanup:
            scenario(DevCluster(binary, cleanup, "readme"))


main()
