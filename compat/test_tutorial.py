"""Runs docs/tutorial.md and the README's objects on one cluster, as root: test_tutorial.py BINARY [--long].

`--long` adds a reboot of the VM, and the faults of vm_and_home/bad_days.py. Those need a dev cluster's slow lines, so
the page's application is also installed on a dev cluster with the same names and addresses.

What stands in for the reader's world:

- Machines in namespaces with systemd and sshd, and a laptop whose terminal answers the commands' questions.
- A registry under the name of Docker Hub, with images of Debian's BusyBox and Redis and of conda-forge's Traefik.
- pebble, for Let's Encrypt. It fetches the HTTP challenge from the VM, and curl trusts only pebble's root.
- curl's `resolve`, for the DNS record.

The machines have the page's names and addresses, and its commands run unchanged. In the manifests, only the texts in
`VALUES` are replaced.
"""

import argparse
import contextlib
import json
import os
import re
import sys
from pathlib import Path

from harness.cluster import DevCluster
from harness.fleet import Fleet
from harness.hosts import inside, leave_network
from harness.image import image
from harness.machine_disk import PASSWORD
from harness.manual import code_blocks, expect_no_finding, remove_placeholder, run_readme, with_values
from harness.programs import BUSYBOX, ROOT, TOOLS, TRAEFIK, prepare_process, run
from harness.servers import Servers
from harness.terminal import converse
from harness.waiting import eventually, wait_for
from vm_and_home import bad_days, readme
from vm_and_home.readme import HOME_NETWORK, HOME_NODES, MEMBERS, VM

NAME, AUTHORITY = "counter.example.org", "198.51.100.1"
VALUES = {"acme-v02.api.letsencrypt.org/directory": f"{AUTHORITY}:14000/dir"}
MACHINES = {"cloud-vm": VM, "home-a": "192.168.1.11", "home-b": "192.168.1.12"}
PAGE, REDIS = (ROOT / "docs/tutorial.md").read_text(), TOOLS / "images/redis.tar"
OUTSIDE = "# from outside your home\n"
ANSWERS = {r"\[y/N\] *$": "y", r"(?i)password.*: *$": PASSWORD, r"continue connecting.*\? *$": "yes"}


def steps():
    """The blocks of each section that has any."""
    return [blocks for section in PAGE.split("\n## ") if (blocks := code_blocks(section))]


def is_request(block):
    return block.removeprefix(OUTSIDE).startswith("curl ")


def start_authority(cluster, cleanup):
    """Returns the certificate of pebble's own port. The root of those that it issues goes to root.pem."""
    files, servers = cluster.directory, Servers(cluster.directory, cleanup)
    certificate = files / "pebble.pem"
    request = f"req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:{AUTHORITY}"
    run("openssl", *request.split(), "-keyout", files / "pebble.key", "-out", certificate)
    config = {"listenAddress": f"{AUTHORITY}:14000", "managementListenAddress": f"{AUTHORITY}:15000"}
    config |= {"certificate": "pebble.pem", "privateKey": "pebble.key", "httpPort": 80, "tlsPort": 443}
    (files / "pebble.json").write_text(json.dumps({"pebble": config}))
    # By default it delays and refuses requests at random.
    os.environ.update(PEBBLE_VA_NOSLEEP="1", PEBBLE_WFE_NONCEREJECT="0")
    with inside(cluster.network("outside")):
        only_dns = f"-defaultIPv4={VM} -defaultIPv6= -dns01=127.0.0.1:8053 -http01= -https01= -tlsalpn01="
        servers.start(TOOLS / "bin/pebble-challtestsrv", *only_dns.split())
        servers.start(TOOLS / "bin/pebble", "-config=pebble.json", "-dnsserver=127.0.0.1:8053")
        fetch = ["curl", "-fsS", "--noproxy", "*", "--cacert", certificate, f"https://{AUTHORITY}:15000/roots/0"]
        (files / "root.pem").write_text(eventually("pebble", lambda: run(*fetch)))
    return certificate


def traefik_image(trusted):
    [loader] = re.findall(r"interpreter: /(.*)]", run("readelf", "--program-headers", TRAEFIK))
    files = {"traefik": TRAEFIK, loader: Path("/", loader), "etc/ssl/certs/ca-certificates.crt": trusted}
    return image("traefik:v3.7", ["/traefik"], files)


