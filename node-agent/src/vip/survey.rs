//! Observes the interfaces of this node's VipNetworks in each pass, for the conditions and the Lease, and looks for the
//! links of those that do not name one. It changes nothing in the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use litek8s_crds::attachment::{AttachmentReport, AttachmentReports, RouterState};
use litek8s_crds::detection::is_link_local;
use litek8s_crds::{Finding, VipAddressSpec, VipNetworkSpec};
use litek8s_kernel::{Kernel, Master, Uplinks};
use litek8s_plan::{Interface, Observed};
use tokio::time::Instant;

use crate::probe_results::RouterStates;
use crate::probe_targets::Routers;
use crate::vip::attachment::Attachment;
use crate::vip::fitness;
use crate::vip::index::Index;
use crate::vip::link_detection::{Evidence, Link, Outcome, Search};

/// The shortest time between two changes of a detected IPv6 link, which any host on it can cause with an advertisement.
const MIN_PREFIX_AGE: Duration = Duration::from_secs(10);
/// How many of its networks a node names when it has not found a VipNetwork.
const MAX_OTHER_NETWORKS: usize = 3;

/// What was last observed.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// The master of each interface that has one.
    pub(super) masters: BTreeMap<String, Master>,
    /// The interfaces on which no VIP can answer, each with the reason.
    unusable: BTreeMap<String, Finding>,
    pub(super) attachments: AttachmentReports,
    /// The VipNetworks to which their interfaces do not lead, each with the evidence.
    off_link: BTreeMap<String, Finding>,
    /// The VipNetworks for which more than one link is possible, or no router is known.
    pub(super) undecided: BTreeMap<String, Finding>,
    /// The detected links, each with the time at which it was found.
    links: BTreeMap<String, (Link, Instant)>,
    /// The machine's routers and prefixes; `None` if they may have changed.
    pub(super) uplinks: Option<Uplinks>,
    /// When a link that has changed too soon is looked for again.
    pub(super) deadline: Option<Instant>,
}

impl Survey {
    /// Why no client can reach a VIP on this node, if that is known.
    pub(super) fn why_unreachable(&self, vip: &VipAddressSpec) -> Option<&Finding> {
        self.unusable.get(&vip.interface).or_else(|| self.off_link.get(&vip.network))
    }

    /// Observes the interfaces again, and returns the routers to probe.
    pub(super) async fn update(
        &mut self,
        kernel: &Kernel,
        index: &Index,
        states: &RouterStates,
        observed: &Observed,
    ) -> Routers {
        let interfaces = &observed.interfaces;
        let mut routers = self.detect(kernel, index, states, interfaces).await;
        let mut names = index.interfaces();
        names.retain(|network, _| index.undeclared().all(|(name, _)| name != network));
        let named = names
            .into_iter()
            .filter_map(|(network, name)| Some((network, index.spec(network)?.clone(), name)));
        let links = self.links.clone();
        let detected = links.iter().filter_map(|(network, (link, _))| {
            let mut spec = index.spec(network)?.clone();
            (spec.network_cidr, spec.gateway_ip) = (link.network.to_string(), link.gateway.to_string());
            Some((network.as_str(), spec, link.interface.as_str()))
        });
        let networks: Vec<(&str, VipNetworkSpec, &str)> = named.chain(detected).collect();
        self.masters.clear();
        self.unusable.clear();
        for name in networks
            .iter()
            .map(|(.., name)| *name)
            .chain(index.interfaces().into_values())
            .collect::<BTreeSet<&str>>()
        {
            let Some(interface) = interfaces.get(name) else { continue };
            // A link that cannot be read has just been deleted, which causes another pass.
            let master = kernel.master(interface.index).await.ok().flatten();
            let unusable = fitness::unusable(name, interface, master.as_ref());
            self.unusable.extend(unusable.map(|why| (name.to_owned(), why)));
            self.masters.extend(master.map(|master| (name.to_owned(), master)));
        }
        self.off_link.clear();
        for (network, spec, name) in networks {
            let is_usable = !self.unusable.contains_key(name);
            let Some(attachment) = Attachment::new(network, &spec, name, interfaces, is_usable) else {
                continue;
            };
            routers.extend(attachment.router());
            let mut report = attachment.report(states, forwards);
            report.network = spec.network_cidr.parse().ok().as_ref().map(IpNet::trunc);
            if is_usable && links.contains_key(network) && report.router == RouterState::NotProbed {
                // This node is the router, so the other nodes know the link by its address.
                report.router = interfaces
                    .get(name)
                    .and_then(|link| link.mac)
                    .map_or(report.router, RouterState::Answers);
            }
            if report.is_off_link() {
                self.off_link.insert(network.to_owned(), attachment.silence(report.router));
            }
            self.attachments.insert(network.to_owned(), report);
        }
        routers
    }

