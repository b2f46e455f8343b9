"""Runs the blocks of README.md, as root: those of `sh` as they stand there, and that of `bash` with a reader's values.

`make test-install` runs those that install, from docs/how-to/install-cluster.md. Here they only have to be the same.
The scenario `readme` of upstream/chart.py runs the `bash` block with its `helm install`.
"""

import os
import re
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

from harness.cluster import DevCluster
from harness.manual import code_blocks, expect_no_finding, run_readme
from harness.objects import busybox, manifest
from harness.programs import ROOT, prepare_process
from harness.traffic import await_answer, expect_closed
from harness.waiting import wait_for

# A cloud VM, and two homes whose routers allow no direct path between them.
TOPOLOGY = "{nodes: 1, homes: [{nodes: 1, nat: fully-random}, {nodes: 1, nat: fully-random}]}"
VALUES = {"helm install": "# helm install", "cloud-vm": "node-1", "192.168.1.": "10.99.0."}
OFFICE = "172.30.0.1"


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


def web_server(cluster, name, node, labels, before=""):
    script = f"{before}\nhostname >/tmp/index.html; exec httpd -f -h /tmp"
    spec = busybox(["sh", "-ec", script], securityContext={"capabilities": {"add": ["NET_ADMIN"]}})
    cluster.create(manifest("v1/Pod", name, spec | {"nodeName": node}, labels={"app": name, **labels}))
    cluster.kubectl("wait", "--for=condition=Ready", "--timeout=4m", f"pod/{name}")
    return cluster.find_pod(name)


def networking(cluster):
    _, web = web_server(cluster, "web", "node-2", {})
    gateway = {"netwrangler.dev/gateway": "enabled"}
    vpn, _ = web_server(cluster, "vpn", "node-3", gateway, before=f"ip address add {OFFICE}/32 dev lo")
    cluster.kubectl("expose", "pod/web", "--type=LoadBalancer", "--port=80")
    expect_closed(web, vpn)

    run_readme(cluster, VALUES)
    await_answer(cluster.add_laptop(), "10.99.0.50", "web")
    await_answer(web, vpn, "vpn")
    await_answer(web, OFFICE, "vpn")
    tree = f"{cluster.binary} tree --kubeconfig={cluster.kubeconfig}"
    wait_for("the VM to be shown as the relay", lambda: "via node-1" in run(tree), interval=2)


def main():
    prepare_process()
    install, make, tour = commands("README.md")
    guide = [line for block in commands("docs/how-to/install-cluster.md") for line in block]
    assert all(line in guide for line in install), f"docs/how-to/install-cluster.md lacks one of {install}"
    assert make == ["make up", "make test"], make
    if os.path.exists("/run/litek8s/dev/default"):
        sys.exit("these commands would remove your dev cluster: run `litek8s dev down` first")

    export = re.search(r"^ *(export KUBECONFIG=.* PATH=.*)$", run("make up"), re.MULTILINE).group(1) + "; "
    try:
        for line in tour:
            output = run(line, export)
            if line == "litek8s doctor":
                expect_no_finding(output)
        assert not os.path.exists("/run/litek8s/dev/default"), "the README leaves its cluster behind"
    finally:
        run("litek8s dev down", export)
    with ExitStack() as cleanup:
        binary = Path(run("command -v litek8s", export).strip())
        networking(DevCluster(binary, cleanup, "readme").up(TOPOLOGY))


main()
