"""Scans every port of the tutorial's cluster with all recipes, as root: test_open_ports.py BINARY.

The machines are those of test_tutorial.py, installed by `litek8s cluster apply` with its defaults. They have no
firewall of their own, so each open port is one that litek8s or sshd has opened. The recipes have the programs of
test_recipes.py. Each machine and each VIP is scanned from the internet, from the home's LAN and from a pod, wherever a
route leads to it. The networks are namespaces without a way out, and have only IPv4.
"""

import argparse
import contextlib
import json
import time
from pathlib import Path

import test_recipes
import test_tutorial
from harness.fleet import HOME_ROUTER, INTERNET
from harness.hosts import leave_network
from harness.manual import run_readme
from harness.objects import busybox, manifest
from harness.port_scan import open_ports
from harness.programs import ROOT, TOOLS, prepare_process
from harness.waiting import expect
from test_tutorial import MACHINES
from vm_and_home.readme import HOME_NODES, VM

SSH = {"22/TCP"}
# The kubelet port and WireGuard, and the ports of the tutorial's Traefik.
OF_NODES = {"10250/TCP", "51820/UDP", "80/TCP", "443/TCP"}
OF_SERVER = {"6443/TCP"}
# The addresses that the pages choose, with the ports that their manifests ask for.
AT_HOME = {
    "192.168.1.50": {"80/TCP", "443/TCP"},
    "192.168.1.53": {"53/TCP", "53/UDP", "80/TCP"},
    "192.168.1.54": {"8096/TCP"},
    "192.168.1.55": {"9091/TCP"},
    "192.168.1.56": {"1883/TCP"},
    "192.168.1.57": {"80/TCP"},
    # No VIP, but Home Assistant's own interface.
    "192.168.1.60": {"8123/TCP"},
}
# How many of each page's blocks install it. The Raspberry Pi's page adds a node like the others, and opens no port.
RECIPES = {"media-server": 1, "vpn-kill-switch": 2, "home-assistant": 1, "gateway-api": 2, "dns-blocker": 1}


def install_tutorial(fleet):
    reader = test_tutorial.Reader(fleet)
    installed, application, published, at_home, _, _, backed_up, _ = test_tutorial.steps()
    test_tutorial.install(reader, installed)
    reader.follow(application + published + at_home + backed_up)


def install_recipes(fleet, cleanup):
    pages = {page.stem for page in (ROOT / "docs/recipes").glob("*.md")} - {"README", "raspberry-pi"}
    expect(pages == RECIPES.keys(), f"each recipe must be installed here: {pages ^ RECIPES.keys()}")
    for tag, name in test_recipes.IMAGES.items():
        for machine in MACHINES if name == "wireguard" else HOME_NODES:
            fleet.import_image(machine, TOOLS / f"images/{name}.tar", tag)
    reader = test_recipes.Reader(fleet)
    for machine in HOME_NODES:
        fleet.machines[machine].run(f"mkdir -p {fleet.directory}/nas")
    test_recipes.start_provider(reader, cleanup, f"{INTERNET}.1")
    test_recipes.write_definitions(reader)
    run_readme(fleet, {})
    for page, count in RECIPES.items():
        for block in reader.blocks(page)[:count]:
            reader.type(block)


def start_pod(fleet):
    """Returns the network of an ordinary pod at home, in a namespace that has no Service."""
    fleet.kubectl("create", "namespace", "guest")
    fleet.create(manifest("v1/Pod", "guest", busybox() | {"nodeName": "home-a"}, namespace="guest"))
    fleet.kubectl("wait", "-nguest", "pod/guest", "--for=condition=Ready", "--timeout=4m")
    return fleet.find_pod("guest", "guest")[1]


def node_ports(services):
    """Kubernetes allocates them for each LoadBalancer. No page asks for one."""
    specs = [service["spec"] for service in services]
    ports = {f"{port['nodePort']}/{port['protocol']}" for spec in specs for port in spec["ports"] if "nodePort" in port}
    return ports | {f"{spec['healthCheckNodePort']}/TCP" for spec in specs if "healthCheckNodePort" in spec}


