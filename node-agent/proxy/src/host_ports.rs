//! Which ports of this node's addresses the Services get. DNAT takes a port from whoever listens on it, so a port that
//! a program of the machine or a pod uses is left out, and reported on the Node.
//!
//! No socket is held on a port that a Service has. It would make sshd or an API server fail when they start after the
//! agent. Instead the machine's sockets are read again and again, and a Service yields to a program of the system
//! that appears.

mod decide;
mod external;
mod report;
mod sockets;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use litek8s_client::{Change, Client, Object, Selector, Subscription};
use litek8s_crds::load_balancer::node_addresses;
use litek8s_crds::{Port, PortReports, PortState};
use tokio::sync::{oneshot, watch};

use crate::inputs::{HostPorts, PortOwners, has_vips};
use decide::{Claim, Decision, MachinePorts};
use external::ExternalPorts;
pub use sockets::system_listeners;

/// How often the machine's sockets are read while a Service asks for a port. The kernel has no event for a new one.
const INTERVAL: Duration = Duration::from_secs(2);

/// The part of the checkpoint from which the ports are decided until a server answers.
pub(crate) struct SavedClaims {
    pub(crate) services: Vec<Arc<Service>>,
    pub(crate) owners: PortOwners,
}

/// Sends the ports to the proxy by `wanted`, and reports them once they are `applied`; never returns. Without
/// `load_balancers`, Services get only their NodePorts.
pub(crate) async fn run(
    client: Client,
    load_balancers: bool,
    saved: oneshot::Receiver<SavedClaims>,
    wanted: watch::Sender<Option<Arc<HostPorts>>>,
    applied: watch::Receiver<Option<Arc<HostPorts>>>,
) {
    let (decided_tx, decided) = watch::channel(None);
    let allocator = Allocator {
        client: client.clone(),
        load_balancers,
        machine: None,
        external: MachinePorts::new([], Instant::now()),
        wanted,
        decided: decided_tx,
    };
    tokio::join!(allocator.run(saved), report::run(&client, load_balancers, decided, applied));
}

struct Allocator {
    client: Client,
    load_balancers: bool,
    /// `None` before the first decision.
    machine: Option<MachinePorts>,
    /// The same for the ports of `externalIPs`.
    external: MachinePorts,
    wanted: watch::Sender<Option<Arc<HostPorts>>>,
    decided: watch::Sender<Option<Decision>>,
}

impl Allocator {
    async fn run(mut self, saved: oneshot::Receiver<SavedClaims>) {
        let client = &self.client.clone();
        let own_pods = Selector::all().fields(&format!("spec.nodeName={}", client.node_name()));
        let mut pods = Selection::new(client.watch::<Pod>(own_pods), |pod| {
            decide::has_host_ports(pod) || decide::has_host_network(pod)
        });
        let mut services = Selection::new(client.watch::<Service>(Selector::all()), |service| {
            decide::asks_for_ports(service) || has_vips(service) || external::is_requested(service)
        });
        let (earlier, (), ()) = tokio::select! {
            listed = futures::future::join3(earlier_report(client), services.changed(), pods.changed()) => listed,
            never = self.run_from(saved) => match never {},
        };
        loop {
            let decided = self.decided.borrow().clone();
            let held = decided.as_ref().map(Decision::reports).or(earlier.as_ref());
            let (all, own) = (services.objects.values().map(Arc::as_ref), self.node_addresses());
            let claims = decide::claims(all.clone(), self.load_balancers.then_some(own.as_slice()), held);
            // The Node's addresses may change.
            let has_selectors = all.clone().any(decide::selects_nodes);
            let with_ports: Vec<&Pod> = pods.objects.values().map(AsRef::as_ref).collect();
            let has_host_pods = with_ports.iter().copied().any(decide::has_host_network);
            let vip_ports = decide::vip_ports(services.objects.values().filter(|_| has_host_pods));
            let external = ExternalPorts::new(services.objects.values(), &with_ports);
            self.update(&claims, &vip_ports, &external, earlier.as_ref(), |machine| {
                decide::decide(&claims, &with_ports, machine)
            });
            let poll =
                has_selectors || !claims.is_empty() || !vip_ports.is_empty() || !external.all.is_empty();
            tokio::select! {
                () = services.changed() => {}
                () = pods.changed() => {}
                () = tokio::time::sleep(INTERVAL), if poll => {}
            }
        }
    }

