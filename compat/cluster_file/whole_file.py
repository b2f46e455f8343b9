"""The keys with which one file describes the whole cluster. `everyday` has their ordinary use."""

from harness.objects import manifest
from harness.waiting import expect

from cluster_file.bad_input import edited
from cluster_file.owner import Owner

A, B = "192.0.2.10", "192.0.2.11"


def backups_and_mistakes(owner: Owner) -> None:
    """The objects of the manual's example, and files with mistakes that only the machines or the cluster can find."""
    owner.add("a", A, "server")
    with owner.unchanged():
        with edited(owner.entry("a"), settings={"flannel-iface": "eth0"}):
            owner.fails("apply", "--yes", naming=("`flannel-iface` has no effect", "node-ip"))
        with edited(owner.file, secrets=[{"name": "a", "data": {"key": {"fromEnv": "FORGOTTEN"}}}]):
            owner.fails("apply", "--yes", naming=("FORGOTTEN is not set", "Nothing was changed"))

    (owner.fleet.directory / "ntfy-url").write_text("http://127.0.0.1:9/topic\n")
    url = {"phone.url": {"fromFile": "~/ntfy-url"}}
    owner.file["secrets"] = [{"namespace": "kube-system", "name": "notifications", "data": url}]
    objects = [
        manifest("netwrangler.dev/v1/VipConfig", "default", {}),
        manifest("netwrangler.dev/v1/VipNetwork", "home", {"pool": ["192.0.2.50-192.0.2.59"]}),
        manifest("litek8s.dev/v1/BackupConfig", "default", {"repository": "/var/lib/backups", "node": "a"}),
        manifest("litek8s.dev/v1/Notification", "default", {"receivers": [{"name": "phone", "format": "ntfy"}]}),
    ]
    owner.write_manifests(*objects)
    owner.apply()
    owner.fleet.kubectl("wait", "notification/default", "--for=condition=Ready", "--timeout=4m")
    owner.fleet.litek8s("backup", "init")
    owner.fleet.kubectl("wait", "backupconfig/default", "--for=condition=Ready", "--timeout=4m")
    owner.expect_nothing_to_change()

    owner.fleet.kubectl("delete", "notification/default")
    owner.write_manifests(manifest("v1/Service", "web", {"portz": []}), *objects)
    owner.fails("apply", "--yes", naming=("Service web in", "all.yaml", "portz", "applied Notification default"))


def removals(owner: Owner) -> None:
    """Settings leave with a machine's role, and a machine that was removed while it was off stays out."""
    owner.add("a", A, "server")
    owner.add("b", B, "agent", settings={"node-label": "disk=ssd", "node-taint": "slow:NoSchedule", "max-pods": 42})
    owner.apply()
    owner.fleet.set_power("b", on=False)
    owner.fleet.kubectl("wait", "node/b", "--for=condition=Ready=Unknown", "--timeout=4m")
    owner.succeeds("remove", "b", "--yes")
    owner.fleet.set_power("b", on=True)
    with owner.unchanged("a"):
        owner.apply()
    owner.expect_ready("a")
    owner.apply("--rejoin", "b")
    owner.expect_ready("a", "b")

    owner.entry("b").update(role="server", settings={})
    owner.apply()
    expect("disk" not in owner.nodes()["b"]["metadata"]["labels"], "the label has stayed")
    expect("slow:NoSchedule" not in owner.taints("b"), "the taint has stayed")
    owner.fleet.kubectl("wait", "node/b", "--for=jsonpath={.status.capacity.pods}=110", "--timeout=4m")
    owner.expect_nothing_to_change()
