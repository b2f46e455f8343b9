"""An owner's world: empty machines on the internet and at home, and a laptop at home that reaches them with SSH."""

import os
import shutil
from contextlib import ExitStack
from pathlib import Path

from harness.cluster import Cluster, scratch_directory
from harness.docker_hub import DockerHub
from harness.machine import Machine
from harness.machine_disk import SSHD, make_key
from harness.networks import Network, Segment
from harness.programs import BUSYBOX, KUBECTL, Word, run
from harness.waiting import expect

INTERNET, HOME = "192.0.2", "192.168.1"
HOME_ROUTER, LAPTOP = f"{INTERNET}.2", f"{HOME}.200"
# ssh finds the home directory in /etc/passwd, and must use none of the host's settings and names.
ON_LAPTOP = 'for file in passwd hosts nsswitch.conf ssh; do mount --bind "$0/$file" "/etc/$file"; done; exec "$@"'


class Fleet(Cluster):
    """`cleanup` removes it. `kubectl` runs on the laptop, which has no kubeconfig at first."""

    def __init__(self, binary: Path, cleanup: ExitStack) -> None:
        expect(SSHD.exists(), f"{SSHD} is missing: run `scripts/tools.sh machines`")
        super().__init__(scratch_directory(cleanup))
        self.binary, self._cleanup = binary, cleanup
        self.machines: dict[str, Machine] = {}
        self.internet = Segment.internet(INTERNET, cleanup)
        self.home = self.internet.add_home(HOME, HOME_ROUTER, cleanup)
        self.laptop = Network(cleanup)
        self.home.plug_in(self.laptop, LAPTOP, cleanup)
        self.docker_hub = DockerHub(self.internet.router.path, f"{INTERNET}.1", self.directory, cleanup)
        self.docker_hub.publish("busybox:stable", BUSYBOX.read_bytes())
        self._files = {
            "etc/resolv.conf": f"nameserver {INTERNET}.1\n",
            "etc/ssl/certs/ca-certificates.crt": self.docker_hub.certificate.read_text(),
        }

        for name in (".ssh", "bin", "etc/ssh"):
            (self.directory / name).mkdir(mode=0o700, parents=True)
        (self.directory / "etc/passwd").write_text(f"root:x:0:0::{self.directory}:/bin/sh\n")
        (self.directory / "etc/hosts").write_text("127.0.0.1 localhost\n")
        (self.directory / "etc/nsswitch.conf").write_text("passwd: files\nhosts: files\n")
        (self.directory / "bin/litek8s").symlink_to(binary)
        (self.directory / "bin/kubectl").symlink_to(KUBECTL)
        self._key = make_key(self.directory / ".ssh/id_ed25519")
        self.known_hosts = self.directory / ".ssh/known_hosts"
        self.known_hosts.touch()
        self.kubeconfig = self.directory / ".kube/config"
        self.kubectl_command = [str(word) for word in self.on_laptop("kubectl")]

    def add(self, addresses: dict[str, str]) -> list[Machine]:
        """Boots new machines at these addresses. The laptop knows their host keys."""
        for name, address in addresses.items():
            segment = self.home if address.startswith(f"{HOME}.") else self.internet
            machine = Machine(name, address, segment, self.directory / "machines" / name, self._cleanup)
            self.machines[name] = machine
            machine.install_system(self._key, self._files)
            machine.power_on()
            self.trust(name)
        for name in addresses:
            self.machines[name].await_boot()
        return [self.machines[name] for name in addresses]

    def strip_command(self) -> None:
        """For a cluster file without a release, which uploads the command itself. A debug build is mostly symbols."""
        (command := self.directory / "bin/litek8s").unlink()
        run("strip", "-o", command, self.binary)

    def reinstall(self, name: str) -> None:
        """The machine loses its disk, and boots a new system, whose host key the laptop does not know."""
        self.machines[name].install_system(self._key, self._files)
        self.set_power(name, on=True)

    def trust(self, name: str) -> None:
        """Replaces the machine's host key in the laptop's known_hosts."""
        machine = self.machines[name]
        others = [line for line in self.known_hosts.read_text().splitlines() if line.split()[0] != machine.address]
        self.known_hosts.write_text("\n".join([*others, f"{machine.address} {machine.host_key}", ""]))

    def set_power(self, node: str, on: bool) -> None:
        self.machines[node].power_off()
        if on:
            self.machines[node].power_on()
            self.machines[node].await_boot()

    def network(self, member: str) -> Path:
        """Of a machine, or of a client with the name that it has in a dev cluster: `outside` or `pod-laptop`."""
        clients = {"outside": self.internet.router, "pod-laptop": self.laptop}
        return (clients[member] if member in clients else self.machines[member].network).path

    def on_laptop(self, *words: Word) -> list[Word]:
        """A command that runs on the laptop, in `directory`, which is also the home directory there."""
        enter: list[Word] = ["nsenter", f"--net={self.laptop.path}", "unshare", "--mount"]
        enter += ["sh", "-ec", ON_LAPTOP, self.directory / "etc"]
        variables = [f"HOME={self.directory}", f"PATH={self.directory}/bin:{os.defpath}"]
        return [*enter, "env", "-i", f"--chdir={self.directory}", *variables, *words]

    def litek8s(self, *arguments: Word) -> str:
        return run(*self.on_laptop("litek8s", *arguments))

    def import_image(self, name: str, archive: Path, tag: str = "") -> None:
        """On a machine that is installed already. `tag` replaces the image's own name."""
        shutil.copy(archive, self.machines[name].file("/root/image.tar"))
        self.machines[name].run(f"litek8s image import image.tar {tag and f'--tag={tag}'}; rm image.tar")

    def journals(self, lines: int = 40) -> str:
        """The last lines that litek8s has logged on each running machine, for the report of a failure."""
        query = f"journalctl --no-pager --lines={lines} --unit='litek8s-*' || true"
        return "".join(f"--- {x.name}\n{x.run(query)}" for x in self.machines.values() if x.is_on)
