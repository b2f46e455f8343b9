"""Standby copies between two nodes of a LAN. pgbench runs as fast as it can on a database of 1 GB: without a
standby, with one, and again without. The standby's node has one core, and the rest of the cluster shares the other.
Both nodes use the same disk. The data that a death would lose is the standby's age, sampled twice a second during its
run. The other rows come from new clusters. In one, the database's node is drained twice and loses its power once. In
the others, nothing writes to the volumes. The backups go to a folder of the volume's node, and each figure is the
fastest of four runs of the whole command.

Each run of pgbench begins with a checkpoint and a sync. Its first 10 s do not count, so that it has only rounds of
full size. The runs without a standby count by their mean, and the node's metrics are read just as often during them.

A drain's downtime lasts from the end of the old PostgreSQL to the first command of the new container. At the death, the
loss is the time from the newest transaction that survived to the power cut. The pause is the mean of those that the
node reports. Processor time, disk reads and memory (`RssAnon`) are those of both agents together. They include the
agents' other work. The idle runs begin when the node has measured the new volume's size, which takes one walk through
its files, also without a standby.
"""

import argparse
import operator
import os
import re
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from statistics import mean, quantiles
from tempfile import TemporaryDirectory

from harness.client import Client, Json, condition
from harness.cluster import DevCluster
from harness.objects import manifest
from harness.processes import mebibytes, processes
from harness.programs import TOOLS, run
from harness.report import Row, Table, parse_options, write_result
from harness.waiting import eventually, wait_for
from pod_api import TIMEOUT, PodApi
from pod_node import running
from volume_backups import Backups, add_files, restic_note
from volume_objects import create_claims, pod_spec

POSTGRES_IMAGE = TOOLS / "images/postgres.tar"
STANDBY = "litek8s.dev/standby"
# pgbench's tables and indexes have this size for each unit of its scale.
MEGABYTES_PER_SCALE = 15
SAMPLE_INTERVAL = 0.5
# The seconds between two rounds of a standby.
ROUND_INTERVAL = 10
PAUSE = "litek8s_standby_pause_seconds_total"
FEW_FILES = 200
# Seconds. The node waits 2 ms for each file before it measures a volume again.
MAX_WALK_INTERVAL = 900
CHANGES = 3
# It notes the machine's uptime before PostgreSQL starts, and after it has ended.
DATABASE = """note() { cut -d' ' -f1 /proc/uptime >>/var/lib/postgresql/times; }
note; rm -f $PGDATA/postmaster.pid; start-postgres & trap "kill -INT $!" INT; wait; wait; note"""


def metric(client: Client, node: str, name: str, claim: str) -> float:
    text = client.connect().send("GET", f"/api/v1/nodes/{node}/proxy/metrics")
    if found := re.search(rf'^{name}{{.*persistentvolumeclaim="{claim}".*}} (\S+)$', text, re.MULTILINE):
        return float(found[1])
    raise LookupError(f"{node} has no {name} for {claim}")


def await_standbys(cluster: DevCluster, claims: list[str]) -> None:
    names = (f"pvc/{claim}" for claim in claims)
    cluster.kubectl("wait", *names, "--for=condition=litek8s.dev/Standby", f"--timeout={TIMEOUT}s")


@dataclass(frozen=True)
class Run:
    """What one run of pgbench has shown."""

    transactions_per_second: float
    # Of the standby, if there was one.
    ages: list[float]
    paused_share: float


