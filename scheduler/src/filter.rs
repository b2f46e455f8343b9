//! Whether a pod may run on a node. The filters run in kube-scheduler's order, and the first that objects gives the
//! reason.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{PodSpec, Taint};
use litek8s_podspec::{self as podspec, PODS};

use crate::affinity::AffinityFilter;
use crate::cluster::{Cluster, Host};
use crate::fault::{Fault, NETWORK_UNAVAILABLE_TAINT};
use crate::node::{KERNEL_FEATURE_MISSING_TAINT, NodeInfo};
use crate::pod::{ClaimUse, PodInfo};
use crate::queue::Cause;
use crate::spread::SpreadFilter;
use crate::volumes::VolumeFilter;

/// The effects of the taints that keep new pods away.
pub(crate) const HARD_EFFECTS: [&str; 2] = ["NoSchedule", "NoExecute"];

/// Why a pod cannot run on a node.
#[derive(Debug, Clone)]
pub(crate) struct Rejection {
    pub(crate) reasons: Vec<Cow<'static, str>>,
    /// Whether removing pods from the node might help.
    pub(crate) resolvable: bool,
    /// The changes that might help, besides those of nodes.
    pub(crate) retry_on: &'static [Cause],
}

impl Rejection {
    pub(crate) fn resolvable(reason: &'static str, retry_on: &'static [Cause]) -> Self {
        Self { reasons: vec![reason.into()], resolvable: true, retry_on }
    }

    pub(crate) fn unresolvable(reason: &'static str, retry_on: &'static [Cause]) -> Self {
        Self { reasons: vec![reason.into()], resolvable: false, retry_on }
    }
}

/// kube-scheduler's summary: `0/3 nodes are available: 1 Insufficient cpu, 2 Too many pods.`
pub(crate) fn summary(rejections: &[Rejection]) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for reason in rejections.iter().flat_map(|rejection| &rejection.reasons) {
        *counts.entry(reason).or_default() += 1;
    }
    let mut parts: Vec<String> = counts.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    parts.sort();
    format!("0/{} nodes are available: {}.", rejections.len(), parts.join(", "))
}

/// A supposed change of the pods on the node that is being examined.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Delta<'a> {
    added: &'a [&'a PodInfo],
    removed: &'a [&'a PodInfo],
}

impl<'a> Delta<'a> {
    /// The node's pods after the change.
    pub(crate) fn pods(self, host: Host<'a>) -> impl Iterator<Item = &'a PodInfo> {
        let left =
            host.pods().filter(move |pod| self.removed.iter().all(|removed| removed.key() != pod.key()));
        left.chain(self.added.iter().copied())
    }

    /// What a sum over the node's pods would be after the change.
    pub(crate) fn sum(self, present: i64, amount: impl Fn(&PodInfo) -> i64) -> i64 {
        let left = self.removed.iter().fold(present, |sum, pod| sum.saturating_sub(amount(pod)));
        self.added.iter().fold(left, |sum, pod| sum.saturating_add(amount(pod)))
    }

    /// The same for a number of pods.
    pub(crate) fn count(self, present: i64, matches: impl Fn(&PodInfo) -> bool) -> i64 {
        self.sum(present, |pod| i64::from(matches(pod)))
    }
}

/// The one node that the pod's required affinity names, as that of a DaemonSet's pod does.
fn only_node(spec: &PodSpec) -> Option<&str> {
    let affinity = spec.affinity.as_ref()?.node_affinity.as_ref()?;
    let required = affinity.required_during_scheduling_ignored_during_execution.as_ref()?;
    let [term] = required.node_selector_terms.as_slice() else { return None };
    let mut fields = term.match_fields.iter().flatten();
    let field = fields.find(|field| field.key == "metadata.name" && field.operator == "In")?;
    let [name] = field.values.as_deref()? else { return None };
    Some(name)
}

fn no_schedule(key: &str) -> Taint {
    Taint { key: key.to_owned(), effect: "NoSchedule".to_owned(), ..Taint::default() }
}

/// The filters for one pod, with all that can be computed before a node is known.
pub(crate) struct Filter<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) pod: &'a PodInfo,
    pub(crate) spec: &'a PodSpec,
    pub(crate) only_node: Option<&'a str>,
    pub(crate) volumes: VolumeFilter<'a>,
    spread: SpreadFilter<'a>,
    affinity: AffinityFilter<'a>,
    /// The nominated pods to which this one must leave room, by node.
    nominated: BTreeMap<&'a str, Vec<&'a PodInfo>>,
    /// Computed when the first node with a fault is met.
    tolerated_fault: OnceCell<Option<Fault>>,
}

impl<'a> Filter<'a> {
    /// Fails with the reason if the pod can run on no node, whatever nodes there are.
    pub(crate) fn new(cluster: &'a Cluster, pod: &'a PodInfo, spec: &'a PodSpec) -> Result<Self, String> {
        Self::ignoring(cluster, pod, spec, &|_| false)
    }

