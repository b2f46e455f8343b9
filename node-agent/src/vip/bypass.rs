//! Reports when another program's pod network forwards past nftables and routing rules, which egress and gateways
//! depend on. It probes only beside a kubelet, and only while one of those features is in use.
//!
//! The probe pings a few pods from 192.0.0.8 or 100::8, which no host has, and watches where the replies go. They
//! should reach nftables, which drops them. A reply that leaves the node proves a bypass. If no reply appears at all, a
//! network policy may be the cause, so the bypass is only suspected. A node without pods cannot be probed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use anyhow::ensure;
use k8s_openapi::api::core::v1::Pod;
use litek8s_client::{Client, Selector, Subscription};
use litek8s_crds::{Finding, names};
use litek8s_kernel::{BypassProbe, Netns, PodPath};
use litek8s_plan::Facts;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::fitness::finding;

const INTERVAL: Duration = Duration::from_secs(5);
/// The shortest pause between two rounds, however often the pods change.
const MIN_INTERVAL: Duration = Duration::from_millis(200);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
const ADDRESSES_PER_ROUND: usize = 4;
/// A link by which a data path in eBPF is known, and the setting that makes it use netfilter.
const SETTINGS: [(&str, &str); 2] = [
    ("cilium_host", "set Cilium's bpf.hostLegacyRouting=true"),
    ("bpfin.cali", "set Calico's linuxDataplane to Iptables or Nftables (bpfEnabled: false)"),
];
const ANY_SETTING: &str = "switch the pod network's eBPF routing off (Cilium: bpf.hostLegacyRouting=true; Calico: bpfEnabled: false)";

/// Whose packets have to pass netfilter.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Targets {
    /// The pods with egress.
    pods: BTreeSet<IpAddr>,
    /// Whether all pods of the node are added. Only with gateways may the agent list them.
    has_gateways: bool,
}

impl Targets {
    fn features(&self) -> (bool, bool) {
        (!self.pods.is_empty(), self.has_gateways)
    }
}

#[derive(Debug, Default, PartialEq)]
struct Outcome {
    /// [`Targets::features`] of the last round.
    features: (bool, bool),
    finding: Option<Finding>,
}

/// The owner's end of the task.
pub(crate) struct BypassCheck {
    targets: watch::Sender<Targets>,
    outcome: watch::Receiver<Outcome>,
}

impl BypassCheck {
    /// Also returns the task. If that is dropped, nothing is found or waited for.
    pub(super) fn new(client: Client) -> (Self, impl Future<Output = ()>) {
        let (targets, targets_rx) = watch::channel(Targets::default());
        let (outcome_tx, outcome) = watch::channel(Outcome::default());
        (Self { targets, outcome }, run(client, targets_rx, outcome_tx))
    }

    /// Says what to probe. Returns false until the features in use have had their first round: a report of the node
    /// would count as their confirmation.
    pub(super) fn update(&self, facts: &Facts, has_client_gateways: bool) -> bool {
        if self.targets.is_closed() {
            return true;
        }
        let egress = facts.vips.iter().filter(|vip| vip.egress).flat_map(|vip| &vip.endpoints);
        let pods = egress.chain(&facts.guarded).filter(|pod| !facts.node_addresses.contains(pod));
        let targets = Targets {
            pods: pods.copied().collect(),
            has_gateways: has_client_gateways || !facts.gateways.is_empty(),
        };
        let is_probed = self.outcome.borrow().features == targets.features();
        self.targets.send_if_modified(|before| std::mem::replace(before, targets) != *before);
        is_probed
    }

    pub(super) fn finding(&self) -> Option<Finding> {
        self.outcome.borrow().finding.clone()
    }

    /// Cancel-safe.
    pub(super) async fn changed(&mut self) {
        if self.outcome.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

async fn run(client: Client, mut wanted: watch::Receiver<Targets>, outcome: watch::Sender<Outcome>) {
    let (mut pods, mut paths) = (None, Paths::default());
    loop {
        let targets = wanted.borrow_and_update().clone();
        let (features, is_idle) = (targets.features(), targets == Targets::default());
        pods = targets.has_gateways.then(|| pods.take().unwrap_or_else(|| NodePods::new(&client)));
        let finding = if is_idle {
            paths = Paths::default();
            if let Err(error) = remove().await {
                tracing::warn!(%error, "failed to remove the table of the probe for eBPF, leaving it");
            }
            None
        } else {
            round(targets.pods, pods.as_mut(), &mut paths).await.unwrap_or_else(|error| {
                let message = format!("failed to probe whether pods' packets pass nftables: {error:#}");
                Some(finding(names::REASON_NETFILTER_UNCONFIRMED, message))
            })
        };
        outcome
            .send_if_modified(|before| std::mem::replace(before, Outcome { features, finding }) != *before);
        sleep(MIN_INTERVAL).await;
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = sleep(INTERVAL), if !is_idle => {}
        }
    }
}

async fn round(
    mut addresses: BTreeSet<IpAddr>,
    pods: Option<&mut NodePods>,
    paths: &mut Paths,
) -> anyhow::Result<Option<Finding>> {
    if let Some(pods) = pods {
        addresses.extend(pods.addresses().await);
        ensure!(
            pods.is_listed || !addresses.is_empty(),
            "the node's pods are not listed yet; see the agent's log"
        );
    }
    let (probe, due) = (BypassProbe::open(Netns::current()?).await?, paths.due(&addresses));
    let setting = SETTINGS.into_iter().find(|(link, _)| probe.has_link(link)).map(|(_, setting)| setting);
    let probed = spawn_blocking(move || probe.run(&due).map(|found| due.into_iter().zip(found))).await??;
    probed.for_each(|(pod, path)| paths.record(pod, path, Instant::now()));
    Ok(paths.finding(setting))
}

pub(super) async fn remove() -> anyhow::Result<()> {
    let namespace = Netns::current()?;
    Ok(spawn_blocking(move || BypassProbe::remove(&namespace)).await??)
}

struct NodePods {
    subscription: Subscription<Pod>,
    is_listed: bool,
}

impl NodePods {
    fn new(client: &Client) -> Self {
        let selector = Selector::all().fields(&format!("spec.nodeName={}", client.node_name()));
        Self { subscription: client.watch(selector), is_listed: false }
    }

