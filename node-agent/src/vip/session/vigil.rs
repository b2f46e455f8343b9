//! Maintains the agent's own Lease, renewed every two seconds, and monitors other nodes. The Lease reports which of
//! them are unreachable.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta, OwnerReference};
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, Client};
use litek8s_client::FIELD_MANAGER;
use litek8s_client::diagnostics::Diagnostics;
use litek8s_crds::{VipAddress, names};
use litek8s_kernel::{Asker, Prober};
use litek8s_podspec::failover;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::watches::News;
use crate::change::Change;
use crate::probe_results::{LeaseReport, MonitoredNode, VipProbe, VipProbes, send_if_changed};
use crate::vip::fitness::Says;
use crate::vip::metrics::AgentMetrics;
use crate::vip::neighbours::Neighbours;
use crate::vip::owner::Event;
use crate::vip::presence::Presence;
use crate::vip::vips;

/// The interval of the Lease's renewal, and its duration in seconds.
const RENEW: Duration = Duration::from_secs(2);
const LEASE_SECONDS: i32 = 6;
/// The pause after a failed renewal, and the time limit of one.
const RETRY: Duration = Duration::from_millis(500);
const PATIENCE: Duration = Duration::from_millis(1500);
/// After how long without an answer the API counts as silent, and a node that nobody else answers either as isolated.
const SILENCE: Duration = Duration::from_secs(5);
/// The interval of the questions to other nodes.
const ASK: Duration = Duration::from_millis(500);

/// The result of monitoring the other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Sight {
    /// The nodes that do not answer.
    unreachable: BTreeSet<String>,
    /// Those of them that have just been found absent.
    absent: BTreeSet<String>,
    /// Whether no host answers at all.
    alone: bool,
}

/// Renews the agent's own Lease.
pub(super) struct LeaseKeeper {
    pub(super) client: Client,
    pub(super) node: String,
    /// The namespace of the agents' Leases.
    pub(super) namespace: String,
    pub(super) sight: watch::Receiver<Sight>,
    pub(super) says: watch::Receiver<Says>,
    /// The report on the mesh's peers.
    pub(super) peers: watch::Receiver<LeaseReport>,
}

impl LeaseKeeper {
    /// Renews the Lease regularly, and at once when its annotations change. Returns when the API answers again after a
    /// silence, because all objects then have to be listed again.
    pub(super) async fn keep(mut self, events: mpsc::Sender<Event>, diagnostics: &Diagnostics) {
        let mut failing = false;
        let (mut answered, mut silent, mut cut_off) = (Instant::now(), false, false);
        loop {
            let sees = self.sight.borrow_and_update().clone();
            let mut says = self.says.borrow_and_update().clone();
            says.extend(self.peers.borrow_and_update().clone());
            let unreachable: Vec<&str> = sees.unreachable.iter().map(String::as_str).collect();
            says.insert(names::ANNOTATION_UNREACHABLE, unreachable.join(","));
            let absent: Vec<&str> = sees.absent.iter().map(String::as_str).collect();
            says.insert(names::ANNOTATION_ABSENT, absent.join(","));
            let renewed = tokio::select! {
                biased;
                // The first renewal after an outage must have every takeover, or the controller places those VIPs again.
                true = self.takeovers_changed(&says), if failing => continue,
                renewed = tokio::time::timeout(PATIENCE, self.renew(&says)) => renewed,
            };
            let mut there = true;
            let error = match renewed {
                Ok(Ok(found)) => {
                    there = found;
                    None
                }
                Ok(Err(error)) => Some(error.to_string()),
                Err(_) => Some("no answer in time".to_owned()),
            };
            if let Some(error) = &error
                && !failing
            {
                tracing::warn!(error, "failed to renew the agent's Lease, retrying");
            }
            failing = error.is_some();
            if !failing {
                diagnostics.record_server_contact();
                if silent || cut_off {
                    return;
                }
                answered = Instant::now();
            } else if !silent && answered.elapsed() > SILENCE {
                silent = true;
                if events.send(Event::Silent(answered)).await.is_err() {
                    return;
                }
                // Check at once whether the node is isolated as well.
                continue;
            } else if sees.alone && !cut_off && answered.elapsed() > SILENCE {
                cut_off = true;
                if events.send(Event::CutOff).await.is_err() {
                    return;
                }
            }
            // A controller that has just started believes an absence only when it sees it renewed.
            let is_urgent = failing || !there || !absent.is_empty();
            tokio::select! {
                () = tokio::time::sleep(if is_urgent { RETRY } else { RENEW }) => {}
                changed = self.sight.changed(), if !failing => if changed.is_err() { return },
                changed = self.peers.changed(), if !failing => if changed.is_err() { return },
                changed = self.says.changed(), if !failing => if changed.is_err() { return },
            }
        }
    }

    /// Waits until the takeovers are no longer those of `sent`. Returns false if the owner has ended.
    async fn takeovers_changed(&self, sent: &Says) -> bool {
        let key = names::ANNOTATION_TAKEN_OVER;
        self.says.clone().wait_for(|says| says.get(key) != sent.get(key)).await.is_ok()
    }