    /// The same as if the pod did not have some of its claims.
    pub(crate) fn ignoring(
        cluster: &'a Cluster,
        pod: &'a PodInfo,
        spec: &'a PodSpec,
        is_ignored: &dyn Fn(&ClaimUse) -> bool,
    ) -> Result<Self, String> {
        if spec.resource_claims.as_ref().is_some_and(|claims| !claims.is_empty()) {
            return Err("spec.resourceClaims (dynamic resource allocation) is not supported".to_owned());
        }
        let mut nominated = BTreeMap::<_, Vec<_>>::new();
        for (node, other) in cluster.nominated.values() {
            if other.priority >= pod.priority && other.key() != pod.key() {
                nominated.entry(node.as_str()).or_default().push(&**other);
            }
        }
        Ok(Self {
            cluster,
            pod,
            spec,
            only_node: only_node(spec),
            volumes: VolumeFilter::new(cluster, pod, is_ignored)?,
            spread: SpreadFilter::new(cluster, pod, spec),
            affinity: AffinityFilter::new(cluster, pod),
            nominated,
            tolerated_fault: OnceCell::new(),
        })
    }

    /// Whether the pod may run on a node once the pods `removed` have left it.
    ///
    /// It must fit both with the nominated pods, whose room it may not take, and without them, since they may never
    /// come and so cannot satisfy its affinity.
    pub(crate) fn check(&self, host: Host<'_>, removed: &[&PodInfo]) -> Result<(), Rejection> {
        self.check_node(host)?;
        if let Some(added) = self.nominated.get(host.node.name()) {
            self.check_among_pods(host, Delta { added, removed })?;
        }
        self.check_among_pods(host, Delta { added: &[], removed })
    }

    fn check_node(&self, Host { node, .. }: Host<'_>) -> Result<(), Rejection> {
        let reason = if self.only_node.is_some_and(|name| name != node.name()) {
            "node(s) didn't satisfy plugin(s) [NodeAffinity]"
        } else if let Some(reason) = self.why_closed(node) {
            reason
        } else if !podspec::matches_node(self.spec, &node.identity) {
            "node(s) didn't match Pod's node affinity/selector"
        } else if let Some(fault) = node.fault.filter(|fault| Some(*fault) > self.tolerated_fault()) {
            return Err(Rejection::unresolvable(fault.reason(), &[Cause::StorageChanged]));
        } else {
            return Ok(());
        };
        Err(Rejection::unresolvable(reason, &[]))
    }

    fn why_closed(&self, node: &NodeInfo) -> Option<&'static str> {
        if node.lacks_runtime {
            Some("node(s) had no container runtime (ContainerRuntimeReady=False)")
        } else if node.lacks_kernel_feature && !self.tolerates(&[no_schedule(KERNEL_FEATURE_MISSING_TAINT)]) {
            Some("node(s) lacked a kernel feature (litek8s.dev/KernelFeatureMissing=True)")
        } else if node.unschedulable && !self.tolerates(&[no_schedule("node.kubernetes.io/unschedulable")]) {
            Some("node(s) were unschedulable")
        } else {
            (!self.tolerates(&node.taints)).then_some("node(s) had untolerated taint(s)")
        }
    }

    fn tolerates(&self, taints: &[Taint]) -> bool {
        podspec::untolerated(self.spec, taints, &HARD_EFFECTS).next().is_none()
    }

    /// The worst fault that the pod's node may have: that of the best open node. A pod that is tied to nodes without a
    /// path in the mesh goes there too, since it can still serve their site.
    fn tolerated_fault(&self) -> Option<Fault> {
        *self.tolerated_fault.get_or_init(|| {
            let nodes = || self.cluster.hosts().map(|host| host.node);
            let open = || nodes().filter(|node| self.why_closed(node).is_none());
            let has_choice = open().any(|node| {
                node.fault.is_none()
                    && podspec::matches_node(self.spec, &node.identity)
                    && self.volumes.are_reachable_from(node)
            });
            if has_choice {
                self.tolerates(&[no_schedule(NETWORK_UNAVAILABLE_TAINT)]).then_some(Fault::NoMeshPath)
            } else {
                open().map(|node| node.fault.unwrap_or(Fault::NoMeshPath)).min()
            }
        })
    }

    fn check_among_pods(&self, host: Host<'_>, delta: Delta<'_>) -> Result<(), Rejection> {
        self.check_ports(host, delta)?;
        self.check_resources(host, delta)?;
        self.volumes.check(host, delta)?;
        self.spread.check(host.node, delta)?;
        self.affinity.check(host.node, delta)
    }

    fn check_ports(&self, host: Host<'_>, delta: Delta<'_>) -> Result<(), Rejection> {
        let conflicts = |other: &PodInfo| podspec::conflicts(&self.pod.ports, &other.ports);
        if !self.pod.ports.is_empty() && delta.count(host.count(conflicts), conflicts) > 0 {
            let reason = "node(s) didn't have free ports for the requested pod ports";
            return Err(Rejection::resolvable(reason, &[Cause::RoomFreed]));
        }
        Ok(())
    }

    fn check_resources(&self, host: Host<'_>, delta: Delta<'_>) -> Result<(), Rejection> {
        let mut rejection =
            Rejection { reasons: Vec::new(), resolvable: true, retry_on: &[Cause::RoomFreed] };
        let pods = i64::try_from(host.pods().len()).unwrap_or(i64::MAX);
        if delta.count(pods, |_| true) >= host.node.allocatable.get(PODS) {
            rejection.reasons.push("Too many pods".into());
        }
        for (name, wanted) in self.pod.requests.iter() {
            let allocatable = host.node.allocatable.get(name);
            let used = delta.sum(host.load.requests.get(name), |other| other.requests.get(name));
            if wanted > allocatable.saturating_sub(used) {
                rejection.reasons.push(format!("Insufficient {name}").into());
                rejection.resolvable &= wanted <= allocatable;
            }
        }
        if rejection.reasons.is_empty() { Ok(()) } else { Err(rejection) }
    }
}
