"""How long `litek8s cluster apply` takes to add agents to a server until they are ready, as the median of three runs.
The release is already uploaded. The machines are namespaces with systemd and sshd, so the first row limits each agent's
CPU as if it had its own.

The agents are behind a home router. Each round installs a server, lists the agents in the cluster file, and runs
`--dry-run`, which uploads the release. The clock then runs for `--yes`, which checks all machines again. On a host with
fewer cores than machines, the second row mostly shows how long the host needs to unpack the release ten times.
"""

import argparse
import json
import os
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from harness.cluster import scratch_directory
from harness.fleet import HOME, INTERNET, Fleet
from harness.machine import Machine
from harness.release import write_release
from harness.report import Row, Table, parse_options, write_result
from harness.waiting import expect

ROUNDS, FEW, MANY = int(os.environ.get("ROUNDS", 3)), 2, 10
# Of one core. A quarter of the host is left for the laptop and the server.
SHARE = min(1, 0.75 * len(os.sched_getaffinity(0)) / MANY)
PERIOD_MICROSECONDS = 100_000


def limit_processor(machine: Machine) -> None:
    quota = round(SHARE * PERIOD_MICROSECONDS)
    settings = {"cpu.max": f"{quota} {PERIOD_MICROSECONDS}", "cpu.cfs_quota_us": str(quota)}
    files = [cgroup / name for cgroup in machine.cgroups for name in settings if (cgroup / name).exists()]
    expect(files, "the machine's cgroups have no cpu controller")
    files[0].write_text(settings[files[0].name])


def measure(binary: Path, release: Path, count: int, is_limited: bool) -> float:
    with ExitStack() as cleanup:
        fleet = Fleet(binary, cleanup)

        def apply(flag: str) -> None:
            machines = [
                {"name": name, "ssh": f"root@{machine.address}", "role": name.partition("-")[0]}
                for name, machine in fleet.machines.items()
            ]
            file = {"name": "bench", "release": str(release), "machines": machines}
            (fleet.directory / "litek8s-cluster.yaml").write_text(json.dumps(file))
            fleet.litek8s("cluster", "apply", flag)

        fleet.add({"server": f"{INTERNET}.10"})
        apply("--yes")
        agents = fleet.add({f"agent-{number}": f"{HOME}.{10 + number}" for number in range(count)})
        apply("--dry-run")
        for agent in agents:
            expect(any(agent.file("/var/cache/litek8s").rglob("*.tar.gz")), "the dry run has not uploaded the release")
            if is_limited:
                limit_processor(agent)
        began = time.monotonic()
        apply("--yes")
        seconds = time.monotonic() - began
        fleet.kubectl("wait", "--for=condition=Ready", "--timeout=0", *(f"node/{agent.name}" for agent in agents))
        return seconds


def compare(binary: Path) -> Table:
    rows = []
    with ExitStack() as cleanup:
        release = scratch_directory(cleanup) / "dist"
        write_release(binary, release)
        for what, is_limited in ((f"each machine has {SHARE:.2f} cores", True), ("they share all cores", False)):
            many, few = (median(measure(binary, release, n, is_limited) for _ in range(ROUNDS)) for n in (MANY, FEW))
            rows.append(Row(what, "s", [many, few]))
    return Table([f"{MANY} agents", f"{FEW} agents"], rows)


if __name__ == "__main__":
    write_result("install-agents", parse_options(argparse.ArgumentParser(description=__doc__)), compare)
