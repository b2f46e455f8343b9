//! `litek8s vip diff`: prints what an agent would change on this machine now. It changes nothing.
//!
//! It compiles the same [`NodePlan`] as the agent. What only a running agent knows, such as the VIPs that are in their
//! grace period, is taken from the kernel and the saved state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail, ensure};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use litek8s_client::{Object, Selector, Source, transport};
use litek8s_command::output::printable;
use litek8s_crds::VipAddress;
use litek8s_crds::attachment::RouterState;
use litek8s_kernel::{Kernel, ManagedTable, Netns};
use litek8s_plan::{Facts, Observed, Plan, Vip};
use serde::Serialize;

use crate::change::Change;
use crate::options::DiffOptions;
use crate::probe_results::RouterStates;
use crate::probe_targets::Router;
use crate::vip::dataplane::{NextHops, Writers};
use crate::vip::handover;
use crate::vip::index::{Index, Seen};
use crate::vip::ledger::Ledger;
use crate::vip::node_plan::{Inputs, NodePlan, Part, TableId};
use crate::vip::state::StateFile;
use crate::vip::unguarded::{self, Guard};

/// Prints the differences between the API objects and this machine's kernel state, one change per line, in the syntax
/// of `ip` and `nft`.
///
/// # Errors
/// When the API or the kernel cannot be read, when this machine is not the named node, or when there is a difference.
pub fn diff(options: DiffOptions) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let format = options.output.format;
        let report = compare(options).await.map_err(litek8s_command::advise)?;
        format.print(&report, &report)?;
        match report.changes.len() + usize::from(!report.port_filter_changes.is_empty()) {
            0 => Ok(()),
            1 => bail!("a change is pending: check that the agent is running, and see its log"),
            count => bail!("{count} changes are pending: check that the agent is running, and see its log"),
        }
    })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    /// The number of VIPs that the kernel should have.
    vips: usize,
    problems: Vec<Problem>,
    changes: Vec<String>,
    /// The agent applies these in one transaction.
    port_filter_changes: Vec<String>,
}

/// Why a VIP is not configured, or not completely.
#[derive(Serialize)]
struct Problem {
    vip: String,
    reason: String,
    message: String,
}

impl Problem {
    fn new(vip: &str, reason: &str, message: &impl ToString) -> Self {
        Self { vip: vip.to_owned(), reason: reason.to_owned(), message: message.to_string() }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Problem { vip, reason, message } in &self.problems {
            writeln!(f, "# {vip}: {reason}: {}", printable(message))?;
        }
        for change in self.changes.iter().chain(&self.port_filter_changes) {
            writeln!(f, "{change}")?;
        }
        if self.changes.is_empty() && self.port_filter_changes.is_empty() {
            writeln!(f, "# {} VIPs; the kernel's state is up to date", self.vips)?;
        }
        Ok(())
    }
}

/// A client, and the addresses of the servers.
async fn connect(options: &DiffOptions) -> anyhow::Result<(Client, BTreeSet<IpAddr>)> {
    let source = options.source()?;
    if matches!(source, Source::Joined(_)) && options.client.context().is_none() {
        return source.client().await;
    }
    let config = options.client.config().await?;
    let host = config.cluster_url.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
    let found = tokio::net::lookup_host((host, 0)).await.into_iter().flatten();
    Ok((transport::command_client(config)?, found.map(|server| server.ip()).collect()))
}

async fn compare(options: DiffOptions) -> anyhow::Result<Report> {
    let (client, servers) = connect(&options).await?;
    let kernel = Kernel::open(Netns::current()?).context("the kernel cannot be used (root is needed)")?;
    let mut observed = kernel.observe().await.context("read the kernel")?;
    Ledger::open(&options.state_dir).sort_out(&mut observed);
    let mut index = read(&client, &options.node, &observed).await?;
    index.api_servers(servers);
    let (mut facts, unusable) = index.facts();
    let together = index.candidates(&[]).into_iter().filter(|candidate| candidate.is_anycast());
    facts.vips.extend(together.map(|candidate| candidate.vip));
    facts.see(&observed);
    let conflicts = index.conflicts();
    facts.vips.retain(|vip| !conflicts.contains_key(&vip.name));
    NextHops::default().resolve(&kernel, &mut facts, &observed).await?;
    let writers = Writers::open(&Netns::current()?)?;
    let plan = compile(facts, &index, &observed, &kernel, &writers, &options.state_dir).await?;
    let mut problems = Vec::new();
    problems.extend(unusable.iter().map(|(vip, (reason, message))| Problem::new(vip, reason, message)));
    problems.extend(conflicts.iter().map(|(vip, message)| Problem::new(vip, "AddressConflict", message)));
    for (vip, found) in &plan.vips.problems {
        problems.extend(found.iter().map(|problem| Problem::new(vip, problem.reason(), problem)));
    }
    let (mut changes, mut port_filter_changes) = (Vec::new(), Vec::new());
    for stage in &plan.stages {
        let list = if stage.part == Part::Ports { &mut port_filter_changes } else { &mut changes };
        list.extend(writers.pending(stage, &observed).await.context("read the kernel")?);
    }
    changes.extend(litek8s_plan::diff(&plan.vips.desired, &observed).iter().map(ToString::to_string));
    changes.extend(pending_of_tasks(&plan, &index).await.context("read the kernel")?);
    Ok(Report { vips: plan.vips.desired.addresses.len(), problems, changes, port_filter_changes })
}

