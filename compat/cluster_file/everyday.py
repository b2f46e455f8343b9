"""The short scenario: one cluster from its installation to the removal of a machine, with mistakes on the way."""

import base64
import codecs

from harness.docker_hub import NAME as DOCKER_HUB
from harness.machine_disk import PASSWORD, USER
from harness.waiting import expect

from cluster_file import bad_input
from cluster_file.owner import Owner

VM, HIDDEN, HOME_A = "192.0.2.250", "192.0.2.12", "192.168.1.11"
ZONE = "topology.kubernetes.io/zone"
# The search for secrets at the end of a scenario knows this one.
SECRET = {"fromEnv": "LITEK8S_SUDO_PASSWORD"}


def everyday(owner: Owner) -> None:
    fleet = owner.fleet
    owner.add("vm", VM, "server", labels={ZONE: "cloud"})
    owner.add("home-a", HOME_A, "agent", ssh=f"{USER}@{HOME_A}", labels={ZONE: "home", "disk": "ssd"})
    owner.add("hidden", HIDDEN, "agent", jump=f"root@{VM}")
    fleet.laptop.ip(f"route add unreachable {HIDDEN}")
    owner.entry("home-a")["taints"] = ["old:PreferNoSchedule"]
    owner.file["registries"] = {
        "mirrors": {"private.example": {"endpoint": [f"https://{DOCKER_HUB}"]}},
        "configs": {DOCKER_HUB: {"auth": {"username": "me", "password": SECRET}, "tls": {"ca_file": "docker-hub.pem"}}},
    }
    owner.file["secrets"] = [{"namespace": "shop", "name": "login", "data": {"password": SECRET}}]
    write_shop(owner, {"colour": "red", "size": "large"})

    with owner.unchanged():
        bad_input.misspelt_key(owner)
        bad_input.two_entries_for_one_machine(owner, "home-a")
    bad_input.kill_while_installing(owner, "vm")
    owner.apply()
    expect(fleet.kubectl("config", "current-context") == "home\n", "the context is not selected")
    owner.expect_ready("vm", "home-a", "hidden")
    expect("old:PreferNoSchedule" in owner.taints("home-a"), "the new node lacks its taint")
    stored = fleet.kubectl_get("secret/login", "--namespace=shop")["data"]["password"]
    expect(base64.b64decode(stored).decode() == PASSWORD, "the Secret has another value")
    owner.run_pod("notes", "home-a", note="the only copy", image="private.example/library/busybox:stable")
    owner.expect_nothing_to_change()

    change_labels_and_settings(owner)
    bad_input.changed_host_key(owner, "home-a")
    remove_machines(owner)
    # The command ends the merged copy of its kubeconfig, and must still see that all servers have done so.
    fleet.machines["vm"].run("litek8s kubeconfig merge && litek8s certificate revoke system:admin")


def write_shop(owner: Owner, settings: dict[str, str]) -> None:
    owner.write_manifests(
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": "shop", "name": "a"}, "data": settings},
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}},
    )


def change_labels_and_settings(owner: Owner) -> None:
    owner.entry("home-a").update(labels={ZONE: "attic"}, taints=["new=1:NoSchedule"], settings={"max-pods": 42})
    write_shop(owner, {"colour": "blue"})
    with owner.unchanged():
        plan = owner.succeeds("apply", "--dry-run")
        saved_by_notepad = codecs.BOM_UTF8 + owner.text().replace("\n", "\r\n").encode()
        (owner.fleet.directory / "notepad.yaml").write_bytes(saved_by_notepad)
        other = owner.succeeds("apply", "--dry-run", "-f", "notepad.yaml")
        expect(plan == other.replace("notepad.yaml", "litek8s-cluster.yaml"), "the plan depends on the editor")
    owner.fleet.kubectl("label", "node", "home-a", "by-hand=yes")
    owner.fleet.kubectl("taint", "node", "home-a", "by-hand:NoSchedule")
    with owner.unchanged("vm", "hidden"), owner.containers_keep_running("home-a"):
        owner.apply()
    node = owner.nodes()["home-a"]
    labels = node["metadata"]["labels"]
    expect((labels[ZONE], labels.get("disk"), labels["by-hand"]) == ("attic", None, "yes"), labels)
    expect(owner.taints("home-a") == {"new:NoSchedule", "by-hand:NoSchedule"}, node["spec"])
    settings = owner.fleet.kubectl_get("configmap/a", "--namespace=shop")["data"]
    expect(settings == {"colour": "blue"}, settings)
    owner.fleet.kubectl("wait", "node/home-a", "--for=jsonpath={.status.capacity.pods}=42", "--timeout=4m")


def remove_machines(owner: Owner) -> None:
    hidden = owner.entry("hidden")
    with owner.unchanged():
        owner.fails("remove", "home-a", "--yes", naming=("default/notes", "volume move"))
        # A machine that the file omits stays in the cluster.
        owner.file["machines"].remove(hidden)
        owner.apply()
        owner.file["machines"].append(hidden)
    owner.expect_note("notes", "the only copy")
    owner.expect_ready("vm", "home-a", "hidden")

    with owner.unchanged("vm", "home-a"):
        owner.succeeds("remove", "hidden", "--yes")
    # Its entry is still in the file.
    del owner.file["registries"]
    with owner.unchanged("hidden"):
        expect("--rejoin hidden" in owner.apply(), "the output does not say why the machine stays out")
    owner.expect_ready("vm", "home-a")
    expect("cluster-apply" not in owner.fleet.litek8s("token", "list"), "a token could let the machine join again")
    for name, machine in owner.fleet.machines.items():
        expect("registries" not in machine.run("ls /etc/litek8s"), f"{name} keeps the registries' credentials")
    units = owner.fleet.machines["hidden"].run("ls /etc/systemd/system")
    expect("litek8s" not in units, f"the removed machine has {units}")
