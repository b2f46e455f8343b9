//! The pods that the node has started, and guards on its own for as long as they have their addresses. Pure.
//!
//! The VipGuard cannot take this over, because it follows the pods' statuses and so can lag behind. After a reboot, for
//! example, it drops a pod whose status had no address, when the pod is already running again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use litek8s_crds::load_balancer::{Balancer, requests_address};
use litek8s_crds::names;
use serde::{Deserialize, Serialize};

/// The pods of one Service whose egress is `required`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Requirement {
    namespace: String,
    selector: BTreeMap<String, String>,
    /// Whether the Service has VIPs only if the VipConfig says `defaultLoadBalancer`.
    if_default_balancer: bool,
}

/// A pod that has been given its addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartingPod {
    uid: String,
    namespace: String,
    labels: BTreeMap<String, String>,
    addresses: Vec<IpAddr>,
}

/// The labels of pods, by UID.
pub(crate) type PodLabels = BTreeMap<String, BTreeMap<String, String>>;

/// A change of [`StartingPods`].
#[derive(Debug)]
pub(crate) enum Update {
    /// All requirements there are.
    Required(Vec<Requirement>),
    Starting(StartingPod),
    /// The current labels of the node's pods, by UID.
    Labels(PodLabels),
    /// The pod with this UID gives up its addresses.
    Stopped(String),
    /// The cluster IPs of the Service `kubernetes`.
    ApiService(BTreeSet<IpAddr>),
}

/// The requirements, and by UID the pods that were started while there was any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartingPods {
    requirements: Vec<Requirement>,
    pods: BTreeMap<String, StartingPod>,
    /// The addresses that no requirement applies to. They are saved, or a new agent would reset the connections to them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    api_service: BTreeSet<IpAddr>,
}

impl Requirement {
    /// `None` for a Service without a selector, and for one whose pods the controller does not guard.
    pub(super) fn of(service: &Service) -> Option<Self> {
        let has = |label: &str, value: &str| service.labels().get(label).is_some_and(|found| found == value);
        let spec = service.spec.as_ref().filter(|_| has(names::LABEL_EGRESS, names::REQUIRED))?;
        let if_default_balancer = match (spec.type_.as_deref(), spec.load_balancer_class.as_deref()) {
            _ if has(names::LABEL_INGRESS, names::ENABLED) => false,
            (Some("LoadBalancer"), Some(names::LOAD_BALANCER_CLASS)) => false,
            (Some("LoadBalancer"), None) => {
                !(requests_address(service) && Balancer::current(service) == Some(Balancer::Vips))
            }
            _ => return None,
        };
        let selector = spec.selector.clone().filter(|selector| !selector.is_empty())?;
        Some(Self { namespace: service.namespace()?, selector, if_default_balancer })
    }

    pub(super) fn selects(&self, pod: &StartingPod) -> bool {
        self.namespace == pod.namespace
            && self.selector.iter().all(|(key, value)| pod.labels.get(key) == Some(value))
    }
}

impl StartingPod {
    pub(super) fn new(pod: &Pod, addresses: &[IpAddr]) -> Self {
        Self {
            uid: pod.uid().unwrap_or_default(),
            namespace: pod.namespace().unwrap_or_default(),
            labels: pod.labels().clone(),
            addresses: addresses.to_vec(),
        }
    }
}

impl StartingPods {
    pub(crate) fn update(&mut self, update: Update) {
        match update {
            Update::Required(all) => self.requirements = all,
            Update::Starting(pod) => {
                // The agent may have been killed before it saved the end of the address's previous pod.
                self.pods.retain(|_, old| !old.addresses.iter().any(|ip| pod.addresses.contains(ip)));
                self.pods.insert(pod.uid.clone(), pod);
            }
            // A pod that was deleted by force is not listed, but still runs.
            Update::Labels(mut listed) => {
                for pod in self.pods.values_mut() {
                    if let Some(labels) = listed.remove(&pod.uid) {
                        pod.labels = labels;
                    }
                }
            }
            Update::Stopped(uid) => drop(self.pods.remove(&uid)),
            Update::ApiService(addresses) => self.api_service = addresses,
        }
        if self.requirements.is_empty() {
            self.pods.clear();
        }
    }