async fn compile(
    facts: Facts,
    index: &Index,
    observed: &Observed,
    kernel: &Kernel,
    writers: &Writers,
    state_dir: &Path,
) -> anyhow::Result<NodePlan> {
    let saved = StateFile::new(state_dir).load().filter(|known| !known.rebooted).map(|known| known.saved);
    let table = writers.table(TableId::Handover).read().await.context("read the kernel")?;
    let listed =
        table.iter().flat_map(handover::draining).filter_map(|(vip, link)| index.exclusive_vip(vip, link));
    let saved_drains = saved.iter().flat_map(|saved| &saved.drains).map(|drain| drain.vip.clone());
    let drains: BTreeMap<IpAddr, Vip> = listed.chain(saved_drains).map(|vip| (vip.address(), vip)).collect();
    let in_grace: BTreeSet<IpAddr> = table.iter().flat_map(handover::in_grace).collect();
    let in_grace: Vec<Vip> =
        facts.vips.iter().filter(|vip| in_grace.contains(&vip.address())).cloned().collect();
    let filters = index.filters();
    let inputs = Inputs {
        index,
        filters: &filters,
        client_gateways: &index.client_gateways(&facts, saved.as_ref().map(|saved| &saved.client_gateways)),
        routers: &routers(kernel, facts.vips.iter().chain(drains.values()), observed).await?,
        draining: &Vec::from_iter(drains.values()),
        in_grace: &Vec::from_iter(&in_grace),
        hidden: &writers.inherited_hidden,
    };
    let vips = Plan::compile(&facts, &filters);
    Ok(NodePlan::compile(facts, vips, &inputs, observed))
}

/// The routers of the routed VIPs, according to the kernel's neighbour table.
async fn routers(
    kernel: &Kernel,
    vips: impl Iterator<Item = &Vip>,
    observed: &Observed,
) -> anyhow::Result<RouterStates> {
    let routed = vips.filter(|vip| vip.is_routed() || vip.detected);
    let links: BTreeMap<IpAddr, String> =
        routed.filter_map(|vip| Some((vip.gateway?, vip.interface.clone()))).collect();
    let macs = kernel.hardware_addresses(&links).await.context("find the routers")?;
    let states = links.into_iter().filter_map(|(address, interface)| {
        let index = observed.interfaces.get(&interface)?.index;
        Some((Router { interface, index, address }, RouterState::Answers(*macs.get(&address)?)))
    });
    Ok(states.collect())
}

/// The changes of the tables that tasks write. Whether those are needed right now is known only to the agent, so a
/// missing one is no difference.
async fn pending_of_tasks(plan: &NodePlan, index: &Index) -> anyhow::Result<Vec<String>> {
    let (namespace, filters, mut changes) = (Netns::current()?, index.filters(), Vec::new());
    if plan.vips.desired.addresses.is_empty() {
        changes.extend(handover::ForwardingTables::open(&namespace)?.pending_removal().await?);
    }
    let new_pods = ManagedTable::open(&namespace, unguarded::TABLE)?;
    if new_pods.read().await?.is_some() {
        let guard = Guard::new(index, &filters, &plan.facts);
        changes.extend(new_pods.pending((!filters.pod_networks.is_empty()).then(|| guard.table())).await?);
    }
    Ok(changes)
}

/// Reads the node's objects, after checking that this machine is that node.
async fn read(client: &Client, name: &str, observed: &Observed) -> anyhow::Result<Index> {
    let nodes: Vec<Seen> = all::<Node>(client).await?.iter().map(Seen::of).collect();
    let Some(node) = nodes.iter().find(|node| node.name == name) else {
        bail!("there is no Node {name}: see `kubectl get nodes`")
    };
    let own = &node.addresses;
    let here = |address: &IpAddr| {
        let mut all = observed.interfaces.values().flat_map(|interface| &interface.foreign);
        all.any(|network| network.addr() == *address)
    };
    let found: Vec<IpAddr> = own.iter().copied().filter(here).collect();
    if found.is_empty() {
        ensure!(!own.is_empty(), "Node {name} has no InternalIP");
        let own: Vec<String> = own.iter().map(ToString::to_string).collect();
        bail!(
            "this machine is not Node {name}: it has no interface with {}; run this command on that node",
            own.join(" or ")
        )
    }
    let mut index = Index::new(name, &found);
    index.node(Change::Reset(nodes));
    let placements: Vec<VipAddress> = all(client).await?;
    index.address(Change::Reset(placements.clone()));
    index.placement(Change::Reset(placements.into_iter().map(Arc::new).collect()));
    index.network(Change::Reset(all(client).await?));
    index.config(Change::Reset(all(client).await?));
    index.gateway(Change::Reset(all(client).await?));
    index.route(Change::Reset(all(client).await?));
    index.guard(Change::Reset(all(client).await?));
    Ok(index)
}

async fn all<K: Object>(client: &Client) -> anyhow::Result<Vec<K>> {
    litek8s_client::list(client, Selector::all())
        .await
        .with_context(|| format!("failed to list {}", K::plural(&())))
}
