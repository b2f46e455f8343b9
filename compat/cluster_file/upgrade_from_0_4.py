"""What `litek8s cluster apply` says before an upgrade from 0.4.0. Delete this with the module of the same name.

The older release is the same program with the version 0.4.0, so this shows that the machines and the cluster are read
before anything changes. The unit tests have the objects that only the real 0.4.0 writes.
"""

from harness.objects import manifest
from harness.waiting import eventually, expect

from cluster_file.owner import Owner

HEADING = "safer defaults"
FIREWALL = """table inet owner { chain input { type filter hook input priority 0; policy drop
    ct state established,related accept; iif lo accept; tcp dport 22 accept; }; }"""


def new_defaults(owner: Owner) -> None:
    fleet = owner.fleet
    owner.use_release("0.4.0")
    owner.add("a", "192.0.2.10", "server")
    owner.add("home-a", "192.168.1.11", "agent")
    owner.apply()
    # Every owner begins with this release.
    (fleet.directory / "dist").unlink()
    owner.use_release("dist")
    expect(HEADING not in owner.succeeds("apply", "--dry-run"), "nothing of a new cluster is concerned")

    home = fleet.machines["home-a"]
    home.run("nft --file -", stdin=FIREWALL)
    home.run("ip link add eth1 up type veth peer name cable; ip address add 192.168.7.1/24 dev eth1")
    eventually("the agent's jump", lambda: home.run("nft list table inet owner | grep 'jump LITEK8S-INPUT'"))
    limited = {"type": "LoadBalancer", "loadBalancerSourceRanges": ["198.51.100.0/24"], "ports": [{"port": 5432}]}
    external = {"externalIPs": ["192.168.1.20"], "ports": [{"port": 445}]}
    fleet.create(manifest("v1/Service", "database", limited), manifest("v1/Service", "nas", external))
    fleet.kubectl("create", "namespace", "shop")
    fleet.kubectl("create", "rolebinding", "alice", "--namespace=shop", "--clusterrole=edit", "--user=alice")
    node_port = fleet.kubectl_get("service", "database")["spec"]["ports"][0]["nodePort"]
    with owner.unchanged():
        output = owner.succeeds("apply", "--dry-run")
    for line in (
        f"Service default/database ({node_port}/TCP) will admit only clients in 198.51.100.0/24",
        "Service default/nas (192.168.1.20)",
        "home-a, with 22/TCP (sshd)",
        "home-a (eth0, eth1)",
        "Namespace shop: alice",
    ):
        expect(f"\n  - {line}" in output, f"the output lacks {line!r}")
    expect(output.count("\n  - ") == 5 + 3, "the output has other lines than these, and the three steps of the plan")

    fleet.kubectl("annotate", "service", "database", "--overwrite", "litek8s.dev/allocated-node-ports=")
    output = owner.apply()
    expect(HEADING in output and "default/database" not in output, "the advice for the node port had no effect")
    expect(HEADING not in owner.succeeds("apply", "--dry-run"), "the cluster has the new defaults already")
