"""Runs the commands and manifests of docs/recipes on one dev cluster, as root: test_recipes.py BINARY [RECIPE...].

The published images are replaced by those in `IMAGES`, under the same names. The pages and manifests run unchanged,
except for the texts in `Reader.values`. So this tests the networking, but not each application's own settings.

A `hostPath` volume replaces the NAS, since `make test-vm` tests NFS. The Gateway API gets minimal definitions without
schemas, so that nothing is downloaded. Set `GATEWAY_API_CRDS` to a file or directory to use the published ones.
"""

import argparse
import base64
import contextlib
import http.client
import json
import os
import re
import socket
import wave
from pathlib import Path

from harness.client import Json
from harness.cluster import Cluster, DevCluster
from harness.hosts import inside, leave_network
from harness.image import image
from harness.manual import code_blocks, expect_no_finding, remove_placeholder, run_readme, with_values
from harness.programs import ROOT, TOOLS, TRAEFIK, prepare_process, run
from harness.servers import Servers
from harness.traffic import MIRROR_PORT, fetch, mirror, name_server
from harness.waiting import eventually, expect
from vm_and_home.readme import HOME_NETWORK, HOME_NODES, MEMBERS, doctor, holder

LAPTOP, INTERNET, PROVIDER, TUNNEL_ADDRESS = "192.168.1.200", "198.51.100.1", "10.64.0.1", "10.64.0.2"
# The name in a manifest, and the image of scripts/images.py that gets this name.
IMAGES = {
    "busybox:stable": "busybox",
    "pihole/pihole:latest": "dnsmasq",
    "jellyfin/jellyfin:10": "minidlna",
    "alpine:3.22": "wireguard",
    "lscr.io/linuxserver/transmission:latest": "transmission",
    "eclipse-mosquitto:2": "mosquitto",
    "ghcr.io/home-assistant/home-assistant:stable": "mosquitto",
}
PUBLISHED_CRDS = "https://github.com/kubernetes-sigs/gateway-api/releases/download/v1.5.1/standard-install.yaml"
# The kinds that Traefik watches, and their plural names.
GATEWAY_KINDS = {
    "BackendTLSPolicy": "backendtlspolicies",
    "Gateway": "gateways",
    "GatewayClass": "gatewayclasses",
    "GRPCRoute": "grpcroutes",
    "HTTPRoute": "httproutes",
    "ReferenceGrant": "referencegrants",
    "TLSRoute": "tlsroutes",
}
# Lists the media directory, as a TV would.
DLNA_ACTION = "urn:schemas-upnp-org:service:ContentDirectory:1#Browse"
DLNA_REQUEST = (
    '<?xml version="1.0"?><s:Envelope><s:Body><u:Browse><ObjectID>64</ObjectID><Filter>*</Filter>'
    "<BrowseFlag>BrowseDirectChildren</BrowseFlag><RequestedCount>10</RequestedCount></u:Browse></s:Body></s:Envelope>"
)
# wireguard-go's control socket goes into a private /run.
START_PROVIDER = f"""mount -t tmpfs tmpfs /run
    (
        for _ in $(seq 600); do [ -S /run/wireguard/wg0.sock ] && break; sleep 0.1; done
        wg setconf wg0 provider.conf; ip link set wg0 up; ip address add {PROVIDER}/24 dev wg0
    ) &
    exec wireguard-go --foreground wg0"""


