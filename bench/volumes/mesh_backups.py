"""A cloud VM backs up 100 MB of new, random data to a NAS in a home, whose line has 100 Mbit/s and a round trip of
20 ms. The data goes either through the mesh and a node in that home, or directly over the same line, for which the
home's router lets it in. The two ways take turns twice.

The time is that of the whole `litek8s backup run`, which includes finding the way. The settings are the same for both
ways. The bytes that the home's node receives show which way the VM has taken.
"""

import argparse
import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from harness.cluster import DevCluster
from harness.objects import manifest
from harness.programs import TOOLS, Word, run
from harness.report import Row, Table, parse_options, write_result
from harness.waiting import eventually
from pod_api import PodApi
from volume_objects import create_claims, pod_spec

VM, ROUTER, NAS = "192.0.2.250", "192.0.2.101", "10.99.0.200"
ROUND_TRIP_MS = 20
# sshd is not installed, so its user and its directory exist only in its own mounts.
SSHD = """(cat /etc/passwd; echo sshd:x:65533:65534::/run/sshd:/bin/false) >passwd
mount --bind passwd /etc/passwd; mount -t tmpfs run /run; mkdir /run/sshd
LD_LIBRARY_PATH=$(echo "$0"/lib/*-linux-gnu) exec "$0"/sbin/sshd -De -f /dev/null -h "$PWD/host" -oPidFile=none \
    -oStrictModes=no -oAuthorizedKeysFile="$PWD/user.pub" -oLogLevel=FATAL '-oSubsystem=sftp internal-sftp'"""


class Home:
    """The cluster, with a claim on the VM and the NAS beside node-1."""

    def __init__(self, binary: Path, cleanup: ExitStack, megabits: int) -> None:
        self._cluster = cluster = DevCluster(binary, cleanup).up("{serversAreNodes: true, homes: [{nodes: 1}]}")
        self._cleanup, self._nas = cleanup, cluster.add_laptop(NAS)
        # In a dev cluster the router shares a link with the VM, and would answer ARP for the home's addresses.
        cluster.inside("home-1", "sysctl", "-w", "net.ipv4.conf.all.arp_ignore=1")
        # Both ways bypass the lab's internet, which would drop the NAS's private address.
        cluster.inside("server", "ip", "route", "add", NAS, "via", ROUTER)
        cluster.inside("home-1", "ip", "route", "add", VM, "dev", "eth0")
        api = PodApi(cluster.kubeconfig)
        create_claims(api, ["data"], "local-path", "10Gi")
        api.start_specs({"app": pod_spec(["data"]) | {"nodeSelector": {"kubernetes.io/hostname": "server"}}})
        cluster.dev("shape", "home-1", f"--rate={megabits * 1000}", f"--delay={ROUND_TRIP_MS // 2}")
        cluster.inside("home-1", "nft", f"insert rule ip dev-home inward ip daddr {NAS} accept")

    def use_sftp(self) -> None:
        folder = self._cluster.directory
        for key in ("host", "user"):
            run("ssh-keygen", "-qt", "ed25519", "-N", "", "-f", folder / key)
        (folder / "known_hosts").write_text(f"{NAS} {(folder / 'host.pub').read_text()}")
        self._serve(22, "unshare", "--mount", "sh", "-ec", SSHD, TOOLS / "sshd/usr")
        keys = {"SSH_PRIVATE_KEY": "user", "SSH_KNOWN_HOSTS": "known_hosts"}
        self._use(f"sftp:root@{NAS}:{folder}/sftp", *(f"--from-file={key}={folder / it}" for key, it in keys.items()))

    def use_rest(self) -> None:
        self._serve(8000, TOOLS / "bin/restic-rest-server", "--no-auth", "--path=rest")
        self._use(f"rest:http://{NAS}:8000/")

    def back_up(self, megabytes: int, is_direct: bool) -> tuple[float, float]:
        """Returns the seconds, and the MB that node-1 has received."""
        cluster = self._cluster
        rule = "" if is_direct else f"iifname eth0 ip daddr {NAS} drop;"
        chain = f"chain nas {{ type filter hook forward priority filter; {rule} }}"
        cluster.inside("home-1", "nft", f"add table ip way; delete table ip way; table ip way {{ {chain}; }}")
        fill = f"dd if=/dev/urandom of=/data/file bs=100000 count={megabytes * 10} conv=fsync 2>/dev/null"
        cluster.kubectl("exec", "app", "--", "sh", "-c", fill)
        began, before = time.monotonic(), self._received()
        run(cluster.binary, "backup", "run", "default/data", "--kubeconfig", cluster.kubeconfig)
        return time.monotonic() - began, (self._received() - before) / 1e6

    def _received(self) -> int:
        [link] = json.loads(self._cluster.inside("node-1", "ip", "-json", "-stats", "link", "show", "eth0"))
        return int(link["stats64"]["rx"]["bytes"])

    def _serve(self, port: int, *command: Word) -> None:
        line = ("nsenter", f"--net={self._nas}", *command)
        server = subprocess.Popen(line, cwd=self._cluster.directory, stdout=subprocess.DEVNULL)
        self._cleanup.callback(server.wait)
        self._cleanup.callback(server.kill)
        connect = ("timeout", "5", "bash", "-c", f"true </dev/tcp/{NAS}/{port}")
        eventually("the direct way to the NAS", lambda: self._cluster.inside("server", *connect))

    def _use(self, repository: str, *keys: str) -> None:
        """Starts afresh. The first run creates the repository, and is not measured."""
        cluster, secret = self._cluster, ("backup", "--namespace=kube-system")
        cluster.kubectl("delete", "backupconfig/default", "--ignore-not-found")
        cluster.kubectl("delete", "secret", *secret, "--ignore-not-found")
        literals = (
            f"--from-literal={key}={os.urandom(16).hex()}" for key in ("RESTIC_PASSWORD", "SNAPSHOT_PASSPHRASE")
        )
        cluster.kubectl("create", "secret", "generic", *secret, *literals, *keys)
        spec = {"repository": repository, "node": "node-1", "suspend": True}
        cluster.create(manifest("litek8s.dev/v1/BackupConfig", "default", spec))
        self.back_up(1, is_direct=True)


def rows(binary: Path, megabytes: int, megabits: int, rounds: int) -> Iterator[Row]:
    with ExitStack() as cleanup:
        home = Home(binary, cleanup, megabits)
        for name, use in (("SFTP", home.use_sftp), ("REST", home.use_rest)):
            use()
            turns = [[home.back_up(megabytes, is_direct) for is_direct in (False, True)] for _ in range(rounds)]
            seconds, received = ([median(turn[way][figure] for turn in turns) for way in (0, 1)] for figure in (0, 1))
            yield Row(f"a backup to {name}", "s", seconds)
            yield Row("… as a multiple of the direct one", "", [seconds[0] / seconds[1]])
            yield Row("… received by the home's node", "MB", received)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=100, help="the new data of each backup")
    parser.add_argument("--megabits", type=int, default=100, help="the rate of the home's line, a second")
    parser.add_argument("--rounds", type=int, default=2)
    options = parse_options(parser)

    def measure(binary: Path) -> Table:
        measured = list(rows(binary, options.megabytes, options.megabits, options.rounds))
        note = f"Both ways use restic {run('restic', 'version').split()[1]}."
        return Table(["through the mesh", "direct"], measured, [note])

    write_result("mesh-backups", options, measure)


if __name__ == "__main__":
    main()