    async fn addresses(&mut self) -> Vec<IpAddr> {
        self.is_listed = self.is_listed || timeout(LIST_TIMEOUT, self.subscription.next()).await.is_ok();
        while self.subscription.try_next().is_some() {}
        let pods = self.subscription.objects();
        pods.iter()
            .filter(|pod| pod.spec.as_ref().is_some_and(|spec| spec.host_network != Some(true)))
            .filter_map(|pod| pod.status.as_ref())
            .filter(|status| !matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")))
            .flat_map(|status| status.pod_ips.iter().flatten())
            .filter_map(|address| address.ip.parse().ok())
            .collect()
    }
}

/// The last result for each address, and when it was last probed.
#[derive(Default)]
struct Paths(BTreeMap<IpAddr, (PodPath, Instant)>);

impl Paths {
    /// Forgets all but `addresses`, and returns those of them that have waited longest.
    fn due(&mut self, addresses: &BTreeSet<IpAddr>) -> Vec<IpAddr> {
        self.0.retain(|address, _| addresses.contains(address));
        let mut due = Vec::from_iter(addresses.iter().copied());
        due.sort_by_key(|address| self.0.get(address).map(|(_, probed)| *probed));
        due.truncate(ADDRESSES_PER_ROUND);
        due
    }

    /// A probe without a result takes nothing back.
    fn record(&mut self, pod: IpAddr, path: PodPath, now: Instant) {
        let kept = self.0.remove(&pod).filter(|_| path == PodPath::Unknown);
        self.0.insert(pod, (kept.map_or(path, |(kept, _)| kept), now));
    }

    /// `setting` is that of the node's eBPF data path, if it has a known one.
    fn finding(&self, setting: Option<&str>) -> Option<Finding> {
        let cure = setting.unwrap_or(ANY_SETTING);
        for (path, _) in self.0.values() {
            if let PodPath::Bypassed(exit) = path {
                let message = format!(
                    "a pod's packet left by {exit} without passing nftables, so egress VIPs and gateways \
                     are not enforced; {cure}"
                );
                return Some(finding(names::REASON_NETFILTER_BYPASSED, message));
            }
        }
        let has = |wanted| self.0.values().any(|(path, _)| *path == wanted);
        let is_suspect = has(PodPath::Dropped) || (setting.is_some() && !self.0.is_empty());
        (is_suspect && !has(PodPath::Netfilter)).then(|| {
            let message = format!(
                "no pod's reply to a probe reached nftables, so egress VIPs and gateways may not be \
                 enforced; let a pod send ICMP to 192.0.0.8 or 100::8, and {cure}"
            );
            finding(names::REASON_NETFILTER_UNCONFIRMED, message)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(number: u8) -> IpAddr {
        [10, 42, 0, number].into()
    }

    #[test]
    fn a_packet_outranks_the_name_of_a_link() {
        use PodPath::{Bypassed, Dropped, Netfilter, Unknown};
        let cilium = Some(SETTINGS[0].1);
        for (found, setting, reason) in [
            (vec![Netfilter, Bypassed("eth0".into())], None, "NetfilterBypassed"),
            (vec![Netfilter, Dropped, Unknown], cilium, ""),
            (vec![Dropped], None, "NetfilterUnconfirmed"),
            (vec![Unknown], cilium, "NetfilterUnconfirmed"),
            (vec![Unknown], None, ""),
            (vec![], cilium, ""),
        ] {
            let mut paths = Paths::default();
            (1..)
                .zip(&found)
                .for_each(|(number, path)| paths.record(pod(number), path.clone(), Instant::now()));
            let finding = paths.finding(setting);
            assert_eq!(finding.as_ref().map_or("", |one| &one.reason), reason, "{found:?}");
            assert!(finding.is_none_or(|one| one.message.contains("bpf.hostLegacyRouting=true")));
        }
    }

    #[test]
    fn pods_take_turns_and_a_bypass_stands_until_its_pod_disproves_it() {
        let (mut paths, all, now) = (Paths::default(), (1..=5).map(pod).collect(), Instant::now());
        paths.record(pod(1), PodPath::Bypassed("eth0".into()), now);
        assert_eq!(paths.due(&all), [2, 3, 4, 5].map(pod));
        paths.record(pod(1), PodPath::Unknown, now);
        assert!(paths.finding(None).is_some());
        paths.record(pod(1), PodPath::Netfilter, now);
        assert_eq!(paths.finding(None), None);
    }
}