class Database:
    """A fenced PostgreSQL, which begins on node-1."""

    def __init__(self, cluster: DevCluster, megabytes: int) -> None:
        self._cluster, self._client = cluster, Client(cluster.kubeconfig, TIMEOUT)
        container = {
            "name": "postgres",
            "image": "localhost/postgres:debian",
            "command": ["sh", "-c", DATABASE],
            "volumeMounts": [{"name": "data", "mountPath": "/var/lib/postgresql"}],
        }
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Gi"}}}
        metadata = {"labels": {"app": "db"}, "annotations": {"litek8s.dev/fence": "true"}}
        spec = {
            "selector": {"matchLabels": {"app": "db"}},
            "template": {"metadata": metadata, "spec": {"containers": [container]}},
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}],
        }
        cluster.kubectl("cordon", "node-2")
        cluster.create(manifest("apps/v1/StatefulSet", "db", spec))
        self.await_answer("node-1")
        cluster.kubectl("uncordon", "node-2")
        self.shell(f"pgbench --initialize --init-steps=dtGvp --scale={max(1, megabytes // MEGABYTES_PER_SCALE)}")

    def shell(self, script: str) -> str:
        return self._cluster.kubectl("exec", "db-0", "--", "sh", "-ec", script)

    def pod(self) -> Json:
        return self._cluster.kubectl_get("pod", "db-0")

    def await_answer(self, node: str) -> None:
        def answer() -> None:
            path = "/api/v1/namespaces/default/pods/db-0"
            if f'"nodeName":"{node}"' not in self._client.connect().send("GET", path):
                raise LookupError("the pod is on another node")
            self.shell("psql -c 'select 1'")

        eventually(f"the database on {node}", answer, TIMEOUT)

    def protect(self) -> None:
        self._cluster.kubectl("annotate", "pvc/data-db-0", f"{STANDBY}=true", f"{STANDBY}-max-loss=10m")
        self.await_standby("node-2")

    def unprotect(self) -> None:
        self._cluster.kubectl("annotate", "--overwrite", "pvc/data-db-0", f"{STANDBY}=false")
        path = "/api/v1/nodes/node-2/proxy/metrics"
        wait_for("the standby's end", lambda: "data-db-0" not in self._client.connect().send("GET", path))

    def await_standby(self, node: str) -> None:
        """Until it has caught up with what was written before the call."""
        began = time.monotonic()
        while eventually("the standby", lambda: self.age(node), TIMEOUT) > time.monotonic() - began:
            if time.monotonic() - began > TIMEOUT:
                raise TimeoutError(f"the standby on {node} does not catch up")
            time.sleep(SAMPLE_INTERVAL)

    def age(self, node: str) -> float:
        return metric(self._client, node, "litek8s_standby_age_seconds", "data-db-0")

    def paused(self) -> float:
        """Seconds so far."""
        with suppress(LookupError):
            return metric(self._client, "node-1", PAUSE, "data-db-0")
        return 0

    def run_pgbench(self, seconds: int) -> Run:
        """Each run begins at a checkpoint, so that it writes as many whole pages to the log as any other."""
        pgbench = "pgbench --no-vacuum --client=4 --time="
        self.shell("psql -c checkpoint")
        os.sync()
        self.shell(f"{pgbench}{ROUND_INTERVAL}")
        with ThreadPoolExecutor(1) as pool:
            paused, load, ages = self.paused(), pool.submit(self.shell, f"{pgbench}{seconds}"), []
            while not load.done():
                with suppress(LookupError):
                    ages.append(self.age("node-2"))
                time.sleep(SAMPLE_INTERVAL)
        rate = float(re.findall(r"^tps = (\S+)", load.result(), re.MULTILINE)[0])
        return Run(rate, ages, (self.paused() - paused) / seconds)

    def start_load(self) -> None:
        self.shell("pgbench --no-vacuum --client=4 --time=3600 >/dev/null 2>&1 &")

    def drain(self, node: str, standby: str) -> float:
        self.start_load()
        self.await_standby(standby)
        self._cluster.kubectl("drain", node, f"--timeout={TIMEOUT}s")
        self.await_answer(standby)
        self._cluster.kubectl("uncordon", node)
        *_, stopped, started = map(float, self.shell("cat /var/lib/postgresql/times").split())
        return started - stopped

    def die(self, node: str, standby: str) -> tuple[float, float]:
        """The seconds until it answers again, and those of transactions that are lost."""
        self.start_load()
        self.await_standby(standby)
        wait_for("the fence", lambda: condition(self.pod(), "litek8s.dev/Fenced").get("status") == "True")
        died = time.time()
        self._cluster.set_power(node, False)
        self.await_answer(standby)
        answered = time.time()
        newest = self.shell("psql -Atc 'select extract(epoch from max(mtime)) from pgbench_history'")
        return answered - died, died - float(newest)


def pin(cluster: DevCluster, cores: dict[str, set[int]]) -> None:
    """Confines all threads of some members, and of their pods, to cores."""
    for member, allowed in cores.items():
        network, cgroup = cluster.network(member).stat().st_ino, f"litek8s-{cluster.name}-{member}"

        def is_member(process: Path, network: int = network, cgroup: str = cgroup) -> bool:
            return (process / "ns/net").stat().st_ino == network or cgroup in (process / "cgroup").read_text()

        for thread in (thread for process in processes(is_member) for thread in process.glob("task/*")):
            with suppress(ProcessLookupError):
                os.sched_setaffinity(int(thread.name), allowed)


