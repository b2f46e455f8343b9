"""Writes docs/reference/results.md from the benchmarks' data, and checks the README's figures against that data.

With --check it writes nothing, and fails if the page is stale. It never measures.

A benchmark's method is the first paragraph of its head comment. Each part writes `bench/results/PART.json`, with the
fields of `Result` below. `compat/harness/report.py` and `bench/src/report.rs` are the two writers.
"""

import argparse
import ast
import json
import re
import shlex
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path

BENCH = Path(__file__).absolute().parent
PAGE, README = BENCH.parent / "docs/reference/results.md", BENCH.parent / "README.md"

# The title of each benchmark, its source below bench/, and the parts that it writes.
CHAPTERS = {
    "Failures": [
        ("Outages", "outages/outages.py", "outages"),
        ("Open connections and the relay over TLS", "outages/resets.py", "resets"),
        ("Silences", "outages/bad_days.py", "bad-days"),
        ("Slow connections and planned moves", "outages/disturbances.py", "disturbances"),
        ("Fencing", "outages/fencing.py", "fencing"),
        ("Failover of a VIP", "src/scenario/failover.rs", "failover"),
        ("Failover of the API's VIP", "src/scenario/api_vip.rs", "api-vip"),
        ("Three servers", "src/scenario/ha.rs", "ha"),
        ("Three sites", "src/scenario/sites.rs", "sites quiet-sites"),
        ("BGP", "src/scenario/bgp.rs", "bgp gobgp"),
    ],
    "Nodes": [
        ("An idle cluster", "endurance/rest.py", "rest"),
        ("Pods", "pods/run.py", "pods"),
        ("The first pod", "pods/first_pod.py", "first-pod"),
        ("Pulls", "pods/image_pulls.py", "pulls"),
        ("Images from other nodes", "pods/shared_images.py", "shared-images"),
        ("Daily use", "daily-use/daily_use.py", "daily-use"),
        ("Metrics", "pods/scrape.py", "scrape"),
    ],
    "Networking": [
        ("Throughput", "pods/trusted_lan.py", "trusted-lan"),
        ("The cost of a packet", "pods/packets.py", "packets"),
        ("The mesh", "src/scenario/mesh.rs", "mesh"),
        ("Services and DNS", "pods/services.py", "services"),
        ("Virtual IPs", "src/scenario/vip.rs", "vip"),
        ("The client's address", "src/scenario/client_address.rs", "client-address"),
        ("Policy changes", "pods/policy.py", "policy"),
        ("DNS, lookups and many policies", "pods/names.py", "names"),
        ("Large policies", "pods/policy_connections.py", "policy-connections"),
    ],
    "Storage": [
        ("Volumes", "volumes/volumes.py", "volumes"),
        ("Standby copies", "volumes/standbys.py", "standbys"),
        ("Backups", "volumes/volume_backups.py", "backups"),
        ("A second repository", "volumes/volume_copies.py", "copies"),
        ("Backups through the mesh", "volumes/mesh_backups.py", "mesh-backups"),
        ("Restores", "volumes/volume_restores.py", "restores"),
    ],
    "Commands": [
        ("Installing agents", "cluster/install_agents.py", "install-agents"),
        ("Doctor", "cluster/doctor.py", "doctor"),
        ("The web UI", "cluster/web_ui.py", "web-ui"),
        ("Notifications", "endurance/notifications.py", "notifications"),
        ("Migrate check", "migrate/migrate_check.py", "migrate-check"),
        ("A dev cluster in Docker", "cluster/dev_in_docker.py", "dev-in-docker"),
    ],
    "The API server": [
        ("Requests", "src/scenario/api.rs", "api"),
        ("Real objects", "src/scenario/real_objects.rs", "real-objects"),
        ("Add-ons", "src/scenario/add_ons.rs", "add-ons"),
        ("Ageing", "cluster/ageing.py", "ageing"),
    ],
    "Large clusters": [
        ("Many pods", "cluster/cluster.py", "cluster"),
        ("Many agents", "endurance/size.py", "size"),
        ("Many VIPs", "src/scenario/scale.rs", "scale"),
        ("One more VIP", "cluster/vip_cost.py", "vip-cost"),
        ("Many policies", "src/scenario/policy_compiler.rs", "policy-compiler"),
    ],
}

INTRODUCTION = """<!-- Written by bench/results_page.py, from bench/results and the benchmarks' head comments. -->

# Measured results

All machines of a benchmark are namespaces on one host. The peer is upstream Kubernetes, not k3s. Its etcd 3.4,
containerd 1.6 and CoreDNS 1.8 are old releases, as is restic 0.14. WireGuard runs in user space. Runs of one build on a
shared host differ by a quarter and more.

Each table names its command, the commit that it was recorded at, its build, its [host](#hardware) and the host's load
at the start. A flag or variable in the command replaces the method's default. The build `dist` is what `make dist`
ships, and `release` is optimised for size. `optimised` is one of those two, from a run that did not record which. `e2e`
is the tests' slower build with debug assertions. The source file that a section names has the details of its method.
"""


@dataclass(frozen=True)
class Row:
    what: str
    unit: str
    # One for each column, except for last ones that do not apply. A text, such as "over 60 s", includes its unit.
    values: list[float | str]


@dataclass(frozen=True)
class Machine:
    cpu: str
    cores: int
    memory_mib: int
    kernel: str
    # The average of the minute before the run.
    load: float

    def hardware(self) -> str:
        return f"{self.cores} cores of {self.cpu} | {self.memory_mib / 1024:.0f} GiB | {self.kernel}"


