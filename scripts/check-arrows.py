"""The crates' dependencies are those of the design and no others; pure crates stay pure."""

import json
import subprocess
import sys

# Crate → the crates of ours it may use. `daemon` (logs, health, shutdown, PKI) is what every daemon shares.
ARROWS = {
    "api-vip": "cluster daemon kernel nft",
    "apiserver": "cel cluster crds daemon liveness machinery oidc podspec protocol raft reconcile scheduler "
    "store workloads",
    "attachments": "client daemon kernel nft plan",
    "base2histogram": "",
    "bench": "controllers crds lab policy-compiler",
    "bgp": "",
    "cel": "machinery reconcile",
    "checker": "",
    "cli": "client cluster command crds daemon doctor monitoring plan podspec promql protocol restic",
    "client": "codec daemon http protocol reconcile",
    "cluster": "client daemon machinery protocol raft store",
    "cluster-file": "cli client codec command crds daemon doctor http manifests podspec protocol",
    "codec": "",
    "command": "client daemon",
    "compat": "lab machinery",
    "controllers": "client crds daemon liveness policy-compiler protocol reconcile",
    "crds": "reconcile",
    "daemon": "reconcile",
    "dev": "command daemon",
    "dns": "client daemon kernel protocol",
    "doctor": "client codec command controllers crds daemon liveness machinery podspec policy-compiler protocol",
    "features": "",
    "firewall": "daemon",
    "http": "",
    "image": "daemon http",
    "install": "client daemon firewall kernel",
    "integration": "",
    "kernel": "nft plan",
    "kubelet": "client command daemon image plugins pod-worker podspec protocol reconcile restic runtime volume",
    "lab": "client codec command crds daemon dev install kernel",
    "lb": "daemon reconcile",
    "litek8s": "api-vip apiserver cli cluster cluster-file command controllers crds daemon dev doctor install "
    "lab lb machinery manifests migrate monitoring node-agent notify plan runtime web",
    "liveness": "crds protocol reconcile",
    "machinery": "reconcile",
    "manifests": "client daemon machinery",
    "migrate": "apiserver attachments client codec command crds daemon dns doctor install kubelet manifests "
    "protocol runtime",
    "monitoring": "daemon promql",
    "nft": "",
    "node-agent": "attachments bgp client command crds daemon dns firewall kernel kubelet liveness nft plan "
    "podspec policy protocol proxy reconcile tunnel",
    "notify": "client command crds daemon doctor http reconcile",
    "oidc": "cel daemon http machinery",
    "plan": "crds nft reconcile",
    "plugins": "client daemon podspec volume",
    "pod-worker": "podspec reconcile",
    "podspec": "reconcile",
    "policy": "client crds daemon kernel nft",
    "policy-compiler": "codec crds",
    "promql": "",
    "protocol": "podspec",
    "proxy": "client crds daemon kernel nft plan podspec protocol",
    "raft": "reconcile store",
    "reconcile": "",
    "restic": "http protocol volume",
    "runtime": "daemon volume",
    "scheduler": "podspec protocol reconcile",
    "store": "",
    "tunnel": "daemon kernel plan",
    "volume": "daemon",
    "web": "cli client command crds daemon doctor podspec policy-compiler",
    "workloads": "codec crds liveness machinery podspec protocol reconcile store",
}
# What would bring a clock, a file, a socket or an executor into code that only decides.
PURE = {"codec", "store", "machinery", "nft", "plan", "checker", "podspec", "scheduler", "pod-worker", "protocol"}
PURE |= {"liveness", "workloads", "policy-compiler", "promql", "reconcile"}
IMPURE = {
    "tokio",
    "hyper",
    "hyper-util",
    "kube",
    "reqwest",
    "rtnetlink",
    "nix",
    "libc",
    "rand",
    "getrandom",
    "openraft",
}
# Crates only one of ours may name.
OWNERS = {
    "openraft": "raft",
    "genetlink": "kernel",
    "netlink-packet-netfilter": "kernel",
    "netlink-packet-wireguard": "kernel",
    "gotatun": "tunnel",
}


def short(name):
    return name if name == "litek8s" else name.removeprefix("litek8s-")


def problems(packages):
    ours = {p["name"] for p in packages}
    for package in packages:
        name = short(package["name"])
        if name not in ARROWS:
            yield f"{name}: not in the table of arrows"
            continue
        for dependency in package["dependencies"]:
            target, kind = dependency["name"], dependency["kind"]
            if target in ours:
                if short(target) not in ARROWS[name].split() and kind != "dev":
                    yield f"{name} -> {short(target)}: not an arrow of the design"
                elif kind == "dev" and short(target) in {"apiserver"} and name in {"controllers", "node-agent"}:
                    yield f"{name} -> {short(target)}: not even in tests"
            elif kind != "dev" and name in PURE and target in IMPURE:
                yield f"{name} -> {target}: {name} is pure"
            elif OWNERS.get(target, name) != name and name != "features":
                yield f"{name} -> {target}: only {OWNERS[target]} names it"


def outside_feature_set(packages):
    """scripts/features names every dependency; otherwise `cargo -p` builds some of them a second time."""
    ours = {p["name"] for p in packages}
    named = {d["name"] for p in packages if short(p["name"]) == "features" for d in p["dependencies"]}
    for package in packages:
        for dependency in package["dependencies"]:
            if dependency["name"] not in ours | named:
                yield f"{short(package['name'])} -> {dependency['name']}: add it to scripts/features/Cargo.toml"


def main():
    command = ["cargo", "metadata", "--format-version", "1", "--no-deps", "--offline"]
    packages = json.loads(subprocess.check_output(command))["packages"]
    found = sorted({*problems(packages), *outside_feature_set(packages)})
    print("\n".join(found))
    sys.exit(1 if found else 0)


main()
