//! Virtual IPs with real packets: which node answers, the route of replies, moves that follow the endpoints, and
//! crashes.

use anyhow::{Result, bail, ensure};
use litek8s_compat::{Background, Cluster, Counters, KernelWatch, Traffic, eventually, nothing_in_force};
use litek8s_lab::{Member, Role};
use serde_json::json;

use super::manifests::{classed, config, endpoints, list, network, pooled, service};
use super::shared_cluster::Scenario;

const NODES: [(&str, &str); 3] = [("node-1", "192.0.2.1"), ("node-2", "192.0.2.2"), ("node-3", "192.0.2.3")];
const ADDRESSES: [&str; 3] = ["203.0.113.10", "203.0.113.11", "203.0.113.12"];

/// A cluster with a responder on every node, and a Service whose VIPs are in place.
pub(super) async fn serving(name: &str, nodes: u8, addresses: &[&str]) -> Result<(Cluster, Vec<Background>)> {
    let cluster = Cluster::up(name, nodes).await?;
    let responders = serve(&cluster, nodes, addresses)?;
    Ok((cluster, responders))
}

/// Starts a responder on every node, and creates a Service with endpoints on the first `nodes` of them.
fn serve(cluster: &Cluster, nodes: u8, addresses: &[&str]) -> Result<Vec<Background>> {
    let responders: Result<Vec<_>> =
        cluster.lab.topology().agents().into_iter().map(|node| cluster.responder(&node, 80)).collect();
    let slice = endpoints("web", &NODES[..usize::from(nodes)]);
    cluster.kubectl.apply(&list(&[config(), network(), service("web", addresses), slice]))?;
    for address in addresses {
        eventually("every address to be in place", || cluster.holder(address))?;
    }
    responders
}

pub(crate) const SCENARIOS: &[&dyn Scenario] = &[
    &every_vip_answers_from_outside_and_replies_leave_by_its_interface,
    &a_service_of_type_load_balancer_gets_its_annotated_addresses,
    &vips_leave_a_node_whose_endpoints_go_away,
    &a_deleted_service_leaves_nothing_on_its_nodes,
    &a_vip_created_again_is_announced_and_answers,
    &addresses_return_to_their_services_and_the_pool_is_the_limit,
];

fn every_vip_answers_from_outside_and_replies_leave_by_its_interface(cluster: &Cluster) -> Result<()> {
    let _responders = serve(cluster, 3, &ADDRESSES)?;
    let seen = Counters::new(
        cluster,
        &Member::Outside,
        "prerouting",
        &[
            ("right", "iifname eth1 ip saddr 203.0.113.0/24 tcp sport 80"),
            ("wrong", "iifname != eth1 ip saddr 203.0.113.0/24"),
        ],
    )?;
    let mut holders = std::collections::BTreeSet::new();
    for address in ADDRESSES {
        let holder = cluster.holder(address)?;
        let answer = eventually("an answer", || cluster.ask_from_outside(&format!("http://{address}/")))?;
        ensure!(answer == holder, "{address} is on {holder}, and {answer} answers");
        // This also covers replies of the node itself, which never pass the prerouting hook.
        cluster.run(&Member::Outside, &["ping", "-n", "-c1", "-W20", "-I", "198.51.100.1", address])?;
        holders.insert(holder);
    }
    ensure!(holders.len() == 3, "three addresses on {holders:?}");
    ensure!(seen.read(cluster, "right")? > 0);
    ensure!(seen.read(cluster, "wrong")? == 0, "replies left by another interface");
    let table = cluster.kubectl.ok(&["get", "vipaddresses", "-A"])?;
    for column in ["NAMESPACE", "NAME", "NETWORK", "NODE", "VIRTUAL IP", "TABLE", "PRIORITY", "AGE"] {
        ensure!(table.contains(column), "no column {column}:\n{table}");
    }
    Ok(())
}

fn a_service_of_type_load_balancer_gets_its_annotated_addresses(cluster: &Cluster) -> Result<()> {
    let _responders = serve(cluster, 1, &["203.0.113.10"])?;
    let balanced = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "lb", "annotations": {"netwrangler.dev/addresses": "203.0.113.20, 203.0.113.21"},
            "labels": {"netwrangler.dev/ingress": "enabled"}},
        "spec": {"type": "LoadBalancer", "loadBalancerClass": "netwrangler.dev/vip", "ports": [{"port": 80}]},
    });
    cluster.kubectl.apply(&list(&[balanced, endpoints("lb", &NODES[..1])]))?;
    cluster.api().await_that(&["service", "lb"], "the status to name both addresses", |object| {
        let ingress = object["status"]["loadBalancer"]["ingress"].clone();
        let addresses: Vec<_> =
            ingress.as_array().into_iter().flatten().map(|one| one["ip"].clone()).collect();
        if addresses == ["203.0.113.20", "203.0.113.21"] { Ok(()) } else { bail!("{ingress}") }
    })?;
    for address in ["203.0.113.20", "203.0.113.21"] {
        eventually("an answer", || cluster.ask_from_outside(&format!("http://{address}/")))?;
    }
    // A Service without a class waits for the node's port 80, which the responder has. Once the VipConfig asks for such
    // Services, it gets an address from the pool.
    cluster.kubectl.apply(&list(&[pooled("plain"), endpoints("plain", &NODES[..1])]))?;
    cluster.api().await_that(&["service", "plain"], "the conflict on the node's port", |object| {
        let status = object["status"].to_string();
        ensure!(status.contains("PortConflict"), "{status}");
        Ok(())
    })?;
    let mut ours = config();
    ours["spec"]["defaultLoadBalancer"] = true.into();
    cluster.kubectl.apply(&ours.to_string())?;
    let answer = eventually("an answer from an address of the pool", || {
        let shown = cluster.kubectl.ok(&["get", "service", "plain"])?;
        ensure!(shown.contains(" 203.0.113.200 "), "{shown}");
        cluster.ask_from_outside("http://203.0.113.200/")
    });
    ensure!(answer? == "node-1");
    Ok(())
}