def mesh_address(fleet, node):
    return fleet.kubectl_get("node", node)["spec"]["podCIDR"].removesuffix("0/24") + "1"


def api_relay(fleet, address):
    """The server's own agent relays its pods' connections to the API, on a port that the kernel chooses."""
    [listener] = fleet.machines["cloud-vm"].run(f"ss -Hltn src {address}").splitlines()
    return {f"{listener.split()[3].removeprefix(f'{address}:')}/TCP"}


def expectations(fleet):
    """The open ports by client and address."""
    services = fleet.kubectl_get("services", "--all-namespaces")["items"]
    of_vips = node_ports(service for service in services if "loadBalancerClass" in service["spec"])
    expect(len(of_vips) >= len(AT_HOME), f"the Services with VIPs have only the node ports {of_vips}")
    # Anybody may use Traefik's load balancer, and so its node ports.
    public = SSH | OF_NODES | node_ports([fleet.kubectl_get("service", "traefik")])
    of_homes = {MACHINES[name]: public | of_vips for name in HOME_NODES}
    in_mesh = {mesh_address(fleet, name): public | of_vips for name in HOME_NODES}
    # Pi-hole's traffic policy is Local, and the VM has none of its pods. Only the health check answers there.
    pihole = fleet.kubectl_get("service", "pihole")
    of_pihole = node_ports([pihole]) - {f"{pihole['spec']['healthCheckNodePort']}/TCP"}
    vm = mesh_address(fleet, "cloud-vm")
    in_mesh[vm] = public | OF_SERVER | (of_vips - of_pihole) | api_relay(fleet, vm)
    return {
        # The router's address is all that the internet has of the home machines.
        "the internet": {VM: public | OF_SERVER, HOME_ROUTER: set()},
        "the LAN": {VM: public | OF_SERVER} | of_homes | AT_HOME,
        "a pod": {VM: public | OF_SERVER} | of_homes | AT_HOME | in_mesh,
    }


def scan(fleet, clients):
    """Returns what was found, and how it differs from what was expected."""
    [assistant] = fleet.kubectl_get("pods", "--selector=app=home-assistant")["items"]
    machines = [*map(fleet.network, MACHINES), fleet.find_pod(assistant["metadata"]["name"])[1]]
    found, differences = {}, []
    for client, addresses in expectations(fleet).items():
        for address, expected in addresses.items():
            began = time.monotonic()
            ports = found[client, address] = open_ports(clients[client], address, machines)
            print(f"{address} from {client}, in {time.monotonic() - began:.0f} s: {sorted(ports)[:50]}", flush=True)
            for what, wrong in (("open", ports - expected), ("closed", expected - ports)):
                if wrong:
                    differences.append(f"{address} from {client}: unexpectedly {what}: {sorted(wrong)[:50]}")
    return found, differences


def compare_with_doctor(fleet, found):
    """sshd is no part of the cluster."""
    report = json.loads(fleet.litek8s("doctor", "--no-probes", "--output=json"))["public"]
    print(fleet.litek8s("doctor", "--no-probes"), flush=True)
    listed = {one["address"]: {offer["port"] for offer in one["ports"]} for one in report["addresses"]}
    scanned = {address: ports - SSH for (client, address), ports in found.items() if client == "the internet"}
    return [] if (listed, report["unread"]) == (scanned, []) else [f"doctor lists {report}, and not {scanned}"]


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("binary", type=Path)
    options = parser.parse_args()
    prepare_process()
    leave_network()
    with contextlib.ExitStack() as cleanup:
        fleet = test_tutorial.start_machines(options.binary.resolve(), cleanup)
        with test_tutorial.explained(fleet):
            install_tutorial(fleet)
            install_recipes(fleet, cleanup)
            clients = {
                "the internet": fleet.network("outside"),
                "the LAN": fleet.laptop.path,
                "a pod": start_pod(fleet),
            }
            found, differences = scan(fleet, clients)
            differences += compare_with_doctor(fleet, found)
        expect(not differences, "\n".join(differences))


if __name__ == "__main__":
    main()
