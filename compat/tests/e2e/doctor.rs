//! Mistakes that people make on a machine and in a VipNetwork: `litek8s doctor` names each, and nothing once its cure is
//! applied. The doctor runs in the namespace `outside`, so its own connections stay in the lab.

#[path = "doctor/evidence.rs"]
mod evidence;
#[path = "doctor/mistakes.rs"]
mod mistakes;
#[path = "doctor/observed.rs"]
mod observed;
#[path = "doctor/paths.rs"]
mod paths;
#[path = "doctor/servers.rs"]
mod servers;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Home, Layout, Member, Nat};
use serde_json::{Value, json};

use super::manifests::{config, endpoints, list, network, service};

const GUARD: Duration = Duration::from_secs(90);
const NODE: Member = Member::Node(1);
const VIP: &str = "203.0.113.10";
/// The API server as the lab's machines reach it.
const SERVER: &str = "https://192.0.2.250:6443";

/// Someone at the machine `outside` with a kubeconfig.
struct Operator<'a> {
    cluster: &'a Cluster,
    kubeconfig: PathBuf,
}

impl<'a> Operator<'a> {
    /// The administrator, or with `user` someone who has no role.
    fn new(cluster: &'a Cluster, server: &str, user: Option<&str>) -> Result<Self> {
        let mut config: Value =
            serde_json::from_str(&cluster.kubectl.ok(&["config", "view", "--raw", "-o", "json"])?)?;
        config["clusters"][0]["cluster"]["server"] = server.into();
        if let Some(user) = user {
            config["users"][0]["user"]["as"] = user.into();
        }
        let kubeconfig =
            cluster.lab.kubeconfig().with_file_name(format!("{}.kubeconfig", user.unwrap_or("outside")));
        litek8s_daemon::files::write_private(&kubeconfig, config.to_string().as_bytes())?;
        Ok(Self { cluster, kubeconfig })
    }

    /// What `litek8s` prints, and whether it succeeds.
    fn types(&self, line: &str) -> Result<(String, bool)> {
        let mut command =
            self.cluster.lab.command(&Member::Outside, &self.cluster.program().display().to_string())?;
        let output = command.args(line.split(' ')).env("KUBECONFIG", &self.kubeconfig).output()?;
        Ok((String::from_utf8(output.stdout)?, output.status.success()))
    }

    /// Repeats a command until it ends as expected and prints all of `parts`.
    fn reads(&self, line: &str, succeeds: bool, parts: &[&str]) -> Result<String> {
        within(GUARD, line, || {
            let (text, success) = self.types(line)?;
            ensure!(
                success == succeeds && parts.iter().all(|part| text.contains(part)),
                "{parts:?}:\n{text}"
            );
            Ok(text)
        })
    }
}

fn forwarders(text: &str) -> String {
    let metadata = json!({"name": "litek8s-dns", "namespace": "kube-system"});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"forwarders": text}})
        .to_string()
}