class Reader:
    """Types the pages' commands in a copy of docs/. The client programs run on a laptop in the home network."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.directory = cluster, cluster.directory / "recipes"
        self.laptop, self.outside = cluster.network("pod-laptop"), cluster.network("outside")
        nfs = "nfs: {server: 192.168.1.20, path: /volume1/media, readOnly: true}"
        self.values = {
            "9.9.9.9": INTERNET,
            nfs: f"hostPath: {{path: {cluster.directory}/nas}}",
            "ifconfig.me": f"ifconfig.me:{MIRROR_PORT}",
            PUBLISHED_CRDS: os.environ.get("GATEWAY_API_CRDS", "crds.json"),
            "[192.168.1.20]": f"[{LAPTOP}]",
            "port: 5000}": f"port: {MIRROR_PORT}}}",
            "node/pi": "node/home-b",
            "hostname: pi": "hostname: home-b",
        }
        for source in [*(ROOT / "docs/recipes").iterdir(), ROOT / "docs/samples/vpn/gateway.yaml"]:
            copy = cluster.directory / source.relative_to(ROOT / "docs")
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_text(with_values(source.read_text(), self.values))

    def blocks(self, page: str) -> list[str]:
        return code_blocks((self.directory / f"{page}.md").read_text())

    def type(self, script: str) -> str:
        print(script, flush=True)
        clients = ("curl", "dig", "mosquitto_pub", "mosquitto_sub")
        prelude = "".join(f'{name}() {{ nsenter --net={self.laptop} {name} "$@"; }}\n' for name in clients)
        variables = [f"HOME={self.directory}", f"PATH={os.environ['PATH']}", f"KUBECONFIG={self.cluster.kubeconfig}"]
        shell = ["timeout", "300", "bash", "-ec", prelude + script]
        output = run("env", "-i", f"--chdir={self.directory}", *variables, *shell)
        print(output, flush=True)
        return output

    def expect_failure(self, script: str, message: str) -> None:
        try:
            output = self.type(script)
        except ChildProcessError as error:
            expect(re.search(message, str(error)), error)
        else:
            raise AssertionError(f"`{script}` succeeded: {output}")


def media_server(reader: Reader) -> None:
    install, check = reader.blocks("media-server")
    song = reader.cluster.directory / "nas/song.wav"
    song.parent.mkdir()
    with wave.open(str(song), "wb") as audio:
        audio.setparams((1, 1, 8000, 0, "NONE", ""))
        audio.writeframes(bytes(range(250)) * 320)
    reader.type(install)
    expect(reader.type(check) == "song.wav\n", "the pod does not see the NAS's files")
    reader.expect_failure("kubectl exec deployment/jellyfin -- touch /media/new", "Read-only file system")

    def download() -> None:
        request = f"-H 'SOAPAction: \"{DLNA_ACTION}\"' -d '{DLNA_REQUEST}'"
        found = reader.type(f"curl -fsS {request} http://192.168.1.54:8096/ctl/ContentDir")
        path = re.findall(r"/MediaItems/\d+\.wav", found)[0]
        reader.type(f"curl -fsS -o song.wav http://192.168.1.54:8096{path}")

    eventually("the song to be in the library", download, interval=2)
    expect((reader.directory / "song.wav").read_bytes() == song.read_bytes(), "the download differs from the file")


def start_provider(reader: Reader, cleanup: contextlib.ExitStack, address: str = "192.0.2.254") -> None:
    """Starts a VPN provider on the internet's router, which has this address, and writes the customer's wg0.conf."""
    ours, theirs = (run("wg", "genkey").strip() for _ in range(2))
    our_public, their_public = (run("wg", "pubkey", stdin=key).strip() for key in (ours, theirs))
    (reader.directory / "wg0.conf").write_text(
        f"[Interface]\nPrivateKey = {ours}\nAddress = {TUNNEL_ADDRESS}/32\nDNS = {PROVIDER}\n"
        f"[Peer]\nPublicKey = {their_public}\nEndpoint = {address}:51999\nAllowedIPs = 0.0.0.0/0\n"
    )
    (reader.directory / "provider.conf").write_text(
        f"[Interface]\nPrivateKey = {theirs}\nListenPort = 51999\n"
        f"[Peer]\nPublicKey = {our_public}\nAllowedIPs = {TUNNEL_ADDRESS}/32\n"
    )
    with inside(reader.outside):
        Servers(reader.directory, cleanup).start(Path("/usr/bin/unshare"), "--mount", "sh", "-ec", START_PROVIDER)
    eventually("the provider's tunnel", lambda: cleanup.enter_context(name_server(reader.outside, PROVIDER)))


def add_torrent(reader: Reader, url: str) -> None:
    """Makes Transmission fetch the URL, through the API behind its web interface. It replies after the attempt."""
    body = json.dumps({"method": "torrent-add", "arguments": {"filename": url}})
    headers = {"Authorization": "Basic " + base64.b64encode(b"admin:PASSWORD").decode()}
    # The first reply only assigns a session ID.
    for status in (409, 200):
        with inside(reader.laptop), contextlib.closing(http.client.HTTPConnection("192.168.1.55", 9091, 150)) as api:
            api.request("POST", "/transmission/rpc", body, headers)
            reply = api.getresponse()
            expect(reply.status == status, reply.read())
            headers["X-Transmission-Session-Id"] = reply.headers["X-Transmission-Session-Id"]


def vpn_kill_switch(reader: Reader) -> None:
    connect_vpn, install, check, stop_vpn, start_vpn = reader.blocks("vpn-kill-switch")
    website = f"http://{INTERNET}:{MIRROR_PORT}"
    with contextlib.ExitStack() as cleanup:
        start_provider(reader, cleanup)
        seen = cleanup.enter_context(mirror(reader.outside))
        reader.type(connect_vpn)
        reader.type(install)
        expect(reader.type(check) == TUNNEL_ADDRESS, seen)
        add_torrent(reader, f"{website}/up.torrent")

        reader.type(stop_vpn)
        reader.expect_failure(check, "wget: bad address")
        add_torrent(reader, f"{website}/down.torrent")
        reader.type(start_vpn)
        eventually("the tunnel to work again", lambda: expect(reader.type(check) == TUNNEL_ADDRESS, seen), interval=1)
        expect(seen == {(TUNNEL_ADDRESS, "/ip"), (TUNNEL_ADDRESS, "/up.torrent")}, seen)
        # The website is reachable from the home without a VPN, so a leak would have arrived.
        expect(fetch(reader.laptop, INTERNET, MIRROR_PORT) != TUNNEL_ADDRESS, seen)
        await_no_finding(reader)
        # The provider ends here, so its customers go too.
        reader.type("kubectl delete -f vpn-kill-switch.yaml -f ../samples/vpn/gateway.yaml")


def home_assistant(reader: Reader) -> None:
    install, check = reader.blocks("home-assistant")
    reader.type(install)
    expect(reader.type(check) == "21.5\n", "the laptop did not receive its own message")
    subscribe = "mosquitto_sub -h mosquitto -u home -P PASSWORD -t test/temperature -C 1"
    expect(reader.type(f"kubectl exec deployment/home-assistant -- {subscribe}") == "21.5\n", "the pod missed it")
    reader.expect_failure("mosquitto_pub -h 192.168.1.56 -u home -P wrong -t test -m 1", "not authorised")

    [pod] = reader.cluster.kubectl_get("pods", "--selector=app=home-assistant")["items"]
    mdns = ("224.0.0.251", 5353)
    with inside(reader.cluster.find_pod(pod["metadata"]["name"])[1]):
        listener = socket.socket(type=socket.SOCK_DGRAM)
    with listener, inside(reader.laptop), socket.socket(type=socket.SOCK_DGRAM) as device:
        listener.bind(mdns)
        listener.settimeout(1)
        membership = socket.inet_aton(mdns[0]) + socket.inet_aton("192.168.1.60")
        listener.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)

        def announce() -> None:
            device.sendto(b"lamp", mdns)
            expect(listener.recv(100) == b"lamp", "another packet")

        eventually("multicast to reach the pod", announce)


def minimal_definition(kind: str, plural: str) -> Json:
    group, schema = "gateway.networking.k8s.io", {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    version = {"served": True, "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}", "annotations": {"api-approved.kubernetes.io": "unapproved, a test"}},
        "spec": {
            "group": group,
            "names": {"kind": kind, "plural": plural},
            "scope": "Cluster" if kind == "GatewayClass" else "Namespaced",
            "versions": [version | {"name": name, "storage": name == "v1"} for name in ("v1", "v1beta1")],
        },
    }


def write_definitions(reader: Reader) -> None:
    definitions = [minimal_definition(kind, plural) for kind, plural in GATEWAY_KINDS.items()]
    (reader.directory / "crds.json").write_text("\n".join(map(json.dumps, definitions)))


def gateway_api(reader: Reader) -> None:
    install, route, check = reader.blocks("gateway-api")
    write_definitions(reader)
    [loader] = re.findall(r"interpreter: /(.*)]", run("readelf", "--program-headers", TRAEFIK))
    archive = image("traefik:v3.7", ["/traefik"], {"traefik": TRAEFIK, loader: Path("/", loader)})
    for node in HOME_NODES:
        reader.cluster.import_image(MEMBERS[node], archive)
    reader.type(install)
    reader.type(route)
    expect(reader.type(check) == "hello\n", "another application answered")
    expect(fetch(reader.laptop, "192.168.1.57") == "404 page not found", "the route matches every host")
    address = ["wait", "-ntraefik", "gateway/home", "--for=jsonpath={.status.addresses[0].value}=192.168.1.57"]
    reader.cluster.kubectl(*address, "--timeout=4m")


def raspberry_pi(reader: Reader) -> None:
    install, check = reader.blocks("raspberry-pi")
    # `make test-install` runs the installer with the guide's command.
    expect(install in (ROOT / "docs/install/by-hand.md").read_text(), f"the installation guide lacks {install}")
    expect(reader.type(check).endswith(f"\n{os.uname().machine}\n"), "the Job printed another architecture")


def one_source_address(reader: Reader) -> None:
    install, check = reader.blocks("one-source-address")
    reader.type(install)
    with mirror(reader.laptop) as seen:
        answers = eventually("every client to connect", lambda: reader.type(check), interval=1)
    expect(answers == "192.168.1.49" * len(MEMBERS) and seen == {("192.168.1.49", "/")}, seen)
    await_no_finding(reader)
    reader.type("kubectl delete -f one-source-address.yaml")


def device_through_two_nodes(reader: Reader) -> None:
    publish, start_client, check = reader.blocks("device-through-two-nodes")
    reader.type(publish + start_client)
    nodes = {reader.cluster.kubectl_get("node", name)["status"]["addresses"][0]["address"]: name for name in HOME_NODES}

    def node_in_between() -> str:
        """The device answers with the address of its client."""
        return nodes[reader.type(check)]

    with mirror(reader.laptop):
        first = eventually("the device to answer", node_in_between, interval=1)
        reader.cluster.set_power(MEMBERS[first], on=False)
        expect(eventually("the device to answer again", node_in_between, interval=1) != first, f"{first} is off")


def dns_blocker(reader: Reader) -> None:
    install, check = reader.blocks("dns-blocker")

    def resolve(script: str = check) -> None:
        answers = reader.type(script).split()
        expect(answers == ["0.0.0.0", INTERNET], answers)

    with name_server(reader.outside, INTERNET):
        reader.type(install)
        resolve()
        # The mock resolver has no TCP port, so only the blocked name is asked for.
        expect(reader.type("dig +short +tcp @192.168.1.53 doubleclick.net") == "0.0.0.0\n", "no answer over TCP")
        logs = reader.cluster.kubectl("logs", "--selector=app=pihole", "--tail=-1")
        expect(f"doubleclick.net from {LAPTOP}" in logs, logs)
        await_no_finding(reader)
        member = MEMBERS[holder(reader.cluster, "pihole")]
        reader.cluster.set_power(member, on=False)
        eventually("the other node to answer", resolve, interval=1)
        reader.cluster.set_power(member, on=True)


def await_no_finding(reader: Reader) -> None:
    eventually("no finding", lambda: expect_no_finding(doctor(reader.cluster)), interval=2)


# The last two cut a node's power.
RECIPES = [media_server, vpn_kill_switch, home_assistant, gateway_api, raspberry_pi, one_source_address]
RECIPES += [dns_blocker, device_through_two_nodes]


def main() -> None:
    recipes = {recipe.__name__.replace("_", "-"): recipe for recipe in RECIPES}
    parser = argparse.ArgumentParser()
    parser.add_argument("binary", type=Path)
    parser.add_argument("only", nargs="*", metavar="RECIPE")
    options = parser.parse_args()
    if unknown := set(options.only) - recipes.keys():
        parser.error(f"no such recipe: {', '.join(unknown)}")
    pages = {page.stem for page in (ROOT / "docs/recipes").glob("*.md")} - {"README"}
    expect(pages == recipes.keys(), f"each recipe needs a page and a test: {pages ^ recipes.keys()}")
    prepare_process()
    leave_network()
    with contextlib.ExitStack() as cleanup:
        cluster = DevCluster(options.binary.resolve(), cleanup, "recipes")
        names = ",".join(f"{member}={name}" for name, member in MEMBERS.items())
        flags = ["--like-installer", f"--home-network={HOME_NETWORK}", f"--node-name={names}"]
        cluster.up("{homes: [{nodes: 2}]}", *flags).add_laptop(LAPTOP)
        for tag, name in IMAGES.items():
            cluster.dev("load", f"--tag={tag}", TOOLS / f"images/{name}.tar")
        reader = Reader(cluster)
        try:
            run_readme(cluster, {})
            remove_placeholder(cluster)
            cluster.kubectl("delete", "vipgateway/office")
            reader.type("".join(reader.blocks("README")))
            for name, recipe in recipes.items():
                if name in options.only or not options.only:
                    recipe(reader)
                    print(f"passed: {name}", flush=True)
        except Exception:
            print(cluster.kubectl("get", "pods,events", "--all-namespaces", "-owide"))
            for namespace in ("default", "media", "traefik", "vpn"):
                print(cluster.kubectl("logs", f"-n{namespace}", "--selector=app", "--prefix", "--ignore-errors"))
            raise


if __name__ == "__main__":
    main()