fn addresses_return_to_their_services_and_the_pool_is_the_limit(cluster: &Cluster) -> Result<()> {
    let mut limited = network();
    limited["spec"]["poolOnly"] = serde_json::Value::Null;
    cluster.kubectl.apply(&list(&[config(), limited, service("outside", &["203.0.113.10"])]))?;
    let gets = |service: serde_json::Value, address: &str| {
        cluster.kubectl.apply(&service.to_string())?;
        let name = service["metadata"]["name"].as_str().unwrap_or_default();
        cluster.api().await_value(&["service", name], "{.status.loadBalancer.ingress[*].ip}", address)
    };
    gets(classed("web"), "203.0.113.200")?;
    gets(classed("admin"), "203.0.113.201")?;
    cluster.kubectl.ok(&["delete", "service", "web", "admin"])?;
    gets(classed("new"), "203.0.113.202")?;
    gets(classed("admin"), "203.0.113.201")?;
    gets(classed("web"), "203.0.113.200")?;
    let mut restored = classed("restored");
    restored["metadata"]["annotations"] = json!({"netwrangler.dev/previous-addresses": "203.0.113.207"});
    gets(restored, "203.0.113.207")?;
    let recorded = "203.0.113.200 203.0.113.201 203.0.113.202 203.0.113.207";
    cluster.api().await_value(&["vipnetwork/public"], "{.status.allocations[*].address}", recorded)?;
    cluster.api().await_condition(&["service/outside"], "netwrangler.dev/VipsReady", "OutsidePool")
}

fn vips_leave_a_node_whose_endpoints_go_away(cluster: &Cluster) -> Result<()> {
    let _responders = serve(cluster, 2, &ADDRESSES[..2])?;
    cluster.kubectl.apply(&endpoints("web", &NODES[1..2]).to_string())?;
    for address in &ADDRESSES[..2] {
        eventually("node-2 to hold it", || match cluster.holder(address)?.as_str() {
            "node-2" => Ok(()),
            other => bail!("{other} holds {address}"),
        })?;
        eventually("node-2 to answer", || {
            match cluster.ask_from_outside(&format!("http://{address}/"))?.as_str() {
                "node-2" => Ok(()),
                other => bail!("{other} answers"),
            }
        })?;
    }
    nothing_in_force(cluster, &Member::Node(1))?;
    Ok(())
}

fn a_deleted_service_leaves_nothing_on_its_nodes(cluster: &Cluster) -> Result<()> {
    let _responders = serve(cluster, 1, &ADDRESSES)?;
    cluster.kubectl.ok(&["delete", "service", "web"])?;
    nothing_in_force(cluster, &Member::Node(1))?;
    // The node releases the address first, and the VipAddress is deleted after the node has reported that.
    eventually("the VipAddresses to be gone", || match cluster.vips()?.as_slice() {
        [] => Ok(()),
        left => bail!("{left:?}"),
    })?;
    Ok(())
}

#[tokio::test]
async fn traffic_outlives_the_agent_and_its_restart_writes_nothing() -> Result<()> {
    let (cluster, _responders) = serving("vipagent", 1, &ADDRESSES[..2]).await?;
    let node = Member::Node(1);
    let url = format!("http://{}/", ADDRESSES[0]);
    eventually("an answer", || cluster.ask_from_outside(&url))?;
    let traffic = Traffic::start(&cluster.lab, &Member::Outside, &url, Some("198.51.100.1"))?;
    traffic.await_answers(20)?;
    cluster.lab.kill(Role::Agent, &node)?;
    traffic.await_answers(50)?;

    let watch = KernelWatch::start(&cluster, &node)?;
    cluster.lab.revive().await?;
    // A new address shows that the new agent is working. The monitor has recorded everything that it did before.
    cluster.kubectl.apply(&service("web", &ADDRESSES).to_string())?;
    eventually("the new address to be in place", || cluster.holder(ADDRESSES[2]))?;
    traffic.await_answers(20)?;
    let (answered, failed) = traffic.stop();
    ensure!(failed.is_empty(), "{} failed beside {answered}: {failed:#?}", failed.len());
    let touched = watch.touched(&ADDRESSES[..2])?;
    ensure!(touched.is_empty(), "touched:\n{}", touched.join("\n"));

    // The watch does report changes of its first and last moment.
    let watch = KernelWatch::start(&cluster, &node)?;
    let changes = "ip route add blackhole 198.18.0.1 && nft add table inet other-198.18.0.1";
    cluster.run(&node, &["sh", "-c", changes])?;
    let touched = watch.touched(&["198.18.0.1"])?;
    ensure!(touched.len() == 2, "{touched:?}");
    cluster.passed()
}

fn a_vip_created_again_is_announced_and_answers(cluster: &Cluster) -> Result<()> {
    let _responders = serve(cluster, 2, &ADDRESSES[..1])?;
    let url = format!("http://{}/", ADDRESSES[0]);
    let first = eventually("an answer", || cluster.ask_from_outside(&url))?;
    let other = if first == "node-1" { &NODES[1..2] } else { &NODES[..1] };
    // The router's neighbour entry still points to the old node. Only an announcement corrects it at once.
    cluster.kubectl.apply(&endpoints("web", other).to_string())?;
    eventually("the other node to answer", || match cluster.ask_from_outside(&url)? {
        answer if answer == other[0].0 => Ok(()),
        answer => bail!("{answer} answers"),
    })?;
    Ok(())
}