    /// Saved Services too yield to a program of the machine that starts after the agent.
    async fn run_from(&mut self, saved: oneshot::Receiver<SavedClaims>) -> Infallible {
        if let Ok(SavedClaims { services, owners: PortOwners { reports, pods, external_pods } }) = saved.await
        {
            let (all, own) = (services.iter().map(Arc::as_ref), self.node_addresses());
            let claims = decide::claims(all, self.load_balancers.then_some(own.as_slice()), Some(&reports));
            let vip_ports = decide::vip_ports(services.iter());
            let external =
                ExternalPorts { of_pods: external_pods, ..ExternalPorts::new(services.iter(), &[]) };
            loop {
                self.update(&claims, &vip_ports, &external, Some(&reports), |machine| {
                    decide::assign(&claims, pods.clone(), machine)
                });
                if claims.is_empty() && vip_ports.is_empty() && external.all.is_empty() {
                    break;
                }
                tokio::time::sleep(INTERVAL).await;
            }
        }
        std::future::pending().await
    }

    fn node_addresses(&self) -> Vec<IpAddr> {
        let node = self.client.node().borrow().clone();
        node.iter().flat_map(|node| node_addresses(node)).collect()
    }

    /// Reads the machine's sockets, and publishes the decision. The first one continues from the `earlier` report.
    fn update(
        &mut self,
        claims: &BTreeMap<Port, Claim<'_>>,
        vip_ports: &BTreeSet<Port>,
        external: &ExternalPorts,
        earlier: Option<&PortReports>,
        decide: impl FnOnce(&MachinePorts) -> Decision,
    ) {
        let (now, node_addresses) = (Instant::now(), self.node_addresses());
        let machine = self.machine.get_or_insert_with(|| match earlier {
            Some(reports) => MachinePorts::resume(reports, claims, now),
            None => MachinePorts::new([], now),
        });
        let sockets = if claims.is_empty() && vip_ports.is_empty() && external.all.is_empty() {
            Ok(Vec::new())
        } else {
            sockets::read()
        };
        match sockets {
            Ok(sockets) => {
                machine.observe(claims, &sockets, now);
                machine.observe_vips(vip_ports, &sockets, now);
                self.external.observe_ports(&external.all, &sockets, now);
            }
            Err(error) => {
                tracing::warn!(%error, "failed to read the machine's sockets; Service ports stay as they are");
                return;
            }
        }
        machine.node_addresses = node_addresses;
        let mut decision = decide(machine);
        Arc::make_mut(&mut decision.ports).offers_load_balancers = self.load_balancers;
        external.add_to(Arc::make_mut(&mut decision.ports), claims, &self.external);
        if self.decided.borrow().as_ref() != Some(&decision) {
            log_changes(self.decided.borrow().as_ref(), &decision);
            self.wanted.send_replace(Some(decision.ports.clone()));
            self.decided.send_replace(Some(decision));
        }
    }
}

/// What the agent's previous run has reported on the Node.
async fn earlier_report(client: &Client) -> Option<PortReports> {
    let mut node = client.node();
    node.wait_for(Option::is_some).await.ok().and_then(|node| PortReports::of(node.as_ref()?))
}

fn log_changes(before: Option<&Decision>, after: &Decision) {
    for (port, report) in &after.reports().0 {
        if report.state != PortState::Open && before.and_then(|old| old.reports().0.get(port)) != Some(report)
        {
            tracing::warn!(%port, service = report.service, state = ?report.state, "failed to open a Service's port on this node; its other addresses work");
        }
    }
    if after.surplus > before.map_or(0, |old| old.surplus) {
        let (ports, limit) = (after.surplus, PortReports::MAX);
        tracing::warn!(ports, limit, "failed to open LoadBalancer ports beyond the limit");
    }
}

/// Those objects of a watch that matter here, ordered by namespace and name.
struct Selection<K> {
    subscription: Subscription<K>,
    matters: fn(&K) -> bool,
    objects: BTreeMap<(Option<String>, String), Arc<K>>,
}

impl<K: Object> Selection<K> {
    fn new(subscription: Subscription<K>, matters: fn(&K) -> bool) -> Self {
        Self { subscription, matters, objects: BTreeMap::new() }
    }

    /// Waits for a list, or a change of an object that matters. Cancel-safe.
    async fn changed(&mut self) {
        loop {
            let change = self.subscription.next().await;
            let mut changed = self.apply(change);
            while let Some(change) = self.subscription.try_next() {
                changed |= self.apply(change);
            }
            if changed {
                return;
            }
        }
    }

    fn apply(&mut self, change: Change<K>) -> bool {
        let (key, matters) = (|object: &K| (object.namespace(), object.name_any()), self.matters);
        match change {
            Change::Listed(all) => {
                let all = all.into_iter().filter(|object| matters(object));
                self.objects = all.map(|object| (key(&object), object)).collect();
                true
            }
            Change::Applied(object) if matters(&object) => {
                self.objects.insert(key(&object), object);
                true
            }
            Change::Applied(object) | Change::Deleted(object) => self.objects.remove(&key(&object)).is_some(),
        }
    }
}