def load_images(cluster, trusted):
    """Into a dev cluster, which has no registry."""
    cluster.dev("load", "--tag=busybox:stable", BUSYBOX)
    cluster.dev("load", "--tag=redis:7", REDIS)
    # It is large, so only the VM gets it.
    cluster.import_image("server", traefik_image(trusted))


class Reader:
    """Types the commands, and checks that the count only ever rises."""

    def __init__(self, cluster):
        self.cluster, self.visits = cluster, 0
        for manifest in (ROOT / "docs/samples/tutorial").iterdir():
            (cluster.directory / manifest.name).write_text(with_values(manifest.read_text(), VALUES))

    def type(self, script):
        print(script, flush=True)
        files, shell = self.cluster.directory, ["bash", "-ec", script]
        variables = ["env", "-i", f"--chdir={files}", f"HOME={files}", f"PATH={files}/bin:{os.environ['PATH']}"]
        if is_request(script):
            # At home the name does not resolve, so only the VIP can answer.
            is_outside = script.startswith(OUTSIDE)
            (files / ".curlrc").write_text("cacert root.pem\n" + (f"resolve {NAME}:443:{VM}\n" if is_outside else ""))
            with inside(self.cluster.network("outside" if is_outside else "pod-laptop")):
                output = run(*variables, "timeout", "300", *shell)
        elif isinstance(self.cluster, Fleet):
            output = converse(self.cluster.on_laptop("NO_COLOR=1", *shell), ANSWERS, timeout=600)
        else:
            output = run(*variables, f"KUBECONFIG={self.cluster.kubeconfig}", "timeout", "300", *shell)
        print(output, flush=True)
        assert PASSWORD not in output, "the password was shown"
        return output

    def follow(self, blocks):
        """Returns the nodes that served the requests."""
        nodes = set()
        for script in blocks:
            output = self.type(script)
            if is_request(script):
                count, node = re.fullmatch(r"visit (\d+), served by (\S+)\n", output).groups()
                if int(count) <= self.visits:
                    sys.exit(f"data was lost: visit {count} follows visit {self.visits}")
                self.visits = int(count)
                nodes.add(node)
        return nodes


def install(reader, blocks):
    """The reader edits the file between the first block and the others."""
    fleet, file = reader.cluster, reader.cluster.directory / "litek8s-cluster.yaml"
    reader.follow(blocks[:1])
    [edited] = code_blocks(PAGE, "yaml")
    written = [line for line in file.read_text().splitlines() if line and not line.lstrip().startswith("#")]
    unedited = [line for line in edited.splitlines() if "labels:" not in line]
    assert [line.replace('"', "") for line in written] == unedited, f"`cluster init` has written {written}"
    file.write_text(edited)
    reader.follow(blocks[1:])
    for name in MACHINES:
        # The pods of vm_and_home/readme.py use it.
        fleet.import_image(name, BUSYBOX)


def lose_the_disk(reader, blocks):
    fleet = reader.cluster
    fleet.reinstall("cloud-vm")
    *rebuild, request = blocks
    reader.follow(rebuild)
    # Each retry of the request may count, so a rising count alone would prove nothing.
    # With -e, the answer that Redis is still loading its data is a failure, and is retried.
    query = ["exec", "deployment/redis", "--", "redis-cli", "-e", "GET", "visits"]
    count = eventually("Redis", lambda: int(fleet.kubectl(*query)), interval=1)
    assert count >= reader.visits, f"the count is {count}, and was {reader.visits}"
    reader.follow([request])
    fleet.kubectl("wait", "backupconfig/default", "--for=condition=Ready", "--timeout=2m")


def lose_the_notes(reader: Reader, blocks: list[str]) -> None:
    fleet, (protect, fail_over) = reader.cluster, blocks

    def nodes() -> set[str]:
        return {pod["spec"]["nodeName"] for pod in fleet.kubectl_get("pods", "--selector=app=notes")["items"]}

    listed = reader.type(protect).splitlines()
    assert any("notes" in line and all(node in line for node in HOME_NODES) for line in listed), "no standby is listed"
    [first] = nodes()
    fleet.set_power(first, on=False)
    assert reader.type(fail_over).split()[-2:] == ["buy", "milk"], "the note is lost"
    assert nodes() == HOME_NODES - {first}