    /// The cluster IPs of the Service `kubernetes`.
    pub(crate) fn api_service(&self) -> &BTreeSet<IpAddr> {
        &self.api_service
    }

    /// The addresses to guard.
    pub(crate) fn addresses(&self, is_default_balancer: bool) -> impl Iterator<Item = IpAddr> {
        let in_force =
            move |requirement: &&Requirement| is_default_balancer || !requirement.if_default_balancer;
        let is_selected =
            move |pod: &&StartingPod| self.requirements.iter().filter(in_force).any(|one| one.selects(pod));
        self.pods.values().filter(is_selected).flat_map(|pod| pod.addresses.iter().copied())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn requirement(spec: Value) -> Option<Requirement> {
        let metadata = json!({"namespace": "shop", "labels": {names::LABEL_EGRESS: names::REQUIRED}});
        Requirement::of(&serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap())
    }

    fn starting(uid: &str, namespace: &str, addresses: &[&str]) -> Update {
        let pod =
            json!({"metadata": {"namespace": namespace, "uid": uid, "labels": {"app": "web", "more": "x"}}});
        let addresses: Vec<IpAddr> = addresses.iter().map(|address| address.parse().unwrap()).collect();
        Update::Starting(StartingPod::new(&serde_json::from_value(pod).unwrap(), &addresses))
    }

    fn required() -> StartingPods {
        let mut pods = StartingPods::default();
        let all = requirement(json!({"type": "LoadBalancer", "selector": {"app": "web"}}));
        pods.update(Update::Required(Vec::from_iter(all)));
        pods
    }

    #[test]
    fn a_pod_is_guarded_in_both_families_while_its_labels_match() {
        let labels = |app: &str| Update::Labels([("a".into(), [("app".into(), app.into())].into())].into());
        let mut pods = required();
        pods.update(starting("a", "shop", &["10.42.0.5", "fd42::5"]));
        pods.update(starting("b", "other", &["10.42.0.6"]));
        assert_eq!((pods.addresses(true).count(), pods.addresses(false).count()), (2, 0));
        pods.update(labels("debug"));
        assert_eq!(pods.addresses(true).count(), 0);
        pods.update(labels("web"));
        assert_eq!(pods.addresses(true).count(), 2);
        pods.update(Update::Labels(PodLabels::new()));
        assert_eq!(pods.addresses(true).count(), 2, "a pod that was deleted by force still runs");
    }

    #[test]
    fn a_pod_does_not_inherit_the_guard_of_its_address() {
        let mut pods = required();
        pods.update(starting("a", "shop", &["10.42.0.5"]));
        pods.update(starting("b", "other", &["10.42.0.5"]));
        assert_eq!(pods.addresses(true).count(), 0);
    }

    #[test]
    fn the_guard_ends_with_the_pod_or_the_requirement() {
        for end in [Update::Stopped("a".into()), Update::Required(Vec::new())] {
            let mut pods = required();
            pods.update(starting("a", "shop", &["10.42.0.5"]));
            assert_eq!(pods.addresses(true).count(), 1);
            pods.update(end);
            assert!(pods.pods.is_empty());
        }
    }

    #[test]
    fn services_without_vips_or_selector_require_nothing() {
        let selector = json!({"app": "web"});
        assert_eq!(requirement(json!({"selector": selector})), None);
        assert_eq!(requirement(json!({"type": "LoadBalancer", "selector": {}})), None);
        let of_class = |class| {
            requirement(json!({"type": "LoadBalancer", "loadBalancerClass": class, "selector": selector}))
        };
        assert_eq!(of_class("example.com/other"), None);
        assert!(!of_class(names::LOAD_BALANCER_CLASS).unwrap().if_default_balancer);
    }
}
