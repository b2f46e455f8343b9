//! Without a server, a pod's connections leave through a live gateway pod or with its VIP, or not at all: from its first
//! packet after a boot, and when the nodes of the gateway pods die.

use std::net::TcpListener;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, within};
use litek8s_lab::{Layout, Member, Role};
use serde_json::json;

use super::{NODE_1, NODE_2, START_TIMEOUT, gateway, service, start, web_template, workload};
use crate::manifests::{config, list, network};

const VIP: &str = "203.0.113.10";
/// Two hosts that a node's default route leads to. The first is in the gateway's destination.
const BEHIND_GATEWAY: &str = "172.30.0.1";
const FAR_HOST: &str = "198.51.100.1";
/// The nodes of the gateway pods, and their addresses.
const GATEWAY_NODES: [Member; 2] = [NODE_2, Member::Node(3)];
const GATEWAY_SOURCES: [&str; 2] = ["192.0.2.2", "192.0.2.3"];
/// How long a pod that must not start is watched for.
const QUIET: Duration = Duration::from_secs(4);

/// A host that only some source addresses may connect to.
struct Destination {
    listener: TcpListener,
    allowed: &'static [&'static str],
}

impl Destination {
    fn listen(cluster: &Cluster, address: &str, allowed: &'static [&'static str]) -> Result<Self> {
        cluster
            .run(&Member::Outside, &["ip", "address", "replace", &format!("{address}/32"), "dev", "lo"])?;
        let listener =
            cluster.lab.namespace(&Member::Outside)?.run(|| TcpListener::bind((address, 8080)))??;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, allowed })
    }

    /// Checks the connections since the last call, and returns the source of the last one.
    fn check(&self) -> Option<String> {
        let mut last = None;
        while let Ok((_, peer)) = self.listener.accept() {
            let source = peer.ip().to_string();
            assert!(self.allowed.contains(&source.as_str()), "{source} has reached {:?}", self.listener);
            last = Some(source);
        }
        last
    }

    /// Waits for a new connection, and returns its source.
    fn await_connection(&self) -> Result<String> {
        self.check();
        within(START_TIMEOUT, "a connection", || self.check().context("none"))
    }
}

/// Runs a gateway pod on each of two nodes, and on the first node a pod with required egress that connects to both hosts.
fn deploy(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.apply(&list(&[config(), network()]))?;
    for (replicas, node) in (1..).zip(GATEWAY_NODES) {
        cluster.kubectl.ok(&["label", "node", &node.to_string(), "next=true"])?;
        gateway(cluster, "172.30.0.0/16", replicas, json!({"next": "true"}))?;
        cluster.kubectl.ok(&["cordon", &node.to_string()])?;
    }
    service(cluster, "client", "client", json!({"externalIPs": [VIP]}))?;
    cluster.kubectl.ok(&["label", "service", "client", "netwrangler.dev/egress=required"])?;
    let mut template = web_template("client");
    template["spec"]["nodeName"] = json!(NODE_1.to_string());
    template["spec"]["containers"][0]["args"][2] = json!(format!(
        "for to in {BEHIND_GATEWAY} {FAR_HOST}; do while :; do timeout 1 nc $to 8080; sleep 0.3; done & done; wait"
    ));
    workload(cluster, "Deployment", "client", 1, template)
}

#[tokio::test]
async fn gateways_and_required_egress_hold_without_a_server() -> Result<()> {
    let cluster = start("bootegress", Layout::lan(3)).await?;
    let (lab, file) = (&cluster.lab, cluster.lab.state_dir(&NODE_1).join("last-known.json"));
    let behind_gateway = Destination::listen(&cluster, BEHIND_GATEWAY, &GATEWAY_SOURCES)?;
    let far_host = Destination::listen(&cluster, FAR_HOST, &[VIP])?;
    deploy(&cluster)?;
    behind_gateway.await_connection()?;
    far_host.await_connection()?;
    within(START_TIMEOUT, "the VIP's pod and both gateway pods to be saved", || {
        let saved: serde_json::Value = serde_json::from_slice(&std::fs::read(&file)?)?;
        let pods = ["/facts/vips/0/endpoints/0", "/facts/gateways/0/pods/1"];
        ensure!(pods.iter().all(|pod| saved.pointer(pod).is_some()), "{saved}");
        Ok(())
    })?;
    super::sync_state_dir(&cluster, &NODE_1)?;

    lab.kill(Role::Apiserver, &Member::Server)?;
    lab.reboot(&NODE_1).await?;
    far_host.await_connection().context("egress after the boot")?;
    let used = behind_gateway.await_connection().context("the gateway after the boot")?;
    let closed = cluster.run(&NODE_1, &["nft", "list set inet netwrangler-ports closed-vips-ipv4"])?;
    ensure!(closed.contains(VIP), "{closed}");

    let used = usize::from(used == GATEWAY_SOURCES[1]);
    lab.power_off(&GATEWAY_NODES[used]).await?;
    ensure!(behind_gateway.await_connection().context("the other gateway pod")? == GATEWAY_SOURCES[1 - used]);
    lab.power_off(&GATEWAY_NODES[1 - used]).await?;
    within(START_TIMEOUT, "the gateway to close", || {
        let routes = cluster.run(&NODE_1, &["ip", "route", "show", "table", "200"])?;
        ensure!(routes.starts_with("unreachable") && routes.lines().count() == 1, "{routes}");
        Ok(())
    })?;

    lab.kill(Role::Agent, &NODE_1)?;
    std::fs::write(&file, [0; 512])?;
    std::fs::File::open(&file)?.sync_all()?;
    lab.reboot(&NODE_1).await?;
    std::thread::sleep(QUIET);
    ensure!(lab.running_pods(&NODE_1)?.is_empty(), "a pod runs while the gateways are unknown");
    lab.revive_server().await?;
    far_host.await_connection().context("the server is back")?;
    behind_gateway.check();
    cluster.passed()
}
