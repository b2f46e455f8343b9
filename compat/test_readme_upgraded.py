"""Runs the README's examples on an upgraded cluster, as root: test_readme_upgraded.py BINARY RELEASE_BINARY.

The release installs the README's three machines with its own `litek8s cluster apply`, and serves a VIP and a gateway.
Then the binary under test upgrades them. Debian's nginx takes the place of Docker Hub's.
"""

import argparse
from contextlib import ExitStack
from pathlib import Path

from cluster_file.owner import Owner, Releases
from harness.cluster import scratch_directory
from harness.hosts import inside, leave_network
from harness.manual import remove_placeholder, run_readme
from harness.programs import BUSYBOX, TOOLS, prepare_process
from harness.traffic import await_answer
from harness.waiting import expect
from test_tutorial import MACHINES
from vm_and_home import readme

CONTAINERS = "--output=jsonpath={..containerID} {..restartCount}"


def test(owner: Owner, upgrade: Releases) -> None:
    fleet = owner.fleet
    fleet.docker_hub.publish("nginx:stable", (TOOLS / "images/nginx.tar").read_bytes())
    for name, address in MACHINES.items():
        owner.add(name, address, "agent" if name in readme.HOME_NODES else "server")
    owner.apply()
    for name in MACHINES:
        fleet.import_image(name, BUSYBOX)
    run_readme(fleet, {})
    remove_placeholder(fleet)
    readme.web_server(fleet, "vpn", "cloud-vm", is_gateway=True)
    readme.web_server(fleet, "earlier", "home-a")
    vips = {"earlier": readme.expose(fleet, "earlier")}
    readme.await_served(fleet, vips)
    containers = fleet.kubectl("get", "pods", CONTAINERS)

    owner.use_command(upgrade)
    owner.apply()
    owner.expect_ready(*MACHINES)
    expect(fleet.kubectl("get", "pods", CONTAINERS) == containers, "the upgrade has restarted a container")

    run_readme(fleet, {}, with_nginx=True)
    remove_placeholder(fleet)
    await_answer(fleet.laptop.path, "192.168.1.51", "Welcome to nginx")
    readme.await_served(fleet, vips)
    readme.await_healthy(fleet)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("binary", type=Path)
    parser.add_argument("release_binary", type=Path)
    options = parser.parse_args()
    prepare_process()
    leave_network()
    with ExitStack() as cleanup:
        release, upgrade = (
            Releases(binary.resolve(), scratch_directory(cleanup))
            for binary in (options.release_binary, options.binary)
        )
        owner = Owner(release, cleanup)
        cleanup.enter_context(inside(owner.fleet.laptop.path))
        try:
            test(owner, upgrade)
        except Exception:
            print(owner.fleet.journals())
            raise


if __name__ == "__main__":
    main()
