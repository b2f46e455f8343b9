"""Chromium shows `litek8s ui` for 1,000 Deployments on 20 simulated nodes, and for 100 unused PVCs. Each Deployment has
one pod and a Service. The clock runs from opening the printed address, or from a click, until the view is drawn with
its objects. "Complete" also waits for what arrives later, such as the findings of `doctor`. Figures are medians of
three runs, each with a new `litek8s ui`, and memory is the peak of all three. The nodes have no metrics and no logs.

A run visits all views in the order of the table, and then once more. Chromium, the server and the nodes share the host.
"""

import argparse
import asyncio
import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median

from cluster import APPS, Simulation, until, workload
from cluster_server import Server
from harness.chromium import Tab, empty_tab
from harness.cluster import scratch_directory
from harness.processes import mebibytes
from harness.report import Row, Table, parse_options, write_result

ROUNDS = int(os.environ.get("ROUNDS", 3))
APPLICATIONS = int(os.environ.get("APPLICATIONS", 1000))
NODES = -(-APPLICATIONS // 50)
# Seconds between the two visits.
STAY = 12
CORE = "/api/v1/namespaces/default"

# The fragment of each view's address, and a selector for what it must show.
VIEWS = {
    "Overview": ("#/mesh", ".canvas .node"),
    "Nodes": ("#/nodes", ".nodes tbody tr"),
    "VIPs": ("#/vips", ".card"),
    "Network": ("#/network", "[data-kind=VipNetwork]"),
    "Services": ("#/services", "tr[data-kind=Service]"),
    "… one Service": ("#/services?object=Service/default/app-0", "aside .chain li"),
    "Workloads": ("#/workloads", "tbody .pill"),
    "… one Deployment": ("#/workloads?workload=Deployment/default/app-0", "aside tr.selected"),
    "Volumes": ("#/volumes", "tr[data-kind=PersistentVolumeClaim]"),
    "Policies": ("#/policy", "a.cell"),
    "Doctor": ("#/doctor", ".areas .tile"),
    "Query": ("#/query", "input[name=query]"),
    "Search": ("#/search?text=app-1", "tbody a"),
}
# Resolves to the page's clock, in seconds, when a view shows a selector, and when nothing in it is pending.
DRAWN = """async (selector) => {
  const frame = () => new Promise(requestAnimationFrame);
  const deadline = performance.now() + 60000;
  const isMissing = (late) => !document.querySelector(selector) || document.querySelector(late);
  const drawnWithout = async (late) => {
    while (isMissing(late)) {
      if (performance.now() > deadline) throw new Error(`no ${selector} in: ${document.body.innerText.slice(0, 2000)}`);
      await frame();
    }
    await frame();
    return performance.now() / 1000;
  };
  return Promise.all([drawnWithout(".loading"), drawnWithout(".loading, .pending")]);
}"""


async def deploy(cluster: Simulation) -> None:
    async def create(number: int) -> None:
        name = f"app-{number}"
        spec = {"selector": {"app.kubernetes.io/name": name}, "ports": [{"port": 80, "targetPort": "http"}]}
        await cluster.admin.send("POST", f"{CORE}/services", {"metadata": {"name": name}, "spec": spec})
        await cluster.admin.send("POST", f"{APPS}/deployments", workload(name, replicas=1))
        if number % 10 == 0:
            size = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
            await cluster.admin.send(
                "POST", f"{CORE}/persistentvolumeclaims", {"metadata": {"name": name}, "spec": size}
            )

    async def are_running() -> bool:
        return cluster.running.total() == APPLICATIONS

    async def are_available() -> bool:
        deployments = (await cluster.admin.get(f"{APPS}/deployments"))["items"]
        return all(one["status"].get("availableReplicas") for one in deployments)

    await cluster.configure()
    await asyncio.gather(*map(create, range(APPLICATIONS)))
    await until(cluster.server, "all pods run", are_running)
    await until(cluster.server, "all Deployments are available", are_available)


@contextmanager
def web_ui(binary: Path, kubeconfig: Path) -> Iterator[tuple[str, Path]]:
    """The printed address, and the process's directory in /proc."""
    command = [str(binary), "ui", "--no-open", f"--kubeconfig={kubeconfig}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield next(iter(process.stdout or [])).strip(), Path(f"/proc/{process.pid}")
        finally:
            process.terminate()


def drawn_at(tab: Tab, fragment: str, selector: str) -> list[float]:
    view = fragment.removeprefix("#/").partition("?")[0]
    return list(tab.evaluate(f"({DRAWN})({json.dumps(f'main[data-view={view}] {selector}')})"))


def visit(tab: Tab, fragment: str, selector: str) -> list[float]:
    """The seconds until the view has appeared, and until it is complete."""
    began = tab.evaluate(f"location.hash = {json.dumps(fragment)}, performance.now() / 1000")
    return [moment - began for moment in drawn_at(tab, fragment, selector)]


def run(tab: Tab, binary: Path, kubeconfig: Path) -> tuple[list[list[float]], float]:
    """The seconds of each view for each column, and the peak MiB."""
    overview, *others = VIEWS.values()
    with web_ui(binary, kubeconfig) as (url, process):
        tab.call("Page.navigate", url=url)
        first = [drawn_at(tab, *overview), *(visit(tab, *view) for view in others)]
        # The Doctor view stays open for some more diagnoses, each of which replaces the previous one in memory.
        visit(tab, *VIEWS["Doctor"])
        time.sleep(STAY)
        both = [times + visit(tab, *view) for times, view in zip(first, VIEWS.values(), strict=True)]
        tab.call("Page.navigate", url="about:blank")
        return both, mebibytes(process / "status", "VmHWM")


def browse(binary: Path, server: Server) -> Table:
    with empty_tab(server.directory / "chromium") as tab:
        runs, peaks = zip(*(run(tab, binary, server.kubeconfig) for _ in range(ROUNDS)), strict=True)
    rows = [
        Row(title, "s", [median(column) for column in zip(*times, strict=True)])
        for title, *times in zip(VIEWS, *runs, strict=True)
    ]
    columns = ["first visit", "… complete", "second visit", "… complete"]
    return Table(columns, [*rows, Row("peak memory of `litek8s ui`", "MiB", [max(peaks)])])


async def measure(binary: Path) -> Table:
    with ExitStack() as cleanup:
        server = Server(binary, scratch_directory(cleanup), cleanup, grace_period=300)
        cluster = Simulation(server, NODES)
        async with cluster.nodes_running(cleanup):
            await deploy(cluster)
            return await asyncio.to_thread(browse, binary, server)


if __name__ == "__main__":
    options = parse_options(argparse.ArgumentParser(description=__doc__))
    write_result("web-ui", options, lambda binary: asyncio.run(measure(binary)))
