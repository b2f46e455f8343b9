//! A cluster that is set up with the settings and the exported objects of k3s, and `litek8s migrate check`.

#[path = "migration/gitops.rs"]
mod gitops;
#[path = "migration/limits.rs"]
mod limits;

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually, litek8s, tool};
use serde_json::{Value, json};

use super::by_hand::{Machines, prints};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/migration");
const JOIN: &str = "-s https://192.0.2.1:6443";
const IMPORT: &str =
    "litek8s volume import /var/lib/k3s-volumes/pvc-1_default_photos --node pi --claim default/photos";

/// Runs a check that fails with these findings, by verdict, subject and advice. Returns its report.
fn finds(mut command: Command, expected: &[(&str, &str, &str)]) -> Result<Value> {
    let scratch = tempfile::tempdir()?;
    let output = command.args(["-o", "json"]).env("TMPDIR", scratch.path()).output()?;
    let report: Value = serde_json::from_slice(&output.stdout).with_context(|| format!("{output:?}"))?;
    let findings = report["findings"].as_array().context("no findings")?;
    let has = |text: &Value, words: &str| text.as_str().is_some_and(|text| text.contains(words));
    for &(verdict, subject, advice) in expected {
        let is_it = |it: &Value| {
            it["verdict"] == verdict && has(&it["subject"], subject) && has(&it["advice"], advice)
        };
        ensure!(findings.iter().any(is_it), "{subject}: {report:#}");
    }
    ensure!(findings.len() == expected.len() && output.status.code() == Some(1), "{report:#}");
    ensure!(fs::read_dir(scratch.path())?.next().is_none(), "the temporary server's files are left");
    Ok(report)
}

#[test]
fn manifests_and_a_unit_are_checked() -> Result<()> {
    let mut command = Command::new(litek8s()?);
    command.current_dir(FILES).args("migrate check -f . --k3s-unit k3s.service".split(' '));
    let expected = [
        ("blocked", "Deployment san", "the volume type fc"),
        ("edit", "flannel-backend", "network plugin"),
        ("edit", "HelmChart kube-system/wiki", "--install wiki wiki --namespace docs"),
        ("edit", "HelmChartConfig", "Traefik is not bundled"),
        ("edit", "HelmRelease", "network plugin"),
        ("edit", "CronJob old", "only batch/v1"),
        ("edit", "Deployment on-servers", "control-plane=true"),
        ("edit", "coredns-custom", "template"),
        ("edit", "Widget shop/wrong", "integer"),
        ("blocked", "by-queue", "External"),
        ("note", "Service pihole", "are needed for metallb.universe.tf/loadBalancerIPs"),
        (
            "note",
            "Service ssh",
            "shareAcrossNamespaces: true in the VipNetwork; only MetalLB or kube-vip reads kube-vip.io/egress",
        ),
        ("note", "BGPPeer", "create a BgpPeer"),
        ("note", "Pod kube-vip", "--api-vip 192.0.2.10"),
        ("note", "PersistentVolumeClaim exported", "spec.volumeName"),
        ("data", "pvc-1", IMPORT),
        ("unchecked", "config.yaml", "no apiVersion"),
    ];
    let report = finds(command, &expected)?;
    ensure!(report["works"] == json!({"CustomResourceDefinition": 1, "Job": 1, "Pod": 1}), "{report:#}");
    ensure!(!report.to_string().contains("hunter2"));
    Ok(())
}

#[tokio::test]
async fn a_lab_with_cilium_is_told_what_it_loses_and_gets_objects_that_work() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (settings, objects) = (folder.path().join("config.yaml"), folder.path().join("objects.yaml"));
    fs::write(&settings, "flannel-backend: none\ndisable-kube-proxy: true\ndisable-network-policy: true\n")?;
    fs::write(&objects, include_str!("migration/cilium.txt"))?;
    let check = || {
        let mut command = Command::new(litek8s()?);
        command.args(["migrate", "check", "-f"]).arg(&objects);
        anyhow::Ok(command)
    };
    let mut command = check()?;
    command.arg("--k3s-config").arg(&settings);
    let expected = [
        ("edit", "flannel-backend", "network plugin"),
        ("edit", "disable-kube-proxy", "no Service answers"),
        ("edit", "disable-network-policy", "no NetworkPolicy is enforced"),
        ("edit", "CiliumNetworkPolicy", "mail.example.org"),
        ("edit", "CiliumNetworkPolicy shop/entities", "`host` needs no rule"),
        ("edit", "CiliumLoadBalancerIPPool", "192.0.2.50-192.0.2.59"),
        ("edit", "CiliumBGPClusterConfig", "rack: one"),
        ("note", "IPAddressPool guests", "198.51.100.40-198.51.100.49"),
        ("note", "BGPPeer", "passwordKey: router"),
        ("unchecked", "Gadget", "its operator was not found"),
    ];
    let report = finds(command, &expected)?;
    ensure!(!report.to_string().contains("hunter2"));

    let advice =
        report["findings"].as_array().into_iter().flatten().filter_map(|finding| finding["advice"].as_str());
    let printed =
        Vec::from_iter(advice.filter_map(|advice| Some(advice.split_once(":\n")?.1))).join("\n---\n");
    let cluster = Cluster::up("fromcilium", 1).await?;
    cluster.kubectl.ok(&["create", "namespace", "shop"])?;
    eventually("the printed objects to be accepted", || cluster.kubectl.apply(&printed))?;
    let stored = cluster.kubectl.ok(&["get", "netpol,cnp,vipnetworks,bgppeers", "-A", "-o", "name"])?;
    ensure!(stored.lines().count() == 10, "{stored}");

    let role = "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: operator}, \
        rules: [{apiGroups: [example.org], resources: [gadgets], verbs: [watch]}]}";
    let with_operator = include_str!("migration/cilium.txt").rsplit("---\n").take(2).chain([role]);
    fs::write(&objects, Vec::from_iter(with_operator).join("\n---\n"))?;
    let output = check()?.output()?;
    ensure!(
        output.status.success() && String::from_utf8_lossy(&output.stdout).contains("1 Gadget"),
        "{output:?}"
    );
    cluster.passed()
}