    /// Looks for the links that VipNetworks leave out, and reports those that it does not find. Returns the routers that
    /// decide between several links.
    async fn detect(
        &mut self,
        kernel: &Kernel,
        index: &Index,
        states: &RouterStates,
        interfaces: &BTreeMap<String, Interface>,
    ) -> Routers {
        let (mut routers, now) = (Routers::new(), Instant::now());
        self.links.retain(|name, _| index.undeclared().any(|(network, _)| network == name));
        self.undecided.clear();
        self.attachments.clear();
        self.deadline = None;
        let known = self.uplinks.take();
        if index.undeclared().next().is_none() {
            return routers;
        }
        // The last links stay. A dump fails while routes change, which causes another pass.
        let uplinks = if known.is_some() { known } else { kernel.uplinks().await.ok() };
        let Some(uplinks) = uplinks else { return routers };
        let mut ports = BTreeSet::new();
        let has_global = |link: &Interface| link.foreign.iter().any(|own| !is_link_local(own.addr()));
        for (name, link) in interfaces.iter().filter(|(_, link)| link.mac.is_some() && has_global(link)) {
            let master = kernel.master(link.index).await.ok().flatten();
            ports.extend(master.filter(fitness::takes_all_packets).map(|_| name.clone()));
        }
        let evidence = Evidence {
            node: index.node_name(),
            interfaces,
            ports: &ports,
            uplinks: &uplinks,
            routers: states,
        };
        for (name, observed) in index.undeclared() {
            let spec = &observed.spec;
            let (outcome, probed) = Search::new(&evidence, spec, observed.detected()).run();
            routers.extend(probed);
            let before =
                self.links.remove(name).filter(|(link, _)| spec.allows(link.network, Some(link.gateway)));
            match (outcome, before) {
                (Outcome::Found(link), Some(before)) if link == before.0 => {
                    drop(self.links.insert(name.clone(), before))
                }
                (_, Some(before)) if before.0.network.addr().is_ipv6() && now < before.1 + MIN_PREFIX_AGE => {
                    self.deadline = self.deadline.into_iter().chain([before.1 + MIN_PREFIX_AGE]).min();
                    self.links.insert(name.clone(), before);
                }
                // The controller would take a missing report for that of an agent that cannot detect links.
                (Outcome::Pending, before) => self.links.extend(before.map(|before| (name.clone(), before))),
                (Outcome::Found(link), _) => drop(self.links.insert(name.clone(), (link, now))),
                (Outcome::Undecided(why), _) => {
                    self.undecided.insert(name.clone(), why);
                    self.attachments.insert(name.clone(), AttachmentReport::undetected());
                }
                (Outcome::Absent, _) => {
                    let mut report = AttachmentReport::undetected();
                    report.prefixes = routed_networks(&evidence).take(MAX_OTHER_NETWORKS).collect();
                    self.attachments.insert(name.clone(), report);
                }
            }
        }
        self.uplinks = Some(uplinks);
        routers
    }
}

/// The node's IPv4 networks that have a router. Their advertised IPv6 counterparts could change at any rate.
fn routed_networks(evidence: &Evidence<'_>) -> impl Iterator<Item = IpNet> {
    let routers = evidence
        .uplinks
        .routers
        .iter()
        .filter(|router| router.address.is_ipv4() && router.default_metric.is_some());
    routers.filter_map(|router| Some(evidence.interfaces.get(&router.interface)?.network_of(router.address)))
}

/// Whether packets of the family of `address` that arrive on the interface are forwarded. A sysctl that cannot be read
/// proves nothing against that.
fn forwards(interface: &str, address: IpAddr) -> bool {
    let conf = if address.is_ipv4() { format!("ipv4/conf/{interface}") } else { "ipv6/conf/all".to_owned() };
    !std::fs::read_to_string(format!("/proc/sys/net/{conf}/forwarding")).is_ok_and(|text| text.trim() == "0")
}
