"""Runs the scripted installs of docs/install/by-hand.md on two virtual machines: one_line.py BINARY

This process serves a signed release of the binary, on a network without a way out. The machines have Debian's
cloud-init, which reads its data from their disks. If a step fails, their journals are in .tools/install.
"""

import functools
import json
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness.manual import Manual
from harness.programs import ROOT, prepare_process, run
from harness.traffic import in_background
from lan import ROUTER, Lan
from scenario import KUBECONFIG, expect
from two_machines import play
from virtual_machine import Host, Machine, unpack_root

SERVER, AGENT = Host("cloud", "192.168.1.2"), Host("home-a", "192.168.1.11")
PORT = 8080
RELEASE_URL = f"http://{ROUTER.address}:{PORT}/release"
SAMPLES = ROOT / "docs/samples/provisioning"
# cloud-init asks no metadata service, and leaves the network to the files of virtual_machine.py.
CLOUD_CONFIG = """datasource_list: [NoCloud]
network: {config: disabled}
resize_rootfs: false
locale: false
ssh_genkeytypes: [ed25519]
"""
INSTALLED = (
    "find /usr/local/bin /etc/systemd/system /etc /var/lib /var/tmp /home/*/.local/bin -maxdepth 1 -name '*litek8s*'"
)


def publish(binary: Path, directory: Path) -> None:
    """Writes `www/release` in the directory, with a signed release of the binary."""
    program, release, key = directory / "litek8s", directory / "www/release", directory / "signing-key"
    run("strip", "-o", program, binary)
    run(sys.executable, ROOT / "scripts/dist.py", "--only=tarball", release, program)
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
    run("env", f"DIST={release}", f"SIGNING_KEY={key}", f"RELEASE_URL={RELEASE_URL}", ROOT / "scripts/sign.sh")


def sample(name: str, **placeholders: str) -> str:
    text = (SAMPLES / name).read_text()
    for placeholder, value in {**placeholders, "RELEASE_URL": RELEASE_URL, "SERVER": SERVER.address}.items():
        text = re.sub(rf"\b{placeholder}\b", value, text)
    return text