def transaction_rows(binary: Path, megabytes: int, seconds: int) -> Iterator[Row]:
    cores = os.sched_getaffinity(0)
    first, other = {min(cores)}, {max(cores)}
    with ExitStack() as cleanup:
        cluster = DevCluster(binary, cleanup).up("nodes: 2", image=POSTGRES_IMAGE)
        database = Database(cluster, megabytes)
        pin(cluster, {"server": first, "node-1": first, "node-2": other})
        before = database.run_pgbench(seconds).transactions_per_second
        database.protect()
        protected = database.run_pgbench(seconds)
        database.unprotect()
        after = database.run_pgbench(seconds).transactions_per_second
    ages, with_standby, without = protected.ages, protected.transactions_per_second, mean([before, after])
    yield Row("the data that a death would lose: 95th percentile, beside the worst", "s", [p95(ages), max(ages)])
    yield Row("transactions with a standby, beside none", "/s", [with_standby, without])
    yield Row("… their ratio", "×", [with_standby / without])
    yield Row("… the run before the standby, beside the one after it", "/s", [before, after])
    yield Row("… the share of the time for which the database was paused", "%", [100 * protected.paused_share])


def switch_rows(binary: Path, megabytes: int) -> Iterator[Row]:
    with ExitStack() as cleanup:
        database = Database(DevCluster(binary, cleanup).up("nodes: 2", image=POSTGRES_IMAGE), megabytes)
        database.protect()
        there, back = database.drain("node-1", "node-2"), database.drain("node-2", "node-1")
        outage, lost = database.die("node-1", "node-2")
    yield Row("the data that was lost at one real death", "s", [lost])
    yield Row("automatic failover, until the database answers", "s", [outage])
    yield Row("a drain, without the database's stop and start, beside the way back", "s", [there, back])


def p95(samples: list[float]) -> float:
    return quantiles(samples, n=20, method="inclusive")[-1]


def usage(agents: list[Path]) -> tuple[float, int]:
    """Seconds of processor time, and bytes that were read from disks."""
    # This is the clock that clock_getcpuclockid(3) returns. The ticks of /proc are too coarse for an idle process.
    cpu = sum(time.clock_gettime(~int(agent.name) << 3 | 2) for agent in agents)
    read = sum(int(re.findall(r"^read_bytes: (\d+)", (one / "io").read_text(), re.MULTILINE)[0]) for one in agents)
    return cpu, read


def idle_usage(agents: list[Path], seconds: int) -> tuple[float, float]:
    """Percent of a core, and KiB that were read."""
    cpu, read = usage(agents)
    time.sleep(seconds)
    cpu_after, read_after = usage(agents)
    return 100 * (cpu_after - cpu) / seconds, (read_after - read) / 1024


def start_pods(cluster: DevCluster, claims: list[str]) -> None:
    """One for each claim, on node-1. They could run on node-2 too, which a standby needs."""
    api = PodApi(cluster.kubeconfig)
    create_claims(api, claims, "local-path", "100Mi")
    cluster.kubectl("cordon", "node-2")
    api.start_specs({claim: pod_spec([claim]) for claim in claims})
    cluster.kubectl("uncordon", "node-2")


def add_standbys(cluster: DevCluster, claims: list[str]) -> None:
    cluster.kubectl("annotate", *(f"pvc/{claim}" for claim in claims), f"{STANDBY}=true")
    await_standbys(cluster, claims)


def await_size(client: Client, claim: str, directory: Path) -> None:
    size = int(run("du", "--summarize", "--block-size=1", directory).split()[0])

    def is_measured() -> bool:
        with suppress(LookupError):
            return metric(client, "node-1", "kubelet_volume_stats_used_bytes", claim) >= size
        return False

    wait_for("the volume's size", is_measured, MAX_WALK_INTERVAL, SAMPLE_INTERVAL)


