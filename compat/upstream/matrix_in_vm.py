"""The checks of matrix.py beside IPIP and IPVS, which this machine's kernel may lack. Needs root.

The nodes, the router and the checks run in an emulated machine. The control plane and the controllers stay outside.
"""

import argparse
import contextlib
import csv
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from harness.cluster import scratch_directory
from harness.hosts import leave_network
from harness.programs import ROOT, prepare_process, run
from harness.servers import Servers
from harness.upstream_cluster import SERVER, Settings, UpstreamCluster
from harness.waiting import IS_EMULATED
from matrix import calico_ipip_with_ipvs
from without_kubelets import ClusterWithoutKubelets, ReleaseWithoutKubelets

TAP = "nodes"
# Each of its syncs runs dozens of programs, and takes seconds.
PROXY_FLAGS = ("--ipvs-sync-period=10m", "--ipvs-min-sync-period=10s")
SETTINGS = Settings(pod_network=False, proxy_mode="ipvs", proxy_flags=PROXY_FLAGS)


class ControlPlane(UpstreamCluster):
    """The part outside the machine. Its files lie beside the binary."""

    def _build_network(self) -> None:
        leave_network()
        commands = f"""tuntap add {TAP} mode tap
            link set {TAP} up
            address add {SERVER}/24 dev {TAP}
            route add default via 192.0.2.254"""
        run("ip", "-batch", "-", stdin=commands)


class Nodes(ClusterWithoutKubelets):
    """The part inside the machine, whose eth0 becomes a port of the LAN."""

    def _build_network(self) -> None:
        run("/run/modprobe", "-a", "ipip", "ip_vs", "ip_vs_rr")
        super()._build_network()
        run("ip", "address", "delete", f"{SERVER}/24", "dev", "lan")
        run("nsenter", "--target=1", "--net", "ip", "link", "set", "eth0", "netns", str(os.getpid()))
        run("ip", "link", "set", "eth0", "master", "lan", "up")

    def _start_control_plane(self) -> None:
        with self.image.with_name("tokens.csv").open() as file:
            self.tokens = {user: token for token, user, *_ in csv.reader(file)}
        self.authority = self.image.parent / "certs/apiserver.crt"
        self._write_kubeconfig("admin", self.kubeconfig)


def outside(binary: Path, cleanup: contextlib.ExitStack) -> None:
    print(f"{calico_ipip_with_ipvs.__name__}: {calico_ipip_with_ipvs.__doc__}", flush=True)
    directory = scratch_directory(cleanup)
    link = directory / "litek8s"
    link.symlink_to(binary)
    cluster = ControlPlane(SETTINGS, link, directory, cleanup)
    cluster.apply("v1/Namespace", "vips", {})
    flags = [f"--kubeconfig={cluster.kubeconfig}", "--namespace=vips", "--agent-namespace=vips"]
    Servers(directory, cleanup).start(link, "controllers", *flags)
    command = ["env", "GOGC=400", f"PYTHONPATH={ROOT}/compat", sys.executable, __file__, str(link)]
    machine = ["env", f"TMPDIR={directory}", f"{ROOT}/scripts/vm-command.sh", TAP]
    sys.exit(subprocess.call([*machine, *command]))


def inside(binary: Path, cleanup: contextlib.ExitStack) -> None:
    cluster = Nodes(SETTINGS, binary, Path(tempfile.mkdtemp()), cleanup)
    try:
        calico_ipip_with_ipvs(ReleaseWithoutKubelets(cluster))
    except Exception:
        cluster.describe()
        raise


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="litek8s")
    binary = parser.parse_args().binary.absolute()
    prepare_process()
    with contextlib.ExitStack() as cleanup:
        (inside if IS_EMULATED else outside)(binary, cleanup)


if __name__ == "__main__":
    main()