@dataclass(frozen=True)
class Result:
    # The flags, and the variables as NAME=value, that differed from the defaults.
    flags: list[str]
    environment: list[str]
    commit: str
    build: str
    machine: Machine
    notes: list[str]
    columns: list[str]
    rows: list[Row]

    def values(self, what: str, below: int = 0) -> list[float | str]:
        """Those of the row with this text, or of one below it."""
        return self.rows[[row.what for row in self.rows].index(what) + below].values

    def numbers(self, what: str, below: int = 0) -> list[float]:
        return [float(value) for value in self.values(what, below)]


def read(path: Path) -> Result:
    data = json.loads(path.read_text())
    return Result(**data | {"machine": Machine(**data["machine"]), "rows": [Row(**row) for row in data["rows"]]})


def method(source: Path) -> str:
    """The first paragraph of a file's head comment."""
    text = source.read_text()
    if source.suffix == ".py":
        lines = (ast.get_docstring(ast.parse(text)) or "").splitlines()
    else:
        lines = [line[4:] for line in takewhile(lambda line: line.startswith("//!"), text.splitlines())]
    return "\n".join(takewhile(bool, lines))


def cell(value: float | str, unit: str) -> str:
    if isinstance(value, str):
        return value
    number = f"{value:,.0f}" if value >= 100 else f"{round(value, 1 if value >= 10 else 2):g}"
    return number + (unit if unit in ("", "×", "/s") else f" {unit}")


def table(part: str, result: Result, host: str) -> Iterator[str]:
    arguments = shlex.join(["--part", part, *result.flags])
    command = " ".join([*result.environment, f'make bench BENCH_ARGS="{arguments}"'])
    yield f"| | {' | '.join(result.columns)} |"
    yield "| --- " * (len(result.columns) + 1) + "|"
    for row in result.rows:
        cells = [cell(value, row.unit) for value in row.values]
        yield f"| {' | '.join([row.what, *cells])} |" + " |" * (len(result.columns) - len(cells))
    origin = f"commit `{result.commit}`, build `{result.build}`, host {host}, load {result.machine.load:.1f}."
    yield from ("", f"`{command}`: {origin}", *result.notes, "")


def link(heading: str) -> str:
    anchor = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
    return f"[{heading}](#{anchor})"


def page(results: dict[str, Result]) -> str:
    contents, body, unmeasured = [], [], []
    hosts: dict[str, str] = {}
    for chapter, benchmarks in CHAPTERS.items():
        body += [f"## {chapter}", ""]
        titles = []
        for title, source, parts in benchmarks:
            unmeasured += [f"`{part}`" for part in parts.split() if part not in results]
            measured = {part: results[part] for part in parts.split() if part in results}
            if measured:
                titles.append(link(title))
                body += [f"### {title}", "", f"{method(BENCH / source)} (`bench/{source}`)", ""]
            for part, result in measured.items():
                body += table(part, result, hosts.setdefault(result.machine.hardware(), chr(ord("A") + len(hosts))))
        contents.append(f"- **{chapter}:** {', '.join(titles)}")
    if unmeasured:
        contents += ["", f"These parts have no current figures: {', '.join(unmeasured)}."]
    body += ["## Hardware", "", "| host | CPU | memory | Linux |", "| --- | --- | --- | --- |"]
    body += [f"| {name} | {hardware} |" for hardware, name in hosts.items()]
    return "\n".join([INTRODUCTION, *contents, "", *body, ""])


def readme_phrases(results: dict[str, Result]) -> Iterator[str]:
    """What the README has to say, word for word."""
    relay, _ = results["mesh"].numbers("path cut until packets arrive again")
    yield f"takes over in {relay / 1000:.1f} s"
    outages = results["outages"]
    ours, _, theirs = outages.numbers("a node dies: requests through Traefik")
    yield f"recover in {ours:.1f} s (upstream Kubernetes: {theirs:.0f} s)"
    yield f"reset after {open_wait(outages, 'the VIP')}"
    ours, theirs = results["pods"].numbers("110 pods: memory of the node")
    yield f"{ours:.0f} MiB for itself (kubelet and containerd: {theirs:.0f} MiB)"
    ours, theirs = results["trusted-lan"].numbers("pod to pod through WireGuard")
    yield f"{ours:.0f} MB/s, or {100 * ours / theirs:.0f} %"
    (one, theirs), (three, _) = (results["rest"].numbers("a home's internet traffic in a month", n) for n in (0, 1))
    yield f"{one:.1f} GB a month"
    yield f"{three:.0f} GB with three (upstream: {theirs:.1f} GB)"


def open_wait(outages: Result, address: str) -> str:
    """How long an open connection to this address typically waits after a node's death."""
    wait = outages.values(f"a node dies: requests to {address}", below=1)[0]
    return wait if isinstance(wait, str) else f"{wait:.0f} s"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="write nothing, and fail if the page is stale")
    options = parser.parse_args()
    results = {path.stem: read(path) for path in (BENCH / "results").glob("*.json")}
    known = {part for benchmarks in CHAPTERS.values() for _, _, parts in benchmarks for part in parts.split()}
    problems = [f"add the part {part} to CHAPTERS in bench/results_page.py" for part in sorted(results.keys() - known)]
    if not options.check:
        PAGE.write_text(page(results))
    elif not PAGE.exists() or PAGE.read_text() != page(results):
        problems.append("docs/reference/results.md is stale: run `python3 bench/results_page.py`")
    readme = " ".join(README.read_text().split())
    for phrase in dict.fromkeys(readme_phrases(results)):
        if f" {phrase}" not in readme:
            problems.append(f'README.md differs from the results: it should say "{phrase}"')
    sys.exit("\n".join(problems) or None)


if __name__ == "__main__":
    main()
