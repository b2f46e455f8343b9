"""Changes roles as docs/install/by-hand.md says, on machines in namespaces: role_changes.py BINARY

One machine goes through every role while its pod keeps running with a volume.
"""

import json
import os
import sys
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness.fleet import Fleet
from harness.hosts import leave_network
from harness.manual import Manual
from harness.programs import ROOT, prepare_process, run
from harness.waiting import eventually, expect

ADDRESSES = {"first": "192.0.2.11", "second": "192.0.2.12", "changing": "192.0.2.13"}
# The node's name is not the machine's, and only its configuration file says so.
NODE = "kitchen"
JOIN = f"--server https://{ADDRESSES['first']}:6443"
POD = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: notes}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: notes}
spec:
  nodeSelector: {room: kitchen}
  volumes: [{name: notes, persistentVolumeClaim: {claimName: notes}}]
  containers:
  - name: notes
    image: busybox:stable
    command: [sh, -c, "echo started >>/notes/starts; exec sleep 100000"]
    volumeMounts: [{name: notes, mountPath: /notes}]
"""


class RoleChanges:
    def __init__(self, fleet: Fleet) -> None:
        self.fleet = fleet
        self.first, self.second, self.machine = fleet.add(ADDRESSES)
        heading = "Change a machine's role"
        page = Manual(ROOT / "docs/install/by-hand.md", start=heading, stop="With one line")
        self.to_server = page.next(heading, SERVER=self.first.address).strip()
        self.removal = page.next(heading, NAME=NODE)
        self.to_agent = page.next(heading, SERVER=self.first.address).strip()
        self.to_witness = page.next(heading, SERVER=self.first.address).strip()
        page.next(heading)
        expect(not page.unused(), f"the page has commands that are not tested: {page.unused()}")

    def steps(self) -> list[Callable[[], None]]:
        return [
            self.install_two_servers_and_an_agent,
            self.the_agent_becomes_a_server,
            self.a_member_keeps_its_role,
            self.the_server_becomes_a_witness,
            self.the_witness_becomes_a_server,
            self.the_server_becomes_an_agent_despite_an_interruption,
            self.the_agent_becomes_a_witness_and_an_agent_again,
        ]

    def change(self, command: str) -> None:
        print(f"# {command}\n{self.machine.run(command)}", flush=True)

    def refusal(self, command: str) -> str:
        return self.machine.run(f"if {command} 2>&1; then exit 1; fi")

    def leave(self) -> None:
        eventually("the removal", lambda: self.first.run(self.removal))

    def expect_role(self, role: str) -> None:
        def check() -> None:
            members = json.loads(self.first.run("litek8s server list -o json"))["servers"]
            roles = [row["role"].replace("leader", "voter") for row in members if row["name"] == NODE and row["live"]]
            expect(roles == {"server": ["voter"], "witness": ["witness"], "agent": []}[role], members)
            expect(len(members) == 2 + len(roles), members)
            labels = self.fleet.kubectl_get("node", NODE)["metadata"]["labels"]
            expect(("node-role.kubernetes.io/control-plane" in labels) == (role == "server"), labels)
            starts = self.fleet.kubectl("exec", "notes", "--", "cat", "/notes/starts")
            expect(starts == "started\n", f"the container was restarted, or has lost its volume: {starts!r}")

        eventually(f"{NODE} to be a working {role}", check)
        self.fleet.kubectl("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=3m")
        expect(len(self.fleet.kubectl_get("nodes")["items"]) == 3, "the machine has joined as another node")
        units = self.machine.run("cd /etc/systemd/system; ls litek8s-server.service litek8s-[aw]*.service || true")
        expected = {"agent", "witness"} if role == "witness" else {role}
        expect(set(units.split()) == {f"litek8s-{name}.service" for name in expected}, units)

    def install_two_servers_and_an_agent(self) -> None:
        program = self.fleet.directory / "program"
        run("strip", "-o", program, self.fleet.binary)
        for machine in self.fleet.machines.values():
            run("install", program, machine.file("/root/litek8s"))
        self.first.run("./litek8s install server --cluster-init --node-name first")
        for machine in (self.second, self.machine):
            for name in ("agent-token", "server-token"):
                machine.run(f"umask 077; cat >{name}", stdin=self.first.run(f"cat /var/lib/litek8s/{name}"))
        self.second.run(f"./litek8s install server {JOIN} --node-name second --token-file server-token")
        settings = f"node-name: {NODE}\nnode-label: [room=kitchen]\nmax-pods: 7\n"
        self.machine.run("umask 077; mkdir /etc/litek8s; cat >/etc/litek8s/agent.yaml", stdin=settings)
        self.machine.run(f"./litek8s install agent {JOIN} --token-file agent-token")
        self.fleet.kubeconfig.parent.mkdir()
        kubeconfig = self.first.run("cat /etc/litek8s/kubeconfig.yaml")
        self.fleet.kubeconfig.write_text(kubeconfig.replace("127.0.0.1", self.first.address))
        self.fleet.kubectl("apply", "--filename=-", stdin=POD)
        self.expect_role("agent")

    def the_agent_becomes_a_server(self) -> None:
        self.change(self.to_server)
        self.expect_role("server")

    def a_member_keeps_its_role(self) -> None:
        process = "systemctl show --value -p MainPID litek8s-server"
        before = self.machine.run(process)
        output = self.refusal(self.to_agent.replace(" --change-role", ""))
        expect("again with --change-role" in output, output)
        for command in (self.to_agent, self.to_witness):
            output = self.refusal(command)
            expect(f"litek8s server remove {NODE}" in output and "nothing was changed" in output, output)
            expect("warning: membership" in self.machine.run(f"{command} --dry-run"), "the dry run gives no warning")
        expect(self.machine.run(process) == before, "the server was restarted")
        self.expect_role("server")

    def the_server_becomes_a_witness(self) -> None:
        self.leave()
        self.change(self.to_witness)
        self.expect_role("witness")
        self.machine.run("ls /var/lib/litek8s/replaced/*/pki/ca.key")
        eventually("the tokens to be erased", lambda: self.machine.run('test -z "$(ls /etc/litek8s | grep token)"'))
        self.change("litek8s install")
        self.expect_role("witness")

    def the_witness_becomes_a_server(self) -> None:
        expect("is still a member" in self.refusal(self.to_server), "a witness left without being removed")
        self.leave()
        self.change(self.to_server)
        self.expect_role("server")

    def the_server_becomes_an_agent_despite_an_interruption(self) -> None:
        self.leave()
        # The data cannot be moved, so the installer ends when it has stopped the server.
        self.machine.run("mount -o bind,ro /var/lib/litek8s/replaced /var/lib/litek8s/replaced")
        expect("server reset" in self.refusal(self.to_agent), "the installer failed at another step")
        self.machine.run("umount /var/lib/litek8s/replaced")
        for _ in range(2):
            self.change(self.to_agent)
        self.expect_role("agent")

    def the_agent_becomes_a_witness_and_an_agent_again(self) -> None:
        self.change(self.to_witness)
        self.expect_role("witness")
        eventually("the token to be erased", lambda: self.machine.run("test ! -e /etc/litek8s/witness-token"))
        expect("is still a member" in self.refusal(self.to_agent), "a witness left without being removed")
        self.leave()
        self.change(self.to_agent)
        self.expect_role("agent")
        pods = self.fleet.kubectl_get("node", NODE)["status"]["capacity"]["pods"]
        expect(pods == "7", f"the node has lost its setting max-pods, and takes {pods} pods")


def main() -> None:
    if len(sys.argv) != 2 or os.geteuid() != 0:
        sys.exit("usage, as root: role_changes.py BINARY")
    prepare_process()
    leave_network()
    with ExitStack() as cleanup:
        fleet = Fleet(Path(sys.argv[1]).absolute(), cleanup)
        try:
            for step in RoleChanges(fleet).steps():
                print(f"changes of role: {step.__name__.replace('_', ' ')}", flush=True)
                step()
        except (AssertionError, ChildProcessError) as error:
            sys.exit(f"{fleet.journals()}\nchanges of role failed: {error}")
    print("changes of role: every step passed")


if __name__ == "__main__":
    main()
