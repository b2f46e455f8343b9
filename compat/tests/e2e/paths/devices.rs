//! Machines on a home's LAN that are no nodes, reached from other sites. Both homes use 10.99.0.0/24.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Home, Layout, Member, Role};
use serde_json::json;

use super::{ONE, TWO};
use crate::hardening::blocks;
use crate::homes::{GUARD, Mesh, pod};

const PAGE: &str = include_str!("../../../../docs/networking/home-devices.md");
const SERVER: Member = Member::Server;
const DEVICE: &str = "10.99.0.200";

/// Creates a Service for port 80 of the device on a node's LAN, and returns its cluster IP and node port.
fn publish(cluster: &Cluster, name: &str, node: &Member) -> Result<(String, String)> {
    let example = blocks(PAGE, "yaml")[0];
    cluster.kubectl.apply(&example.replace("nas", name).replace("node-1", &node.to_string()))?;
    cluster.kubectl.ok(&["patch", "service", name, "--patch", r#"{"spec": {"type": "NodePort"}}"#])?;
    let field =
        |path: &str| cluster.kubectl.ok(&["get", "service", name, "-o", &format!("jsonpath={{{path}}}")]);
    Ok((field(".spec.clusterIP")?, field("..nodePort")?))
}

/// Waits for an answer. One from another machine is a failure at once.
fn reaches(cluster: &Cluster, from: &Member, address: &str, device: &Member) -> Result<()> {
    let what = format!("{from} to reach {device}");
    let answer = within(GUARD, &what, || cluster.ask(from, &format!("http://{address}/"), None))?;
    ensure!(answer == device.to_string(), "{from} has reached {answer} instead of {device}");
    Ok(())
}

#[tokio::test]
async fn a_published_device_is_reached_from_every_site_and_nothing_else_is() -> Result<()> {
    let homes = vec![Home { nodes: 1, ..Home::default() }; 2];
    let mesh = Mesh::up("pathdevices", Layout { homes, ..Layout::homes() }, &[ONE, TWO, SERVER]).await?;
    let cluster = &mesh.cluster;
    let nas = cluster.lab.add_host("nas", &Member::Home(1), 200).await?;
    let printer = cluster.lab.add_host("printer", &Member::Home(2), 200).await?;
    let _servers =
        [cluster.responder(&nas, 80)?, cluster.responder(&nas, 81)?, cluster.responder(&printer, 80)?];
    mesh.all_ask()?;
    let ((of_nas, port), (of_printer, _)) =
        (publish(cluster, "nas", &ONE)?, publish(cluster, "printer", &TWO)?);
    for node in [SERVER, ONE, TWO] {
        for client in [pod(&node), node] {
            reaches(cluster, &client, &of_nas, &nas)?;
            reaches(cluster, &client, &of_printer, &printer)?;
        }
    }
    reaches(cluster, &Member::Outside, &format!("192.0.2.250:{port}"), &nas)?;
    reaches(cluster, &Member::Home(1), &format!("10.99.0.2:{port}"), &nas)?;
    ensure!(cluster.answer(&pod(&SERVER), &format!("http://{of_nas}/client"))? == "10.99.0.2");
    ensure!(cluster.ask(&pod(&SERVER), &format!("http://{DEVICE}/"), None).is_err(), "without the Service");

    // The device's node decides what is published, whatever the sending node asks for.
    let redirect = "table ip other { chain out { type nat hook output priority -120; ip daddr $0 tcp dport 80 dnat to 10.99.0.200:$1; }; }";
    for (port, is_published) in [("80", true), ("81", false)] {
        let rules = redirect.replace("$0", &of_nas).replace("$1", port);
        cluster.run(&SERVER, &["nft", &format!("add table ip other; delete table ip other; {rules}")])?;
        if is_published {
            reaches(cluster, &SERVER, &of_nas, &nas)?;
        } else {
            ensure!(cluster.ask(&SERVER, &format!("http://{of_nas}/"), None).is_err(), "port {port} is open");
        }
    }

    let egress = |ports| {
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "out"},
        "spec": {"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": [{"ipBlock": {"cidr": "10.99.0.200/32"}}], "ports": ports}]}})
    };
    cluster.kubectl.apply(&egress(json!([{"port": 81}])).to_string())?;
    within(GUARD, "the policy", || {
        ensure!(cluster.ask(&pod(&SERVER), &format!("http://{of_nas}/"), None).is_err());
        Ok(())
    })?;
    cluster.kubectl.apply(&egress(json!([{"port": 80}])).to_string())?;
    reaches(cluster, &pod(&SERVER), &of_nas, &nas)?;
    cluster.kubectl.ok(&["delete", "networkpolicy", "out"])?;

    // A gateway pod at home that masquerades leads to all ports of the device.
    let masquerade = "sysctl -qw net.ipv4.ip_forward=1 &&
        nft 'table ip nat { chain out { type nat hook postrouting priority 100; masquerade; }; }'";
    cluster.run(&pod(&ONE), &["sh", "-c", masquerade])?;
    cluster.kubectl.ok(&[
        "label",
        "--overwrite",
        "pod",
        "node-1",
        "app=edge",
        "netwrangler.dev/gateway=enabled",
    ])?;
    cluster.kubectl.apply(blocks(PAGE, "yaml")[1])?;
    reaches(cluster, &pod(&SERVER), &format!("{DEVICE}:81"), &nas)?;
    reaches(cluster, &pod(&ONE), &format!("{DEVICE}:81"), &nas)?;
    reaches(cluster, &pod(&TWO), DEVICE, &printer)?;
    reaches(cluster, &pod(&SERVER), &of_printer, &printer)?;

    // Without its Node, the NAS is not mistaken for the printer, which has the same address in the second home.
    cluster.lab.kill(Role::Agent, &ONE)?;
    cluster.kubectl.ok(&["delete", "node", "node-1"])?;
    let ask = || cluster.ask(&pod(&TWO), &format!("http://{of_nas}/"), None).ok();
    within(GUARD, "the Service to stop answering", || {
        let answers = [ask(), ask(), ask()];
        ensure!(answers.iter().all(Option::is_none), "{answers:?}");
        Ok(())
    })?;
    cluster.passed()
}