def add_readme(reader, at_home):
    """Each page's objects are applied over the other's. The README's stay, whose VipNetwork has no nodeSelector."""
    readme.examples_leave_no_finding(reader.cluster)
    reader.follow(at_home)
    run_readme(reader.cluster, {})
    remove_placeholder(reader.cluster)
    return readme.serve_from_each_machine(reader.cluster)


def test(fleet, is_long):
    reader = Reader(fleet)
    installed, application, published, at_home, unplugged, plugged_in, backed_up, lost, with_standby = steps()
    requests = list(filter(is_request, unplugged))
    install(reader, installed)
    reader.follow(application + published)
    add_readme(reader, at_home)
    reader.follow(requests)
    readme.unreachable_vip_is_not_ready(fleet)
    readme.closed_ports_are_reported(fleet)

    holder = readme.holder(fleet, "traefik-home")
    with readme.open_connection_is_served_again(fleet):
        fleet.set_power(holder, on=False)
        assert reader.follow(unplugged) == HOME_NODES - {holder}
    if is_long:
        # A real machine is away for long enough to lose its pod.
        fleet.kubectl("wait", f"node/{holder}", "--for=condition=Ready=Unknown", "--timeout=4m")

    fleet.set_power(holder, on=True)
    reader.follow(plugged_in)
    wait_for(f"{holder} to serve again", lambda: holder in reader.follow(requests), interval=1)
    eventually("no finding", lambda: expect_no_finding(fleet.litek8s("doctor", "ingress/counter")), 60, interval=2)
    if is_long:
        # The last section's claim about the VM's power. Its disk loses what was not synced.
        reader.follow(requests)
        fleet.set_power("cloud-vm", on=True)
        eventually("the VM to serve again", lambda: reader.follow(requests))

    reader.follow(backed_up)
    lose_the_disk(reader, lost)
    lose_the_notes(reader, with_standby)


def test_bad_days(cluster):
    reader = Reader(cluster)
    _, application, published, at_home, unplugged, *_ = steps()
    reader.follow(application + published)
    vips = add_readme(reader, at_home)

    def await_served():
        readme.await_served(cluster, vips)
        reader.follow(filter(is_request, unplugged))

    bad_days.endure(cluster, await_served)


@contextlib.contextmanager
def explained(cluster):
    """Prints the cluster's state after a failure."""
    try:
        yield
    except Exception:
        print((cluster.directory / "pebble.log").read_text())
        with contextlib.suppress(ChildProcessError):
            print(cluster.journals() if isinstance(cluster, Fleet) else "")
            print(cluster.kubectl("get", "pods,events", "-owide"))
            print(cluster.kubectl("logs", "--selector=app", "--prefix", "--ignore-errors"))
        raise


def start_machines(binary, cleanup):
    fleet = Fleet(binary, cleanup)
    cleanup.enter_context(inside(fleet.laptop.path))
    fleet.add(MACHINES)
    fleet.strip_command()
    fleet.internet.router.ip(f"address add {AUTHORITY}/32 dev lo")
    fleet.docker_hub.publish("redis:7", REDIS.read_bytes())
    fleet.docker_hub.publish("traefik:v3.7", traefik_image(trusted=start_authority(fleet, cleanup)))
    return fleet


def start_dev_cluster(binary, cleanup):
    cluster = DevCluster(binary, cleanup, "tutorial")
    (cluster.directory / "bin").mkdir()
    (cluster.directory / "bin/litek8s").symlink_to(binary)
    names = ",".join(f"{member}={name}" for name, member in MEMBERS.items())
    flags = ["--like-installer", f"--home-network={HOME_NETWORK}", f"--node-name={names}"]
    cluster.up("{homes: [{nodes: 2}]}", *flags).add_laptop("192.168.1.200")
    cluster.kubectl("label", "node", "cloud-vm", "topology.kubernetes.io/zone=cloud")
    cluster.kubectl("label", "node", *HOME_NODES, "topology.kubernetes.io/zone=home")
    load_images(cluster, trusted=start_authority(cluster, cleanup))
    return cluster


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("binary", type=Path)
    parser.add_argument("--long", action="store_true")
    options = parser.parse_args()
    prepare_process()
    leave_network()
    binary = options.binary.resolve()
    with contextlib.ExitStack() as cleanup, explained(fleet := start_machines(binary, cleanup)):
        test(fleet, options.long)
    if options.long:
        with contextlib.ExitStack() as cleanup, explained(cluster := start_dev_cluster(binary, cleanup)):
            test_bad_days(cluster)


if __name__ == "__main__":
    main()
