"""Streams, logs, pulls and probes on a whole cluster of one node. Each side runs alone, and the times include kubectl.
"40 ms away" delays the packets between server and node. Figures are medians of five rounds, or three for pulls and
probes.

The server is on the client's loopback. Upstream's kubelet does not authenticate its API server. The delayed line is a
pair of TUN devices, which loses nothing and has no rate limit. A log line has 55 bytes. A pull lasts from `kubectl
create` until the pod is ready; its registry is on the node's loopback, and each image has two new layers in gzip. Each
probed pod has an HTTP and an exec probe every 5 s, and the CPU time includes the control plane. `kubectl logs --since`
follows the writing of the log lines, and selects none of them. Upstream does not read rotated files, so it may have
less to read.
"""

import contextlib
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from delay_line import delayed
from harness.client import Json
from harness.cluster import Cluster, DevCluster
from harness.image import configuration
from harness.objects import busybox, manifest
from harness.programs import CONTAINERD, KUBELET, run
from harness.report import UPSTREAM, Row, Table, main
from harness.upstream_cluster import SERVER, upstream_with_defaults
from harness.waiting import eventually, expect
from pull_cases import BASE, OCI, document, gzipped
from registry import Listener, Repositories, Request, put, serving

ROUNDS = int(os.environ.get("ROUNDS", 5))
# Of pulls and probes, which take longer.
FEWER_ROUNDS = min(ROUNDS, 3)
MEGABYTES = int(os.environ.get("MEGABYTES", 200))
SIZE = MEGABYTES * 1_000_000
# The parts to measure, separated by commas.
ONLY = os.environ.get("ONLY", "streams,delayed,logs,pulls,probes").split(",")
ROUND_TRIP_MS = 40
# Seconds until open connections have adapted to the delay: BBR remembers the shortest round trip for ten.
ADAPT = 11
PROBED_PODS, PROBE_PERIOD = 20, 5
REGISTRY = Listener(5000, address="127.0.0.1")
# Below /usr: many small files, and a few large ones.
LAYERS = (["include", "share/perl"], ["lib/gcc"])

# A row, and one sample of it in milliseconds.
Samples = Iterator[tuple[str, float]]


def push_image(name: str) -> str:
    """Returns the digest. Its files are in the folder `name`, so that it shares only BusyBox with other images."""
    tar = ["tar", "--create", "--directory=/usr", f"--transform=s,^,{name}/,S"]
    layers = [BASE, *(subprocess.check_output([*tar, *folders]) for folders in LAYERS)]
    config = put(f"{OCI}config.v1+json", configuration(layers, {}))
    return str(document("manifest", config=config, layers=[gzipped(layer) for layer in layers])["digest"])


def start(cluster: Cluster, names: list[str], script: str, **fields: Json) -> None:
    """Returns when the pods are ready. `fields` are those of their container."""
    cluster.create(*(manifest("v1/Pod", name, busybox(["/bin/sh", "-c", script], **fields)) for name in names))
    cluster.kubectl("wait", "--for=condition=Ready", "--timeout=120s", "pod", *names)


def timed(script: str, output: object) -> float:
    began = time.monotonic()
    found = run("bash", "-o", "pipefail", "-c", script).strip()
    expect(found == str(output), f"`{script}` printed {found}, not {output}")
    return 1000 * (time.monotonic() - began)


def pulls(cluster: Cluster, images: Repositories) -> Samples:
    with serving(cluster.network("node-1"), {REGISTRY}, images, cluster.directory):
        for name in images:
            os.sync()
            began = time.monotonic()
            start(cluster, [name], "/bin/busybox sleep 100000", image=f"{REGISTRY.host}/{name}:1")
            yield "first pull until ready", 1000 * (time.monotonic() - began)