#[test]
fn an_object_does_not_work_because_a_built_in_one_has_its_name() -> Result<()> {
    let mut command = Command::new(litek8s()?);
    command.current_dir(FILES).args(["migrate", "check", "-f", "built-in.txt"]);
    let expected = [
        ("edit", "StorageClass local-path", "--disable-local-storage"),
        ("edit", "RuntimeClass nvidia", "built-in object of this name"),
        ("blocked", "ResourceClaimTemplate", "dynamic resource allocation"),
    ];
    let report = finds(command, &expected)?;
    let works = json!({"ClusterNetworkPolicy": 1, "Namespace": 1, "PriorityClass": 2, "RoleBinding": 1,
        "StorageClass": 1, "VipNetwork": 1});
    ensure!(report["works"] == works, "{report:#}");
    Ok(())
}

#[test]
fn programs_are_awaited_under_a_parent_that_ignores_sigchld() -> Result<()> {
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("kustomization.yaml"), "configMapGenerator: [{name: a, literals: [a=b]}]")?;
    let mut command = Command::new("env");
    command.arg("--ignore-signal=CHLD").arg(litek8s()?).args(["migrate", "check", "-f"]).arg(folder.path());
    let output = command.env("PATH", format!("{}:/usr/bin:/bin", tool("bin")?.display())).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

#[tokio::test]
async fn one_file_of_k3s_sets_up_servers_and_agents() -> Result<()> {
    let machines = Machines::new("fromk3s", 3).await?;
    fs::create_dir_all(machines.path("s1/manifests"))?;
    fs::copy(format!("{FILES}/objects.yaml"), machines.path("s1/manifests/objects.yaml"))?;
    fs::copy(format!("{FILES}/config.yaml"), machines.path("k3s.yaml"))?;
    fs::set_permissions(machines.path("k3s.yaml"), fs::Permissions::from_mode(0o600))?;
    fs::create_dir(machines.path("k3s.yaml.d"))?;
    fs::write(machines.path("k3s.yaml.d/1.yaml"), "node-label+: room=attic")?;
    let _first = machines
        .server(1, "-c DIR/k3s.yaml --agent-token only-for-the-agents --node-dir DIR/n1 --runtime none")?;
    let kubeconfig = machines.path("s1/admin.kubeconfig").metadata()?;
    ensure!((kubeconfig.mode() & 0o777, kubeconfig.gid()) == (0o640, 4242), "{kubeconfig:?}");

    let agent = |n: u8, flags: &str| {
        let own = format!("--runtime none --node-name n{n} -i 192.0.2.{n} -d DIR/n{n}");
        machines.start(n, &format!("litek8s agent {JOIN} -c DIR/k3s.yaml {own} {flags}"))
    };
    let _second = agent(2, "--node-taint only=media:NoSchedule")?;
    let third = agent(3, "-t only-for-the-agents")?;
    prints(" Ready", 3, || machines.kubectl(1, "get nodes -l disk=ssd,room=attic"))?;
    ensure!(!third.arguments()?.contains("only-for"), "ps shows the token");
    prints("media", 1, || machines.kubectl(1, "get nodes -o jsonpath={..taints}"))?;
    prints("node/s1", 1, || {
        machines.kubectl(1, "get nodes -o name -l node-role.kubernetes.io/control-plane=")
    })?;
    ensure!(machines.kubectl(1, "get storageclasses -o name")?.is_empty());

    prints("Available", 1, || machines.kubectl(1, "get persistentvolume pvc-1"))?;
    ensure!(machines.kubectl(1, "get job exported -o jsonpath={.metadata.ownerReferences}")?.is_empty());
    let mut check = machines.cluster.lab.command(&litek8s_lab::Member::Node(1), "env")?;
    check
        .arg(litek8s()?)
        .args(["migrate", "check", "--kubeconfig"])
        .arg(machines.path("s1/admin.kubeconfig"));
    finds(
        check,
        &[
            ("blocked", "Deployment default/san", "the volume type fc"),
            ("data", "pvc-1", IMPORT),
            ("note", "Node s1", "node s1 'disk=ssd' 'room=attic'"),
            ("note", "Node n2", "disk=ssd"),
            ("note", "Node n3", "disk=ssd"),
            ("note", "Node n2", "--node-taint 'only=media:NoSchedule'"),
        ],
    )?;

    // If it were released, its provisioner would erase it.
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "exported"}, "spec": {
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Delete",
        "csi": {"driver": "csi.example", "volumeHandle": "1"},
        "claimRef": {"namespace": "default", "name": "data", "uid": "of-k3s"},
    }});
    fs::write(machines.path("s1/manifests/volume.json"), volume.to_string())?;
    prints("Available", 1, || machines.kubectl(1, "get persistentvolume exported"))?;

    let as_server = format!(
        "timeout 60 litek8s apiserver {JOIN} -d DIR/no --bind-address 192.0.2.2 -t only-for-the-agents"
    );
    let refusal = machines.run(2, &as_server).err().context("a server joined with the agents' token")?;
    ensure!(format!("{refusal:#}").contains("Unauthorized"), "{refusal:#}");
    let _joined = machines.server(2, &format!("{JOIN} -c DIR/k3s.yaml"))?;
    prints("node/n3", 1, || machines.kubectl(2, "get nodes -o name"))?;
    machines.cluster.passed()
}
