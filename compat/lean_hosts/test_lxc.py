"""Installs a server in an unprivileged LXC container, as docs/install/containers.md says: test_lxc.py BINARY [--vm]

With --vm the container's host is an emulated machine, which has Debian's kernel, loadable modules and cgroup v2.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from harness.hosts import leave_network
from harness.programs import KUBECTL, ROOT, TOOLS, prepare_process, run
from harness.waiting import IS_EMULATED, eventually, expect
from lxc_container import Container
from unprivileged_machine import ADDRESS
from unprivileged_pods import await_page, check_pods, layered_image, start_web

INSTALL = "./litek8s install server --port-mapping false"
SYSTEM = TOOLS / "roots/debian-12.tar"


def the_installer_names_what_the_host_has_to_provide(container):
    """Only the emulated kernel has modules, and only the other may lack WireGuard."""
    forbidden = Path("/run/modprobe.d/forbidden.conf")
    if IS_EMULATED:
        forbidden.parent.mkdir()
        forbidden.write_text("install nft_fib_inet /bin/false\n")
    container.start(tun=False)
    container.run("dpkg --install /var/cache/apt/archives/*.deb")
    report = container.run(f"{INSTALL} --dry-run 2>&1 || true")
    print(report, flush=True)
    if IS_EMULATED:
        expect("failed: kernel: the kernel lacks route lookups in nftables (nft_fib_inet)" in report, report)
        expect("warning: kernel: the kernel lacks large socket buffers" in report, report)
        forbidden.unlink()
    else:
        has_wireguard = container.run("ip link add wg type wireguard 2>/dev/null && echo yes || true")
        expect(bool(has_wireguard) != ("give this machine /dev/net/tun" in report), report)
    container.stop()
    container.start()


def pods_serve_the_lan(container):
    report = container.run(f"{INSTALL} 2>&1")
    print(report, flush=True)
    expect("failed to set a sysctl" not in report, report)
    container.run("litek8s image import image.tar")
    container.await_text("kubectl get serviceaccount default", "default")
    start_web(container)
    page = await_page(container)
    get = f"curl --silent --fail --noproxy '*' --max-time 10 http://{ADDRESS}"
    expect(eventually("the LoadBalancer port", lambda: container.host.shell(get)).strip() == page, "another page")
    print(container.await_text("litek8s doctor", "1 of 1 pods ready"), flush=True)


def pods_return_after_a_restart_with_runc(container):
    page = await_page(container)
    container.put(Path(shutil.which("runc")), "/usr/sbin/runc")
    container.run(f"{INSTALL} --runtime runc")
    container.stop()
    container.start()
    container.await_text("kubectl get nodes -o wide", "runc://")
    expect(await_page(container) == page, "the claim has lost its page")
    check_pods(container)


def the_removal_leaves_nothing(container):
    container.run("litek8s uninstall --delete-data --delete-volumes")
    left = container.run("{ nft list tables; ip -brief link; cat /proc/mounts; ls /var/lib; } | grep litek8s || true")
    expect(not left, left)


def main(binary, directory, cleanup):
    container = Container(SYSTEM, directory, cleanup)
    (directory / "image.tar").write_bytes(layered_image())
    for name, source in {"litek8s": binary, "kubectl": KUBECTL, "image.tar": directory / "image.tar"}.items():
        container.put(source, f"/root/{name}")
    for step in (
        the_installer_names_what_the_host_has_to_provide,
        pods_serve_the_lan,
        check_pods,
        pods_return_after_a_restart_with_runc,
        the_removal_leaves_nothing,
    ):
        print(step.__name__, flush=True)
        try:
            step(container)
        except (AssertionError, ChildProcessError):
            print((container.directory / "console.log").read_text(errors="replace")[-2000:])
            print(container.run("journalctl --no-pager --output cat --lines 60 --unit 'litek8s*' || true"))
            raise


if __name__ == "__main__":
    prepare_process()
    with tempfile.TemporaryDirectory(prefix="litek8s-lxc-", dir=os.environ.get("TMPDIR", "/var/tmp")) as scratch:
        Path(scratch).chmod(0o755)
        program = Path(sys.argv[1]).resolve()
        if not IS_EMULATED:
            run("strip", "-o", f"{scratch}/litek8s", program)
            program = Path(scratch, "litek8s")
        if "--vm" in sys.argv:
            leave_network()
            run("ip", "tuntap", "add", "unused", "mode", "tap")
            inside = ["env", f"PYTHONPATH={ROOT}/compat", "/usr/bin/python3", Path(__file__).absolute(), program]
            sys.exit(subprocess.call([ROOT / "scripts/vm-command.sh", "unused", *inside]))
        with ExitStack() as stack:
            main(program, Path(scratch), stack)