def idle_rows(binary: Path, files: int, standbys: int, seconds: int) -> Iterator[Row]:
    with ExitStack() as cleanup:
        cluster = DevCluster(binary, cleanup).up("nodes: 2")
        client, agents = Client(cluster.kubeconfig, TIMEOUT), cluster.daemons("agent")
        small = [f"small-{number}" for number in range(standbys)]
        start_pods(cluster, small)
        before = sum(mebibytes(agent / "status", "RssAnon") for agent in agents)
        add_standbys(cluster, small)
        after = sum(mebibytes(agent / "status", "RssAnon") for agent in agents)
        cluster.kubectl("delete", "pods,pvc", "--all")

        directories = {}
        start_pods(cluster, ["many", "few"])
        for claim, count in (("many", files), ("few", FEW_FILES)):
            volume = cluster.kubectl_get(f"pvc/{claim}")["spec"]["volumeName"]
            directories[claim] = Path(cluster.kubectl_get(f"pv/{volume}")["spec"]["local"]["path"])
            add_files(directories[claim], count)
        await_size(client, "many", directories["many"])
        without = idle_usage(agents, seconds)
        add_standbys(cluster, list(directories))

        def pauses() -> list[float]:
            return [metric(client, "node-1", PAUSE, claim) for claim in directories]

        def await_pauses_after(earlier: list[float]) -> list[float]:
            wait_for("a round", lambda: all(map(operator.gt, pauses(), earlier)), TIMEOUT, SAMPLE_INTERVAL)
            return pauses()

        first = pauses()
        idle = idle_usage(agents, seconds)
        last = second = pauses()
        for change in range(CHANGES):
            for claim in directories:
                cluster.kubectl("exec", claim, "--", "sh", "-c", f"echo {change} >/{claim}/changed")
            last = await_pauses_after(last)
    many, few = (1000 * (end - start) / CHANGES for start, end in zip(second, last, strict=True))
    yield Row(f"an idle volume of {files:,} files: pauses in {seconds} s", "ms", [1000 * (second[0] - first[0])])
    yield Row("… disk reads, beside no standby", "KiB", [idle[1], without[1]])
    yield Row("… share of a core, beside no standby", "%", [idle[0], without[0]])
    yield Row(f"the pause for one changed file among {files:,}, beside one among {FEW_FILES}", "ms", [many, few])
    yield Row(f"the agents' additional memory for {standbys} standbys", "MiB", [after - before])


def backup_rows(binary: Path, megabytes: int, files: int) -> Iterator[Row]:
    with TemporaryDirectory(dir="/var/tmp") as folder, running(binary) as node:
        backups, api = Backups(node, Path(folder)), PodApi(node.kubeconfig)
        create_claims(api, ["unchanged"], "local-path", f"{megabytes}M")
        api.start_specs({"unchanged": pod_spec(["unchanged"])})
        fill = f"head -c {megabytes}000000 /dev/urandom >/unchanged/file; sync -f /unchanged"
        node.kubectl("exec", "unchanged", "--", "sh", "-ec", fill)

        def fastest() -> list[float]:
            """They take turns. The first backup of each reads all that is new."""
            turns = [(backups.ours("unchanged").seconds, backups.plain("unchanged").seconds) for _ in range(4)]
            return [min(side) for side in zip(*turns, strict=True)]

        one_file = fastest()
        backups.add_files("unchanged", files)
        many_files = fastest()
    yield Row(f"a backup of an unchanged claim of {megabytes:,} MB, beside plain restic", "s", one_file)
    yield Row(f"… with {files:,} further files", "s", many_files)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=1000, help="the size of the database, and of the backup")
    parser.add_argument("--seconds", type=int, default=40, help="of pgbench, in whole rounds; idle runs take half")
    parser.add_argument("--files", type=int, default=200_000, help="the files of the volume that has many")
    parser.add_argument("--standbys", type=int, default=20, help="how many the memory is measured for")
    parser.add_argument("--only", choices=("transactions", "switches", "idle", "backups"), help="measure one part")
    options = parse_options(parser)

    def measure(binary: Path) -> Table:
        parts = {
            "transactions": transaction_rows(binary, options.megabytes, options.seconds),
            "switches": switch_rows(binary, options.megabytes),
            "idle": idle_rows(binary, options.files, options.standbys, options.seconds // 2),
            "backups": backup_rows(binary, options.megabytes, options.files // 4),
        }
        rows = [row for name, part in parts.items() if options.only in (None, name) for row in part]
        return Table(["litek8s", "beside"], rows, [restic_note()])

    write_result("standbys", options, measure)


if __name__ == "__main__":
    main()
