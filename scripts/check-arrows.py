"""The crates' dependencies are those of the design and no others; pure crates stay pure."""

import json
import subprocess
import sys

# Crate → the crates of ours it may use. `daemon` (logs, health, shutdown, PKI) is what every daemon shares.
ARROWS = {
    "litek8s": {"apiserver", "api-vip", "runtime", "controllers", "node-agent", "dev", "lab", "lb", "daemon"}
    | {"doctor", "install", "kubeconfig", "machinery", "manifests", "migrate", "monitoring", "peer", "storage", "web"},
    "migrate": {"apiserver", "manifests", "kubelet", "runtime", "dns", "install", "podspec", "client", "crds", "daemon"}
    | {"attachments", "doctor"},
    "cli": {"client", "daemon"},
    "kubeconfig": {"daemon"},
    "manifests": {"client", "machinery", "daemon"},
    "doctor": {"machinery", "podspec", "client", "inspect", "policy-compiler", "crds", "daemon"},
    "notify": {"cli", "client", "crds", "doctor", "daemon", "reconcile"},
    "peer": {"crds", "client", "daemon", "plan"},
    "storage": {"cluster", "crds", "podspec", "client", "daemon"},
    "install": {"client", "firewall", "kernel", "daemon"},
    "firewall": {"daemon"},
    "users": {"cli", "client", "cluster", "daemon"},
    "monitoring": {"promql", "client", "daemon"},
    "promql": set(),
    "web": {"podspec", "doctor", "inspect", "client", "policy-compiler", "crds", "daemon"},
    "apiserver": {"workloads", "cel", "cluster", "raft", "store", "machinery", "scheduler", "podspec", "daemon", "crds"}
    | {"attach", "backup-controller", "liveness", "oidc", "reconcile"},
    "api-vip": {"cluster", "kernel", "daemon"},
    "oidc": {"cel", "machinery", "daemon"},
    "attach": {"store", "podspec"},
    "backup-controller": {"backup", "store", "machinery", "podspec", "crds", "reconcile"},
    "cel": {"machinery", "quantity"},
    "cluster": {"backup", "client", "raft", "store", "machinery", "daemon"},
    "workloads": {"store", "machinery", "liveness", "podspec", "reconcile"},
    "scheduler": {"podspec", "reconcile"},
    "liveness": {"crds", "podspec", "reconcile"},
    "podspec": {"quantity", "reconcile"},
    "quantity": set(),
    "codec": set(),
    "watch-protocol": set(),
    "reconcile": set(),
    "raft": {"store", "reconcile"},
    "base2histogram": set(),
    "store": set(),
    "machinery": {"quantity", "reconcile"},
    "controllers": {"controllers-core", "inspect"},
    "inspect": {"controllers-core", "liveness", "podspec", "policy-compiler", "client", "crds", "daemon"},
    "controllers-core": {"liveness", "podspec", "policy-compiler", "client", "crds", "daemon", "reconcile"},
    "policy-compiler": {"crds"},
    "node-agent": {
        "client",
        "kubelet",
        "proxy",
        "policy",
        "dns",
        "nft",
        "podspec",
        "plan",
        "kernel",
        "tunnel",
        "crds",
        "daemon",
    }
    | {"attachments", "bgp", "firewall", "liveness", "reachability", "reconcile"},
    "attachments": {"client", "kernel", "nft", "plan", "daemon"},
    "bgp": set(),
    "reachability": set(),
    "client": {"daemon", "reconcile"},
    "kubelet": {"client", "csi", "image", "runtime", "volume", "pod-worker", "podspec", "kernel", "crds", "daemon"}
    | {"backup", "devices", "plugins", "restic"},
    "backup": {"podspec"},
    "restic": {"backup", "volume"},
    "image": {"daemon"},
    "runtime": {"volume", "daemon"},
    "volume": {"podspec"},
    "pod-worker": {"podspec", "reconcile"},
    "csi": {"plugins", "client", "volume", "podspec", "daemon"},
    "devices": {"plugins", "podspec", "daemon"},
    "plugins": {"daemon"},
    "tunnel": {"plan", "kernel", "daemon"},
    "proxy": {"reachability", "podspec", "client", "kernel", "nft", "plan", "crds", "daemon"},
    "policy": {"client", "kernel", "nft", "crds", "daemon"},
    "dns": {"reachability", "podspec", "client", "kernel", "nft", "daemon"},
    "nft": set(),
    "plan": {"nft", "crds", "reconcile"},
    "kernel": {"plan", "nft"},
    "crds": {"reconcile"},
    "lb": {"daemon", "reconcile"},
    "daemon": {"reconcile"},
    "dev": {"kubeconfig", "daemon"},
    "lab": {"client", "dev", "install", "kubeconfig", "kernel", "crds", "daemon"},
    "checker": set(),
    "integration": set(),
    "features": set(),
    "compat": {"lab", "checker", "crds", "machinery"},
    "bench": {"lab", "crds", "controllers", "policy-compiler"},
}
# The crates that have client commands.
for crate in (
    "litek8s",
    "cluster",
    "doctor",
    "inspect",
    "migrate",
    "monitoring",
    "node-agent",
    "peer",
    "storage",
    "web",
):
    ARROWS[crate].add("cli")
# The commands that administer servers, on every system.
ARROWS["litek8s"] |= {"cluster", "users"}
# The command `notify`, and the loop that the binary hands to the server.
ARROWS["litek8s"].add("notify")
# The annotation that `vip drain` sets.
ARROWS["litek8s"].add("crds")
ARROWS["litek8s"].add("cluster-file")
ARROWS["cluster-file"] = {"cli", "client", "daemon", "kubeconfig", "storage"}
ARROWS["cluster-file"] |= {"codec", "crds", "doctor", "inspect", "podspec"}
# The crates that start backup jobs on nodes.
ARROWS["apiserver"].add("backup")
ARROWS["storage"] |= {"backup", "restic"}
# The crates that name restore points.
ARROWS["doctor"].add("backup")
ARROWS["web"].add("storage")
# The crates that decode built-in kinds themselves.
for crate in ("client", "inspect", "lab", "migrate", "policy-compiler", "workloads"):
    ARROWS[crate].add("codec")
# The two ends of an agent's watches.
for crate in ("apiserver", "client"):
    ARROWS[crate].add("watch-protocol")
# What would bring a clock, a file, a socket or an executor into code that only decides.
PURE = {"codec", "store", "machinery", "nft", "plan", "checker", "podspec", "quantity", "scheduler", "pod-worker"}
PURE |= {"backup", "backup-controller", "watch-protocol"}
PURE |= {"attach", "liveness", "workloads", "policy-compiler", "promql", "reachability", "reconcile"}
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
                if short(target) not in ARROWS[name] and kind != "dev":
                    yield f"{name} -> {short(target)}: not an arrow of the design"
                elif kind == "dev" and short(target) in {"apiserver"} and name in {"controllers-core", "node-agent"}:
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