/// Requires that neither the objects nor the nodes' probes give a finding.
pub(crate) fn finds_nothing(cluster: &Cluster) -> Result<()> {
    let parts = [r#""findings": []"#, "target ports open"];
    Operator::new(cluster, SERVER, None)?.reads("doctor -o json", true, &parts).map(drop)
}

pub(crate) fn warns(cluster: &Cluster, finding: &str) -> Result<()> {
    Operator::new(cluster, SERVER, None)?.reads("doctor", true, &[finding]).map(drop)
}

pub(crate) fn fails(cluster: &Cluster, finding: &str) -> Result<()> {
    Operator::new(cluster, SERVER, None)?.reads("doctor", false, &[finding]).map(drop)
}

fn network_with(field: &str, value: &str) -> String {
    let mut network = network();
    network["spec"][field] = value.into();
    network.to_string()
}

#[tokio::test]
async fn each_mistake_is_named_until_it_is_cured() -> Result<()> {
    let cluster = Cluster::up("doctor", 1).await?;
    let (kubectl, admin) = (&cluster.kubectl, Operator::new(&cluster, SERVER, None)?);

    admin.reads(
        "doctor -o json",
        true,
        &[r#""findings": []"#, "external names not checked: no upstream DNS server on 1 of 1"],
    )?;
    admin.reads("doctor", true, &["dns       ?        listening on 1 of 1 nodes; 1 of 1 probes"])?;
    kubectl.apply(&forwarders(". nonsense"))?;
    admin.reads("doctor --no-probes", true, &["warning  Node node-1: InvalidConfiguration", "not in use"])?;
    // A machine of the lab, where nobody answers.
    kubectl.apply(&forwarders(". 192.0.2.254"))?;
    admin.reads("doctor --no-probes", true, &["dns       ?        listening on 1 of 1 nodes; not probed"])?;
    let probed = [
        "1 of 1 live, leader",
        "services  ok       2 in total; 1 of 1 probes",
        "1 of 2 probes",
        "ForwardedDNSFails",
    ];
    admin.reads("doctor", true, &probed)?;

    kubectl.apply(&list(&[
        config(),
        network(),
        service("web", &[VIP]),
        endpoints("web", &[("node-1", "192.0.2.1")]),
    ]))?;
    admin.reads(
        "doctor",
        false,
        &["error    Service default/web: VipRefuses: 203.0.113.10:80", "targetPort"],
    )?;
    let _web = cluster.responder(&NODE, 80)?;
    let answers = ["vips      ok       1 of 1 ready", "1 of 1 TCP ports are reachable from this machine"];
    admin.reads("doctor --connect", true, &answers)?;
    let public = ["203.0.113.10: a VIP on node-1\n  80/TCP  ExternalIP  Service default/web\n", "6443/TCP"];
    admin.reads("doctor --no-probes", true, &public)?;

    mistaken_labels_are_named(&cluster, &admin)?;
    kubectl.ok(&["create", "rolebinding", "dev", "--clusterrole=view", "--user=dev"])?;
    let recorded = ["203.0.113.10  node-1: ", "note: this is the last recorded state"];
    Operator::new(&cluster, SERVER, Some("dev"))?.reads("vip explain web", true, &recorded)?;

    // Only a client sees the node's firewall.
    let rule = ["INPUT", "-i", "eth1", "-p", "tcp", "-j", "DROP"];
    cluster.run(&NODE, &[&["iptables", "-A"], &rule[..]].concat())?;
    admin.reads("doctor --connect", false, &["VipUnreachable", "the firewall of node-1"])?;
    cluster.run(&NODE, &[&["iptables", "-D"], &rule[..]].concat())?;

    // The router is on that link too and answers ARP there, but looks for the VIP on its other one.
    kubectl.apply(&network_with("interface", "eth0"))?;
    admin.reads("doctor", true, &["GatewayDoesNotReply", "no reply to a ping from 203.0.113.10 on eth0"])?;
    kubectl.apply(&network().to_string())?;
    admin.reads("doctor", true, &["vips      ok       1 of 1 ready; 2 of 2 probes"])?;

    cluster.run(
        &NODE,
        &["sh", "-ec", "ip link add br0 type bridge; ip link set eth1 master br0; ip link set br0 up"],
    )?;
    admin.reads(
        "vip doctor",
        false,
        &["on node-1: InterfaceIsPort", "port of the bridge br0", "use br0 instead"],
    )?;
    ensure!(cluster.holder(VIP).is_err(), "a VIP that cannot answer is ready");
    kubectl.apply(&network_with("interface", "br0"))?;
    admin.reads("doctor --connect", true, &answers)?;

    kubectl.ok(&[
        "patch",
        "vipnetwork",
        "public",
        "--type=merge",
        "-p",
        r#"{"spec":{"gatewayIP":"203.0.113.253"}}"#,
    ])?;
    let silent = "GatewayUnreachable: the router 203.0.113.253 of VipNetwork public does not answer on br0";
    admin.reads("vip doctor", false, &[silent, "fix: set gatewayIP"])?;
    admin.reads("vip explain 203.0.113.10", true, &[silent])?;
    let report: Value =
        serde_json::from_str(&admin.reads("doctor --no-probes -o json", false, &["203.0.113.253"])?)?;
    let mut findings = report["findings"].as_array().into_iter().flatten();
    let found = findings.find(|finding| finding["reason"] == "GatewayUnreachable").context("no finding")?;
    ensure!(
        found["severity"] == "error" && found["area"] == "vips" && found["object"] == "Node node-1",
        "{found}"
    );

    kubectl.ok(&["create", "deployment", "shop", "--image=registry.invalid/shop"])?;
    admin.reads(
        "tree",
        true,
        &["├─ nodes\n│ └─ Node node-1 Ready", "└─ Deployment shop 0/1 ready", "└─ Pod shop-"],
    )?;

    let text = Operator::new(&cluster, SERVER, Some("nobody"))?.reads(
        "doctor",
        true,
        &["nodes     ?", ": Forbidden: ", "also forbidden: ", " nodes;"],
    )?;
    ensure!(!text.contains(" ok "), "what was not seen is called well:\n{text}");
    let lost = Operator::new(&cluster, "https://192.0.2.250:1", Some("lost"))?;
    lost.reads("doctor", false, &["error    the API: ApiUnreachable", "vips      ?        not checked"])?;
    cluster.passed()
}

/// Each label or annotation is the first finding, and is removed again.
fn mistaken_labels_are_named(cluster: &Cluster, admin: &Operator<'_>) -> Result<()> {
    cluster.kubectl.ok(&["create", "service", "clusterip", "typo", "--clusterip=None"])?;
    cluster.kubectl.ok(&["patch", "service", "typo", "-p", r#"{"spec":{"selector":null}}"#])?;
    for (verb, object, key, value) in [
        ("label", "node/node-1", "litek8s.dev/relay", "yes"),
        ("annotate", "node/node-1", "netwrangler.dev/drain", "enabled"),
        ("label", "service/typo", "netwrangler.dev/ingress", "true"),
        ("label", "service/typo", "netwrangler.dev/egress", "true"),
    ] {
        cluster.kubectl.ok(&[verb, object, &format!("{key}={value}"), "--overwrite"])?;
        let cause = format!("{key} has the unknown value {value:?}");
        let text = admin.reads("doctor --no-probes", true, &[&cause])?;
        let first = text.lines().find(|line| line.starts_with("warning"));
        ensure!(first.is_some_and(|line| line.contains(&cause)), "{text}");
        cluster.kubectl.ok(&[verb, object, &format!("{key}-")])?;
    }
    cluster.kubectl.ok(&["delete", "service", "typo"]).map(drop)
}

mod long {
    use super::super::manifests::{dual_config, dual_service, long_endpoints, long_network};
    use super::*;

    #[tokio::test]
    async fn an_ipv6_vip_is_probed_by_its_node_and_from_outside() -> Result<()> {
        let cluster = Cluster::up("doctorsix", 1).await?;
        let (kubectl, admin) = (&cluster.kubectl, Operator::new(&cluster, SERVER, None)?);
        kubectl.apply(&list(&[
            dual_config(),
            long_network(),
            dual_service("web", &["2001:db8:113::10"]),
            long_endpoints("web", &[("node-1", "2001:db8:192::1")]),
        ]))?;
        admin.reads("doctor", false, &["VipRefuses: [2001:db8:113::10]:80"])?;
        let _web = cluster.responder(&NODE, 80)?;
        let answers = [
            "vips      ok       1 of 1 ready; 1 of 1 probes",
            "1 of 1 TCP ports are reachable from this machine",
        ];
        admin.reads("doctor --connect", true, &answers)?;
        cluster.run(&NODE, &["ip6tables", "-A", "INPUT", "-i", "eth1", "-p", "tcp", "-j", "DROP"])?;
        admin.reads("doctor --connect", false, &["VipUnreachable", "the firewall of node-1"])?;

        // Unlike ARP, neighbour discovery is answered only on the address's own link, so this needs no ping.
        for (spec, finding) in [
            (json!({"interface": "eth0"}), "WrongNetwork: the router 2001:db8:113::254"),
            (
                json!({"interface": "eth1", "gatewayIP": "2001:db8:113::253"}),
                "GatewayUnreachable: the router 2001:db8:113::253",
            ),
        ] {
            let patch = json!({"spec": spec}).to_string();
            kubectl.ok(&["patch", "vipnetwork", "public-ipv6", "--type=merge", "-p", &patch])?;
            admin.reads("vip doctor", false, &[finding])?;
        }
        cluster.passed()
    }

    #[tokio::test]
    async fn a_relay_that_does_not_forward_is_the_cause() -> Result<()> {
        let home = Home { nodes: 1, nat: Nat::FullyRandom, ..Home::default() };
        let cluster =
            Cluster::with("doctorrelay", Layout { homes: vec![home.clone(), home], ..Layout::homes() })
                .await?;
        let admin = Operator::new(&cluster, SERVER, None)?;
        let relayed = ["pairs: 2 direct, 1 relayed, 0 broken", "relays    ok"];
        admin.reads("doctor --no-probes", true, &relayed)?;

        // As Docker and ufw do.
        cluster.run(&Member::Server, &["iptables", "-P", "FORWARD", "DROP"])?;
        admin.reads(
            "doctor --no-probes",
            false,
            &["error    Node server: RelayFailed", "between node-1 and node-2", "1 broken"],
        )?;
        admin.reads("tree", true, &["to node-2 via server: the relay server does not forward"])?;
        admin.reads("vip doctor", false, &["RelayFailed"])?;
        cluster.passed()
    }
}