@contextlib.contextmanager
def forwarded(cluster: Cluster) -> Iterator[str]:
    """The local address of the pod's web server."""
    command = [*cluster.kubectl_command, "port-forward", "files", ":80"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as kubectl:
        try:
            assert kubectl.stdout
            yield kubectl.stdout.readline().split()[2]
        finally:
            kubectl.kill()


def streams(cluster: Cluster, suffix: str = "") -> Samples:
    kubectl = shlex.join(cluster.kubectl_command)
    with forwarded(cluster) as address:
        scripts = {
            "out by exec": f"{kubectl} exec files -- cat /tmp/big | wc -c",
            "in by exec": f"head -c {SIZE} /dev/zero | {kubectl} exec -i files -- wc -c",
            "by port-forward": f"curl --silent --noproxy '*' http://{address}/big | wc -c",
        }
        for name, script in [*scripts.items()] * ROUNDS:
            yield f"{MEGABYTES} MB {name}{suffix}", timed(script, SIZE)


def delayed_streams(cluster: Cluster) -> Samples:
    node = (cluster.network("node-1"), cluster.kubectl_get("pod", "files")["status"]["hostIP"])
    with delayed((cluster.network("server"), SERVER), node, ROUND_TRIP_MS / 1000):
        time.sleep(ADAPT)
        yield from streams(cluster, f", {ROUND_TRIP_MS} ms away")


def logs(cluster: Cluster) -> Samples:
    script = 'yes "GET /index.html 200 a line of ordinary length in a log" | head -n 1000000 >/proc/1/fd/1'
    command = shlex.join([*cluster.kubectl_command, "exec", "files", "--", "sh", "-c", script])
    for _ in range(ROUNDS):
        yield "a million log lines", timed(command, "")
    since = shlex.join([*cluster.kubectl_command, "logs", "files", "--since=1s"])
    eventually("the last line to be a second old", lambda: timed(f"{since} | wc -c", 0))
    for _ in range(ROUNDS):
        yield "the last second of that log", timed(f"{since} | wc -c", 0)


def machine_cpu() -> float:
    """Milliseconds since the boot."""
    user, nice, system, _, _, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return 1000 * (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def probes(cluster: Cluster) -> Samples:
    start(
        cluster,
        [f"probed-{number}" for number in range(PROBED_PODS)],
        "hostname >/tmp/index.html; exec httpd -f -h /tmp",
        readinessProbe={"httpGet": {"port": 80}, "periodSeconds": PROBE_PERIOD},
        livenessProbe={"exec": {"command": ["true"]}, "periodSeconds": PROBE_PERIOD},
    )
    os.sync()
    seconds = 2 * PROBE_PERIOD
    time.sleep(seconds)
    for _ in range(FEWER_ROUNDS):
        before = machine_cpu()
        time.sleep(seconds)
        yield f"{PROBED_PODS} probed pods for {seconds} s: CPU of the machine", machine_cpu() - before


def start_file_server(cluster: Cluster) -> None:
    start(cluster, ["files"], f"head -c {SIZE} /dev/zero >/tmp/big; httpd -h /tmp; sleep 100000")
    eventually("the web server", lambda: cluster.kubectl("exec", "files", "--", "pidof", "httpd"))
    os.sync()


def measure(binary: Path | None, images: Repositories) -> dict[str, float]:
    """The medians; upstream's without a binary."""
    rows: dict[str, list[float]] = {}
    with contextlib.ExitStack() as cleanup:
        cluster = DevCluster(binary, cleanup).up("{nodes: 1}") if binary else upstream_with_defaults(cleanup, nodes=1)
        start_file_server(cluster)
        parts = {
            "streams": streams(cluster),
            "delayed": delayed_streams(cluster),
            "logs": logs(cluster),
            "pulls": pulls(cluster, images),
            "probes": probes(cluster),
        }
        for part in [parts[name] for name in ONLY]:
            for name, sample in part:
                print(f"{type(cluster).__name__}: {name}: {sample:.0f} ms", file=sys.stderr)
                rows.setdefault(name, []).append(sample)
    return {name: median(samples) for name, samples in rows.items()}


def compare(binary: Path) -> Table:
    names = [f"app-{number}" for number in range(FEWER_ROUNDS) if "pulls" in ONLY]
    images: Repositories = {name: (push_image(name), Request.serve) for name in names}
    # Upstream's comes last, since it takes this process into a network of its own.
    ours, theirs = measure(binary, images), measure(None, images)
    kubelet, containerd = run(KUBELET, "--version").strip(), run(CONTAINERD, "--version").split()[2]
    kubectl = run("kubectl", "version", "--client").split()[2]
    note = f"Upstream is {kubelet} with containerd {containerd}. The client is kubectl {kubectl}."
    return Table(UPSTREAM, [Row(name, "ms", [ours[name], theirs[name]]) for name in ours], [note])


if __name__ == "__main__":
    main("daily-use", compare)
