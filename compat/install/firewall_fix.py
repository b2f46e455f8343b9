"""Runs doctor's fix for a host firewall as it is printed, on a machine in namespaces: firewall_fix.py BINARY"""

import json
import os
import sys
from contextlib import ExitStack
from pathlib import Path

from harness.fleet import Fleet
from harness.hosts import leave_network
from harness.machine import Machine
from harness.programs import prepare_process, run
from harness.waiting import eventually, expect

ADDRESSES = {"server": "192.0.2.11", "agent": "192.0.2.12"}
# The machines reach each other, and pods reach nothing.
FIREWALL = """table inet filter {
    chain input {
        type filter hook input priority 0; ct state established,related accept; iifname { lo, eth0 } accept; reject
    }
    chain forward { type filter hook forward priority 0; policy drop; }
}"""


def fixes(server: Machine) -> dict[str, str]:
    """The fix of each node from which a pod cannot reach the API."""
    report = json.loads(server.run("litek8s doctor -o json || true"))
    findings = [one for cause in report["findings"] for one in (cause, *cause.get("effects", []))]
    return {one["object"]: one["cure"] for one in findings if one["reason"] == "ClusterIPFails"}


def await_probes(server: Machine) -> None:
    def check() -> None:
        report = server.run("litek8s doctor || true")
        expect("2 of 2 probes" in report and "ClusterIPFails" not in report, report)

    eventually("both nodes to pass doctor's probes", check, interval=1)


def install(fleet: Fleet) -> list[Machine]:
    server, agent = fleet.add(ADDRESSES)
    program = fleet.directory / "program"
    run("strip", "-o", program, fleet.binary)
    for machine in (server, agent):
        run("install", program, machine.file("/root/litek8s"))
    server.run("./litek8s install server --cluster-init --node-name server --manage-firewall=false")
    agent.run("umask 077; cat >token", stdin=server.run("cat /var/lib/litek8s/agent-token"))
    join = f"--server https://{server.address}:6443 --token-file token"
    agent.run(f"./litek8s install agent {join} --node-name agent --manage-firewall=false")
    return [server, agent]


def follow_the_fix(server: Machine, machine: Machine) -> None:
    machine.run("nft -f -", stdin=FIREWALL)

    def commands() -> list[str]:
        found = fixes(server)
        expect(f"Node {machine.name}" in found, f"doctor does not report {machine.name}: {found}")
        return found[f"Node {machine.name}"].split("`")[1::2]

    on_agent, on_server = eventually("the finding", commands, interval=1)
    command = on_agent.replace("litek8s install agent", on_server) if machine is server else on_agent
    print(f"{machine.name}# {command}\n{machine.run(command)}", flush=True)
    await_probes(server)


def main() -> None:
    if len(sys.argv) != 2 or os.geteuid() != 0:
        sys.exit("usage, as root: firewall_fix.py BINARY")
    prepare_process()
    leave_network()
    with ExitStack() as cleanup:
        fleet = Fleet(Path(sys.argv[1]).absolute(), cleanup)
        try:
            server, agent = install(fleet)
            await_probes(server)
            for machine in (agent, server):
                follow_the_fix(server, machine)
        except (AssertionError, ChildProcessError) as error:
            sys.exit(f"{fleet.journals()}\nthe fix for a firewall failed: {error}")
    print("the fix for a firewall works on an agent and on a server")


if __name__ == "__main__":
    main()