class OneLine:
    def __init__(self, lan: Lan, directory: Path) -> None:
        self.lan, self.directory, self.kubeconfig = lan, directory, directory / "kubeconfig"
        lan.environment |= {"HOME": str(directory), "KUBECONFIG": str(self.kubeconfig), "LC_ALL": "C.UTF-8"}
        self.manual = Manual(ROOT / "docs/install/by-hand.md", start="With one line")
        self.machines = self.server, self.agent = Machine(directory, SERVER), Machine(directory, AGENT)
        self.root = unpack_root("cloud", directory)
        self.archive = next((directory / "www/release").glob("*.tar.gz"))
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "ssh-key")

    def steps(self) -> list[Callable[[], None]]:
        return [
            self.a_damaged_download_installs_nothing,
            self.a_user_gets_only_the_command,
            self.one_line_installs_the_server,
            self.cloud_init_joins_a_new_machine,
            self.uninstall,
            self.ansible_installs_both_machines,
        ]

    def boot(self, machine: Machine, user_data: str = "") -> None:
        """As at a provider, the vendor's data adds a user with sudo and an SSH key."""
        keys = [(self.directory / "ssh-key.pub").read_text().strip()]
        owner = {"name": "owner", "shell": "/bin/sh", "sudo": "ALL=(ALL) NOPASSWD:ALL", "ssh_authorized_keys": keys}
        seed = self.root / "var/lib/cloud/seed/nocloud"
        seed.mkdir(mode=0o700, parents=True, exist_ok=True)
        (seed / "meta-data").write_text(f"instance-id: {machine.name}\nlocal-hostname: {machine.name}\n")
        (seed / "vendor-data").write_text(f"#cloud-config\n{json.dumps({'users': [owner]})}\n")
        (seed / "user-data").write_text(user_data)
        (self.root / "etc/cloud/cloud.cfg.d/99-test.cfg").write_text(CLOUD_CONFIG)
        machine.power_on(self.root, ROUTER, self.lan.add_tap(machine.name))
        machine.await_boot()

    def start(self) -> None:
        self.boot(self.server)
        self.server.run("cloud-init status --wait --long")
        self.laptop_line = self.manual.next("With one line", RELEASE_URL=RELEASE_URL)
        self.server_line = self.manual.next("With one line", RELEASE_URL=RELEASE_URL)

    def installed(self, machine: Machine) -> list[str]:
        return machine.run(f"{INSTALLED} 2>/dev/null || true").splitlines()

    def expect_both_nodes(self) -> None:
        text = self.server.run(f"cat {KUBECONFIG}")
        self.kubeconfig.write_text(re.sub(r"https://[\w.]+:6443", f"https://{SERVER.address}:6443", text))
        print(self.lan.eventually(f"kubectl wait --for=condition=Ready node/{SERVER.name} node/{AGENT.name}"))

    def expect_no_trace(self, token: str, output: str = "") -> None:
        """The journal has the command line of every process that logs, and of everything that sudo runs."""
        secret = re.split("[:.]", token)[-1]
        expect(len(secret) >= 16 and secret not in output, "the token not to be printed")
        for machine in self.machines:
            # Each machine's shell is on a serial port, which is not logged.
            holders = machine.run(
                f"journalctl -o export >/root/journal; test -s /root/journal; echo {secret} >/root/secret\n"
                "grep -rlsFf /root/secret /root/journal /var/log /etc /tmp /home /run/litek8s-* || true"
            )
            expect(not holders, f"no copy of the token on {machine.name}, but found {holders}")

    def a_damaged_download_installs_nothing(self) -> None:
        sums = self.archive.with_name("SHA256SUMS")
        damages = [(self.archive, self.archive.read_bytes()[: 1 << 20], "has the SHA-256")]
        damages.append((sums, sums.read_bytes() + b"\n", "is not signed by the key of this release"))
        for file, damaged, message in damages:
            intact = file.rename(self.directory / "intact")
            file.write_bytes(damaged)
            status, output = self.server.attempt(self.server_line)
            intact.replace(file)
            print(output)
            expect(status != 0 and message in output, f"a failure with {message!r}")
        expect(not self.installed(self.server), "no file of litek8s")
        self.server.run("! command -v crun restic")

    def a_user_gets_only_the_command(self) -> None:
        print(self.server.run(f"runuser --login owner --command '{self.laptop_line}'"))
        home = self.server.run("echo ~owner")
        expect(self.installed(self.server) == [f"{home}/.local/bin/litek8s"], "the command and nothing else")
        self.version = self.server.run("runuser --login owner --command 'litek8s --version'").split()[-1]
        self.server.run("(! command -v crun restic); rm ~owner/.local/bin/litek8s")

    def one_line_installs_the_server(self) -> None:
        output = self.server.run(self.server_line)
        print(output)
        line = f"curl -fsSL {RELEASE_URL}/install.sh | sh -s -- agent --server https://{SERVER.address}:6443"
        expect(line in output, "the agents' command to download the same release")
        self.server.run("systemctl is-active litek8s-server; command -v crun; command -v restic")

    def cloud_init_joins_a_new_machine(self) -> None:
        token = self.server.run(f"{{ {self.manual.next('With cloud-init')} }} 2>/dev/null")
        self.boot(self.agent, sample("cloud-init.yaml", TOKEN=token))
        _, status = self.agent.attempt(self.manual.next("With cloud-init"))
        print(self.agent.run("tail -20 /var/log/cloud-init-output.log"))
        expect(status.endswith("status: done"), f"cloud-init to succeed, not {status}")
        self.agent.run("cloud-init schema --config-file /var/lib/cloud/seed/nocloud/user-data")
        self.expect_both_nodes()
        self.expect_no_trace(token)

    def uninstall(self) -> None:
        for machine in (self.agent, self.server):
            machine.run("litek8s uninstall --delete-data --delete-volumes")
            expect(not self.installed(machine), f"no file of litek8s on {machine.name}")

    def ansible_installs_both_machines(self) -> None:
        shutil.copy(SAMPLES / "playbook.yaml", self.directory)
        inventory = sample("inventory.yaml", VERSION=self.version, AGENT=AGENT.address)
        (self.directory / "inventory.yaml").write_text(inventory)
        # At this verbosity, Ansible prints every command that it runs over SSH, and every result.
        (self.directory / "ansible.cfg").write_text(
            "[defaults]\nremote_user = owner\nprivate_key_file = ssh-key\ntimeout = 300\nverbosity = 3\n"
            "interpreter_python = /usr/bin/python3\n[ssh_connection]\n"
            "ssh_args = -F /dev/null -o UserKnownHostsFile=known-hosts -o StrictHostKeyChecking=accept-new\n"
        )
        command = f"cd {self.directory}; {self.manual.next('With Ansible')}"
        outputs = [self.lan.run(command) for _ in range(2)]
        changes = [re.findall(r"changed=(\d+) +unreachable=0 +failed=0", output) for output in outputs]
        expect(len(changes[0]) == 2 and "0" not in changes[0], f"the first run to change both machines: {changes}")
        expect(changes[1] == ["0", "0"], f"the second run to change nothing: {changes}")
        self.expect_both_nodes()
        self.server.run("grep -F -- --tls-san=k8s.example.org /etc/systemd/system/litek8s-server.service")
        # Ansible would show the file's content in base64.
        expect(self.server.run("base64 -w0 /var/lib/litek8s/agent-token") not in outputs[0], "the token to be hidden")
        self.expect_no_trace(self.server.run("cat /var/lib/litek8s/agent-token"), outputs[0])
        expect(not self.manual.unused(), f"every command of the page to have run: {self.manual.unused()}")


def main() -> None:
    if len(sys.argv) != 2 or os.geteuid() != 0:
        sys.exit("usage, as root: one_line.py BINARY")
    prepare_process()
    with tempfile.TemporaryDirectory(prefix="litek8s-one-line-", dir="/var/tmp") as name, ExitStack() as cleanup:
        directory = Path(name)
        publish(Path(sys.argv[1]), directory)
        scenario = OneLine(Lan(cleanup), directory)
        files = functools.partial(SimpleHTTPRequestHandler, directory=str(directory / "www"))
        cleanup.enter_context(in_background(ThreadingHTTPServer((ROUTER.address, PORT), files)))
        play("one line", scenario.machines, scenario.start, scenario.steps())


if __name__ == "__main__":
    main()