    /// Renews or creates the Lease. Returns false if the Node does not exist yet: the Lease belongs to the Node, which
    /// is registered elsewhere.
    async fn renew(&self, says: &Says) -> kube::Result<bool> {
        let leases = Api::<Lease>::namespaced(self.client.clone(), &self.namespace);
        let node = &self.node;
        let name = format!("{}{node}", names::AGENT_LEASE_PREFIX);
        let spec = LeaseSpec {
            holder_identity: Some(node.clone()),
            lease_duration_seconds: Some(LEASE_SECONDS),
            renew_time: Some(MicroTime(Timestamp::now())),
            ..LeaseSpec::default()
        };
        let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        let body = json!({"metadata": {"annotations": annotations(says)}, "spec": spec});
        let patched = leases.patch(&name, &params, &Patch::Merge(&body)).await;
        if !matches!(&patched, Err(kube::Error::Api(status)) if status.code == 404) {
            return patched.map(|_| true);
        }
        let Some(uid) =
            Api::<Node>::all(self.client.clone()).get_metadata_opt(node).await?.map(|node| node.metadata.uid)
        else {
            return Ok(false);
        };
        let owner = OwnerReference {
            api_version: "v1".to_owned(),
            kind: "Node".to_owned(),
            name: node.clone(),
            uid: uid.unwrap_or_default(),
            ..OwnerReference::default()
        };
        let metadata = ObjectMeta {
            name: Some(name),
            namespace: Some(self.namespace.clone()),
            annotations: Some(says.iter().map(|(&name, text)| (name.to_owned(), text.clone())).collect()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        };
        leases.create(&PostParams::default(), &Lease { metadata, spec: Some(spec) }).await.map(|_| true)
    }
}

/// Asks the network for the VIPs of other nodes, and reports which nodes do not answer. Runs without end.
pub(super) async fn watch_over(
    own: String,
    mut news: mpsc::Receiver<News>,
    prober: Arc<Prober>,
    sight: watch::Sender<Sight>,
    results: watch::Sender<VipProbes>,
    events: mpsc::Sender<Event>,
    metrics: AgentMetrics,
) {
    let mut neighbours = Neighbours::new(&own);
    let mut presence = Presence::default();
    let mut ask = tokio::time::interval(ASK);
    ask.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        for (interface, router) in neighbours.new_routers() {
            if let Err(error) = prober.ask(&interface, &[router], Asker::Ourselves).await {
                tracing::debug!(interface, %error, "cannot ask for the router before the next tick");
            }
        }
        let due = presence.due();
        let is_idle = neighbours.is_idle() && *sight.borrow() == Sight::default();
        tokio::select! {
            heard = news.recv() => match heard {
                Some(News::Address(change, placements)) => {
                    if let Change::Apply(address) = &change
                        && let Some(leaves) = leaves(&own, address)
                    {
                        // If the event is lost, the address's next holder asks the network before it uses the address.
                        let _ = events.try_send(leaves);
                    }
                    neighbours.hear(change);
                    neighbours.placement(placements);
                }
                Some(News::Network(change)) => neighbours.network(change),
                Some(News::Node(change)) => neighbours.node(change),
                None => return,
            },
            claim = prober.heard() => match claim {
                Ok(claim) => {
                    neighbours.answered(claim.address);
                    presence.heard(claim.address, claim.mac, Instant::now());
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to receive replies to neighbour probes, retrying");
                    tokio::time::sleep(RETRY).await;
                }
            },
            () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                for (interface, addresses) in presence.round(Instant::now()) {
                    // After a failure the router does not answer, so the round does not count.
                    let _ = prober.ask(&interface, &addresses, Asker::Ourselves).await;
                }
                publish(&neighbours, &mut presence, &sight, &results, &metrics);
            }
            _ = ask.tick(), if !is_idle => {
                metrics.missed_probes.inc_by(neighbours.missed());
                for (interface, addresses) in neighbours.tick(Instant::now()) {
                    // A node that boots would take a probe without a sender as a conflict on its own address.
                    let (nodes, others): (Vec<_>, Vec<_>) = addresses.into_iter().partition(|address| neighbours.is_advertiser(*address));
                    if prober.ask(&interface, &others, Asker::Ourselves).await.is_err()
                        || (!nodes.is_empty() && prober.ask_from(&interface, &nodes, neighbours.own_ipv4()).await.is_err()) {
                        neighbours.unasked(&interface);
                    }
                }
                presence.monitor(neighbours.targets());
                publish(&neighbours, &mut presence, &sight, &results, &metrics);
            }
        }
    }
}

