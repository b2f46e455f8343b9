"""Two idle clusters like those of `rest` run side by side for ten minutes, and one sends notifications and a heartbeat
to ntfy with the default settings. Then each Deployment is restarted, and a node is switched off.
"""

import contextlib
import json
import os
import subprocess
import time
from pathlib import Path
from typing import Any

from harness.cluster import DevCluster
from harness.programs import BUSYBOX, TOOLS, run
from harness.report import Row, Table, main
from harness.waiting import eventually, expect, wait_for
from rest import check_pods, cpu_seconds, deploy

# In seconds. The window has ten evaluations, two of which read all evidence, and two heartbeats.
SETTLE, WINDOW = 30, int(os.environ.get("WINDOW", 600))
NTFY = TOOLS / "receivers/usr/bin/ntfy"
# On the loopback of the server's own network.
ADDRESS = "127.0.0.1:8080"


def start(binary: Path, cleanup: contextlib.ExitStack, prefix: str) -> DevCluster:
    cluster = DevCluster(binary, cleanup, prefix)
    cluster.dev("up", "--topology=homes", "--kubeconfig", cluster.kubeconfig)
    cluster.dev("load", BUSYBOX)
    deploy(cluster)
    eventually("the pods", lambda: check_pods(cluster), interval=2)
    return cluster


def received(cluster: DevCluster, topic: str) -> list[dict[str, Any]]:
    lines = cluster.inside("server", "curl", "-fsS", "--noproxy", "*", f"http://{ADDRESS}/{topic}/json?poll=1")
    return [json.loads(line) for line in lines.splitlines()]


def turn_on(cluster: DevCluster, cleanup: contextlib.ExitStack) -> None:
    config = cluster.directory / "ntfy.yaml"
    config.write_text(f"listen-http: {ADDRESS}\nvisitor-request-limit-burst: 100000\nlog-level: error\n")
    serve = ["nsenter", f"--net={cluster.network('server')}", str(NTFY), "serve", f"--config={config}"]
    cleanup.callback(cleanup.enter_context(subprocess.Popen(serve)).kill)
    eventually("ntfy", lambda: received(cluster, "phone"))
    for kind, path in (("ntfy", "phone"), ("heartbeat", "heartbeat/trigger")):
        run(cluster.binary, "notify", "add", kind, "--kubeconfig", cluster.kubeconfig, stdin=f"http://{ADDRESS}/{path}")


def compare(binary: Path) -> Table:
    with contextlib.ExitStack() as cleanup:
        notifying, plain = start(binary, cleanup, "notify"), start(binary, cleanup, "plain")
        turn_on(notifying, cleanup)
        servers = [cluster.daemons("apiserver") for cluster in (notifying, plain)]
        expect(all(servers), "a cluster has no server")
        time.sleep(SETTLE)
        began, before = time.monotonic(), [cpu_seconds(server) for server in servers]
        time.sleep(WINDOW)
        seconds, after = time.monotonic() - began, [cpu_seconds(server) for server in servers]
        with_them, without = (100 * (end - start) / seconds for start, end in zip(before, after, strict=True))
        expect(len(received(notifying, "heartbeat")) > WINDOW // 300, "the checks have not run")

        for deployment in notifying.kubectl("get", "deployments", "-o", "name").split():
            notifying.kubectl("rollout", "restart", deployment)
            notifying.kubectl("rollout", "status", deployment, "--timeout=300s")
        # The first message is the test.
        false_alarms = len(received(notifying, "phone")) - 1

        notifying.set_power("node-2", on=False)
        began = time.monotonic()
        told = wait_for("the report", lambda: received(notifying, "phone")[1 + false_alarms :], 900, interval=1)
        delay = time.monotonic() - began
        expect("node-2" in told[0]["title"], told)
    rows = [
        Row("an idle server's CPU time, of one core", "%", [with_them, without]),
        Row("messages while idle and during five rollouts", "", [false_alarms]),
        Row("from a node's power cut to its message", "s", [delay]),
    ]
    return Table(["with notifications", "without"], rows)


if __name__ == "__main__":
    main("notifications", compare, (NTFY,))
