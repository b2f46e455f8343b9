//! How long a VIP without pods is unanswered after its node dies. A client behind the router asks every millisecond. In
//! some cases the node also runs the leading controllers or API server. Each case has a dev cluster of its own.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use litek8s_lab::{
    Answerers, Cable, Lab, LabOptions, Layout, Member, Observer, Replica, Role, Seen, Segment,
};
use serde_json::Value;

use crate::client::{Connection, Target as Peer};
use crate::latency::Latencies;
use crate::report::Report;
use crate::scenario::moves::{AFTER, VIP, count, holder, shell};
use crate::scenario::objects;

/// How long it takes until all neighbours have learned the new location of a VIP.
const SETTLED: Duration = Duration::from_secs(3);
/// The longest timer involved, the agents' renewal. The deaths are spread evenly over it.
const PHASES: Duration = Duration::from_millis(1990);
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/netwrangler-controllers";

/// What happens besides the node's death.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Besides {
    Nothing,
    /// Every node runs a replica of the controllers, and the leading one dies with it.
    LeadingControllers,
    /// The leader of three API servers, which runs the built-in controllers, dies with it.
    LeadingServer,
    /// The node and a neighbour have got new addresses before.
    AddressChange,
}

/// The name, the number of nodes, and the circumstance.
const CASES: [(&str, u8, Besides); 6] = [
    ("three nodes", 3, Besides::Nothing),
    ("three nodes, after an address change", 3, Besides::AddressChange),
    ("three nodes, with the leading controllers", 3, Besides::LeadingControllers),
    ("three nodes, with the leading API server", 3, Besides::LeadingServer),
    ("two nodes", 2, Besides::Nothing),
    ("two nodes, with the leading controllers", 2, Besides::LeadingControllers),
];

/// Lets the VIP's node die `rounds` times in each case.
///
/// # Errors
/// If a cluster does not start, or the VIP does not come back.
pub(crate) async fn failover(report: &mut Report, binary: &Path, rounds: u32) -> anyhow::Result<()> {
    report.note(format!("Each case has {rounds} rounds."));
    let mut overlap = 0;
    for (name, nodes, besides) in CASES {
        eprintln!("a node dies: {name}");
        let servers = if besides == Besides::LeadingServer { 3 } else { 1 };
        let (layout, program) = (Layout { servers, ..Layout::lan(nodes) }, binary.to_owned());
        let lab =
            Lab::up(LabOptions { name: "benchfail".to_owned(), layout, program, suite: true, disks: None })
                .await?;
        let result = measure(&lab, besides, rounds).await;
        let result = result.with_context(|| format!("{name}\n{}", litek8s_lab::logs(lab.topology().name())));
        lab.down()?;
        let mut gaps = Latencies::default();
        for seen in result? {
            gaps.record(seen.gap());
            overlap += seen.overlap();
        }
        report.add(name, gaps.percentile(50), "ms", Some(gaps.percentile(100)));
    }
    report.add("two nodes answer at once, in all rounds together", count(overlap), "ms", None);
    Ok(())
}