/// Updates the result of the monitoring, if it has changed.
fn publish(
    neighbours: &Neighbours,
    presence: &mut Presence,
    sight: &watch::Sender<Sight>,
    results: &watch::Sender<VipProbes>,
    metrics: &AgentMetrics,
) {
    let alone = neighbours.alone();
    // A node that reaches nobody cannot judge others.
    let absent = if alone { BTreeSet::new() } else { presence.absent(Instant::now()) };
    let unreachable = if alone { BTreeSet::new() } else { &neighbours.unreachable() | &absent };
    metrics.unreachable.set(i64::try_from(unreachable.len()).unwrap_or(i64::MAX));
    // Of a node's entries the last one counts.
    let probes = unreachable.iter().map(|node| (node, VipProbe::Silent));
    let probes = probes.chain(presence.present().map(|node| (node, VipProbe::Answered)));
    let probes = probes.chain(absent.iter().map(|node| (node, VipProbe::Absent)));
    let nodes = probes
        .map(|(node, probe)| (node.clone(), MonitoredNode { probe, address: neighbours.address_of(node) }));
    send_if_changed(results, nodes.collect());
    let now = Sight { unreachable, absent, alone };
    sight.send_if_modified(|before| {
        if (&before.unreachable, before.alone) != (&now.unreachable, now.alone) {
            tracing::warn!(nodes = ?now.unreachable, alone = now.alone, "the set of nodes that do not answer neighbour probes changed");
        }
        if !now.absent.is_subset(&before.absent) {
            tracing::warn!(nodes = ?now.absent, "neighbours answer for no address while the router answers, reporting them as absent");
        }
        std::mem::replace(before, now) != *before
    });
}

/// The event for a VipAddress that another node is releasing, or is about to. This node may be its next holder.
fn leaves(own: &str, address: &VipAddress) -> Option<Event> {
    let spec = &address.spec;
    let status = address.status.as_ref();
    let comes = status.and_then(|status| status.next_node.as_deref()) == Some(own);
    if spec.node == own || !(comes || vips::waits(address)) {
        return None;
    }
    let cidr: ipnet::IpNet = spec.virtual_cidr.parse().ok()?;
    let mac = status.and_then(|status| status.hardware_address.as_deref()).and_then(vips::read_mac);
    Some(Event::Leaves { address: cidr.addr(), mac, comes: comes.then(|| spec.network.clone()) })
}

/// The desired annotations. What the previous agent reported about its readiness and its peers is removed, while its
/// other annotations stay until this agent knows better.
fn annotations(says: &Says) -> Value {
    let mut annotations = json!(says);
    for name in [
        names::ANNOTATION_AGENT_READY,
        failover::ANNOTATION_UNREACHABLE_PEERS,
        failover::ANNOTATION_ABSENT_PEERS,
    ] {
        annotations[name] = json!(says.get(name));
    }
    annotations
}

#[cfg(test)]
mod tests {
    use kube::client::Body;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_renewal_that_waits_for_a_server_is_replaced_after_a_takeover() {
        let (sent, mut requests) = mpsc::unbounded_channel();
        let api = tower::service_fn(move |request: http::Request<Body>| {
            let (respond, response) = oneshot::channel::<http::Response<Body>>();
            sent.send((request, respond)).unwrap();
            response
        });
        let (sight, says, peers) =
            (watch::Sender::default(), watch::Sender::default(), watch::Sender::default());
        let keeper = LeaseKeeper {
            client: Client::new(api, "default"),
            node: "node-2".to_owned(),
            namespace: "default".to_owned(),
            sight: sight.subscribe(),
            says: says.subscribe(),
            peers: peers.subscribe(),
        };
        let ((events, _owner), diagnostics) = (mpsc::channel(4), Diagnostics::default());
        let outage = async {
            drop(requests.recv().await);
            let (_, waiting) = requests.recv().await.unwrap();
            says.send_replace(Says::from([(names::ANNOTATION_TAKEN_OVER, "taken".to_owned())]));
            tokio::task::yield_now().await;
            assert!(waiting.is_closed(), "the renewal without the takeover may still reach a server");
            let (request, _) = requests.recv().await.unwrap();
            let body: Value =
                serde_json::from_slice(&request.into_body().collect_bytes().await.unwrap()).unwrap();
            assert_eq!(body["metadata"]["annotations"][names::ANNOTATION_TAKEN_OVER], "taken");
        };
        tokio::select! {
            biased;
            () = keeper.keep(events, &diagnostics) => panic!("no server has answered"),
            () = outage => {}
        }
    }

    #[test]
    fn an_agent_is_ready_when_it_says_so_itself() {
        let mut says = Says::from([(names::ANNOTATION_UNREACHABLE, String::new())]);
        let wanted = json!({
            names::ANNOTATION_UNREACHABLE: "",
            names::ANNOTATION_AGENT_READY: null,
            failover::ANNOTATION_UNREACHABLE_PEERS: null,
            failover::ANNOTATION_ABSENT_PEERS: null,
        });
        assert_eq!(annotations(&says), wanted);
        says.insert(names::ANNOTATION_AGENT_READY, "true".to_owned());
        assert_eq!(annotations(&says)[names::ANNOTATION_AGENT_READY], "true");
    }
}