async fn measure(lab: &Lab, besides: Besides, rounds: u32) -> anyhow::Result<Vec<Seen>> {
    let mut connection = connect(lab).await?;
    let everywhere = objects::on_nodes(lab.topology().layout().nodes);
    objects::configure(&mut connection).await?;
    objects::publish(&mut connection, "web", &[VIP.to_owned()], &everywhere).await?;
    objects::open_other_ports(&mut connection, "web").await?;
    let _answerers = Answerers::start(lab, VIP)?;
    let (mut replicas, mut results) = (BTreeMap::new(), Vec::new());
    for round in 0..rounds {
        if besides == Besides::LeadingControllers {
            for node in lab.topology().nodes() {
                if let Entry::Vacant(entry) = replicas.entry(node.to_string()) {
                    entry.insert(Replica::start(lab, &node)?);
                }
            }
            let leader = leading_controllers(lab).await?;
            let only: Vec<_> = everywhere.iter().filter(|(node, _)| *node == leader).cloned().collect();
            objects::set_endpoints(&mut connection, "web", &only).await?;
            await_holder(lab, |node| node == leader).await?;
            objects::set_endpoints(&mut connection, "web", &everywhere).await?;
        }
        let name = await_holder(lab, |_| true).await?;
        let node: Member = name.parse().map_err(anyhow::Error::msg)?;
        let neighbour = lab.topology().nodes().find(|other| *other != node).context("a second node")?;
        let renumbered =
            if besides == Besides::AddressChange { vec![node.clone(), neighbour] } else { Vec::new() };
        renumber(lab, &renumbered).await?;
        tokio::time::sleep(SETTLED + PHASES * round / rounds).await;
        let server = if besides == Besides::LeadingServer { Some(leading_server(lab).await?) } else { None };

        let observer = Observer::start(lab, VIP)?;
        let cables = [Segment::Public, Segment::Lan].map(|segment| Cable { member: node.clone(), segment });
        for cable in &cables {
            lab.cut(cable).await?;
        }
        if let Some(server) = &server {
            lab.kill(Role::Apiserver, server)?;
        }
        drop(replicas.remove(&name));
        lab.kill(Role::Agent, &node)?;
        await_holder(lab, |other| other != name).await?;
        tokio::time::sleep(AFTER).await;
        let seen = observer.stop();
        ensure!(seen.holders().len() == 2, "a dead node's VIP was answered by {:?}", seen.holders());
        eprintln!("  {name}: {:?}", seen.gap());
        results.push(seen);

        // Removes what a machine loses when it is switched off.
        shell(lab, &node, &format!("ip addr flush dev eth1 to {VIP}; nft flush ruleset"))?;
        for cable in &cables {
            lab.heal(cable).await?;
        }
        lab.revive().await?;
    }
    Ok(results)
}

async fn connect(lab: &Lab) -> anyhow::Result<Connection> {
    Peer::from_kubeconfig(&lab.kubeconfig())?.connect().await
}

/// Reads `path` until `find` finds something in it. A connection may end with its server, so errors are repeated.
async fn await_in<T>(lab: &Lab, path: &str, find: impl Fn(&Value) -> Option<T>) -> anyhow::Result<T> {
    let (mut connection, mut found) = (None, None);
    objects::until(path, async || {
        if connection.is_none() {
            connection = connect(lab).await.ok();
        }
        let Some(open) = &mut connection else { return Ok(false) };
        match open.get(path).await {
            Ok(body) => found = find(&serde_json::from_slice(&body)?),
            Err(_) => connection = None,
        }
        Ok(found.is_some())
    })
    .await?;
    found.context("nothing was found")
}

/// The node that holds the VIP, once that is a wanted one.
async fn await_holder(lab: &Lab, is_wanted: impl Fn(&str) -> bool) -> anyhow::Result<String> {
    let find = |list: &Value| holder(list["items"].as_array()?).filter(|node| is_wanted(node));
    await_in(lab, &format!("{}/vipaddresses", objects::SUITE), find).await
}

/// The node of the replica that holds the Lease.
async fn leading_controllers(lab: &Lab) -> anyhow::Result<String> {
    await_in(lab, LEASE, |lease| {
        let mut parts = lease["spec"]["holderIdentity"].as_str()?.split(';');
        parts.find_map(|part| part.strip_prefix("node=")).map(str::to_owned)
    })
    .await
}

/// The leader, once all servers are live members.
async fn leading_server(lab: &Lab) -> anyhow::Result<Member> {
    await_in(lab, "/v1-litek8s/servers/:members", |list| {
        let servers =
            list["servers"].as_array().filter(|all| all.iter().all(|server| server["live"] == true))?;
        servers.iter().find(|server| server["role"] == "leader")?["name"].as_str()?.parse().ok()
    })
    .await
}

/// Gives the nodes new addresses, and waits until their Nodes show them.
async fn renumber(lab: &Lab, nodes: &[Member]) -> anyhow::Result<()> {
    for node in nodes {
        let address = lab.renumber(node).await?.to_string();
        await_in(lab, &format!("/api/v1/nodes/{node}"), |object| {
            object["status"]["addresses"]
                .as_array()?
                .iter()
                .any(|found| found["address"] == address)
                .then_some(())
        })
        .await?;
    }
    Ok(())
}
