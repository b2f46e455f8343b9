//! What the VipGuard of a node needs besides the endpoints, if a kubelet starts the node's pods. Pure.
//!
//! A kubelet reports a pod's address only after the pod has started. So the VipGuard names the node's pod networks and
//! the pods that may leave with the node's address, and the node drops what any other address of these networks sends
//! out of the cluster. A pod is on one list or the other as soon as its address is in its status. Before that, the
//! node finds the address of an unguarded pod by its UID.
//!
//! There is a gap if the network plugin reuses an address before the API shows that its previous pod has ended. The
//! plugin `host-local` makes that unlikely, because it assigns addresses in rotation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;
use litek8s_crds::{VipEndpoint, names};

use super::objects::{Objects, cluster_cidrs, is_guarded, named_pod_networks, pod_networks};
use crate::cidr;
use crate::runtime::PodSummary;

/// The runtimes that our own agent reports. It guards a pod before it starts the pod.
const OWN_RUNTIMES: [&str; 2] = ["crun://", "runc://"];

/// The annotations of a VipGuard.
pub(crate) type Annotations = BTreeMap<&'static str, String>;

/// A VipGuard that this controller manages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GuardFact {
    /// The node.
    pub(crate) node: String,
    /// Its pods.
    pub(crate) pods: Vec<VipEndpoint>,
}

/// What the VipGuards of nodes with a kubelet need, by node.
#[derive(Debug, Clone, Default)]
pub(crate) struct KubeletGuards {
    /// The pods that a Service with required egress selects, whether or not an EndpointSlice has them yet.
    pub(crate) selected: BTreeMap<String, Vec<VipEndpoint>>,
    /// The annotations that the VipGuards should have.
    pub(crate) wanted: BTreeMap<String, Annotations>,
    /// Those that they have.
    pub(crate) present: BTreeMap<String, Annotations>,
}

impl KubeletGuards {
    pub(crate) fn of(objects: &Objects) -> Self {
        let mut guards = Self::default();
        for guard in &objects.guards {
            let keys = [
                names::ANNOTATION_POD_NETWORKS,
                names::ANNOTATION_UNGUARDED_PODS,
                names::ANNOTATION_UNGUARDED_UIDS,
            ];
            let found = keys.into_iter().filter_map(|key| Some((key, guard.annotations().get(key)?.clone())));
            let found: Annotations = found.collect();
            if !found.is_empty() {
                guards.present.insert(guard.name_any(), found);
            }
        }
        let selectors = selectors(objects);
        if selectors.is_empty() {
            return guards;
        }
        let Some(pods) = &objects.pods else {
            // Until the pods are listed, nothing is taken back.
            let annotated =
                objects.guards.iter().filter(|guard| guards.present.contains_key(&guard.name_any()));
            guards.selected = annotated.map(|guard| (guard.name_any(), guard.spec.pods.clone())).collect();
            guards.wanted = guards.present.clone();
            return guards;
        };
        let mut by_node: BTreeMap<&str, Vec<&PodSummary>> = BTreeMap::new();
        for pod in pods.iter().filter(|pod| holds_addresses(pod)) {
            by_node.entry(pod.node.as_deref().unwrap_or_default()).or_default().push(pod);
        }
        let pods_of = |node: &Node| by_node.get(node.name_any().as_str()).cloned().unwrap_or_default();
        // Calico, Cilium and others hand out addresses regardless of `podCIDRs`.
        let follows_pod_cidrs = objects.nodes.iter().all(|node| {
            let networks = pod_networks(node);
            let mut all = pods_of(node).into_iter().flat_map(addresses);
            all.all(|ip| networks.iter().any(|network| network.contains(&ip)))
        });
        // What the user has named is believed only while no pod contradicts it.
        let has_all_pods = |networks: &Vec<IpNet>| {
            let mut all = by_node.values().flatten().flat_map(|pod| addresses(pod));
            all.all(|ip| networks.iter().any(|network| network.contains(&ip)))
        };
        let named = named_pod_networks(objects).and_then(Result::ok).filter(has_all_pods);
        let configured = named.unwrap_or_else(|| cluster_cidrs(objects));
        for node in objects.nodes.iter().filter(|node| !starts_own_pods(node)) {
            let mut networks: BTreeSet<IpNet> = pod_networks(node).into_iter().collect();
            if networks.is_empty() || !follows_pod_cidrs {
                networks.extend(&configured);
            }
            guards.add(node.name_any(), &networks, &pods_of(node), &selectors);
        }
        guards
    }

    fn add(
        &mut self,
        node: String,
        networks: &BTreeSet<IpNet>,
        pods: &[&PodSummary],
        selectors: &[Selector<'_>],
    ) {
        let (mut selected, mut unguarded, mut uids) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        for pod in pods {
            let selects = |(namespace, labels): &Selector<'_>| {
                pod.metadata.namespace.as_ref() == Some(*namespace)
                    && labels.iter().all(|(key, value)| pod.labels().get(key) == Some(value))
            };
            if selectors.iter().any(selects) {
                let entry = |ip: IpAddr| VipEndpoint {
                    address: ip.to_string(),
                    uid: pod.uid(),
                    name: Some(pod.name_any()),
                };
                selected.extend(addresses(pod).map(entry));
            } else {
                unguarded.extend(addresses(pod));
                uids.extend(pod.uid());
            }
        }
        let annotations = [
            (names::ANNOTATION_POD_NETWORKS, joined(networks)),
            (names::ANNOTATION_UNGUARDED_PODS, joined(&unguarded)),
            (names::ANNOTATION_UNGUARDED_UIDS, joined(&uids)),
        ];
        self.selected.insert(node.clone(), selected);
        self.wanted.insert(node, annotations.into());
    }
}

/// A Service's namespace and selector.
type Selector<'a> = (&'a String, &'a BTreeMap<String, String>);

/// The selectors of the Services with required egress.
fn selectors(objects: &Objects) -> Vec<Selector<'_>> {
    let services = objects.services.iter().filter(|service| {
        is_guarded(service) && objects.asks(service) && service.metadata.deletion_timestamp.is_none()
    });
    let selectors = services.filter_map(|service| {
        Some((service.metadata.namespace.as_ref()?, service.spec.as_ref()?.selector.as_ref()?))
    });
    selectors.filter(|(_, labels)| !labels.is_empty()).collect()
}

fn starts_own_pods(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| OWN_RUNTIMES.iter().any(|name| info.container_runtime_version.starts_with(name)))
}

/// Whether a pod has addresses of its own, or is about to. Those of a finished pod are given to others.
fn holds_addresses(pod: &PodSummary) -> bool {
    !pod.host_network && pod.node.is_some() && !matches!(pod.phase.as_deref(), Some("Succeeded" | "Failed"))
}

fn addresses(pod: &PodSummary) -> impl Iterator<Item = IpAddr> {
    pod.addresses.iter().filter_map(|text| cidr::address(text))
}

fn joined<T: ToString>(all: &BTreeSet<T>) -> String {
    all.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Whether a VipGuard may depend on this change of a pod; `None` is no pod.
pub(crate) fn concerns_guards(old: Option<&PodSummary>, new: &PodSummary) -> bool {
    let Some(old) = old else { return holds_addresses(new) };
    old.addresses != new.addresses
        || holds_addresses(old) != holds_addresses(new)
        || (holds_addresses(new) && (old.labels() != new.labels() || old.metadata.uid != new.metadata.uid))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;
    use crate::vip::fixture;

    fn read<T: DeserializeOwned>(value: Value) -> Arc<T> {
        Arc::new(serde_json::from_value(value).unwrap())
    }

    fn pod(app: &str, address: &str, phase: &str) -> Arc<PodSummary> {
        read(json!({
            "metadata": {"namespace": "shop", "name": app, "uid": app, "labels": {"app": app}},
            "spec": {"nodeName": "a"}, "status": {"phase": phase, "podIP": address},
        }))
    }

    fn objects() -> Objects {
        let labels = json!({names::LABEL_INGRESS: names::ENABLED, names::LABEL_EGRESS: names::REQUIRED});
        let service = json!({"metadata": {"namespace": "shop", "labels": labels}, "spec": {"selector": {"app": "web"}}});
        let own = json!({"metadata": {"name": "b"}, "status": {"nodeInfo": {"containerRuntimeVersion": "crun://1.8"}}});
        let pods = [
            ("web", "10.42.1.2", "Pending"),
            ("other", "10.42.1.3", "Running"),
            ("job", "10.42.1.4", "Succeeded"),
            ("new", "", "Pending"),
        ];
        Objects {
            services: vec![read(service)],
            nodes: vec![
                read(json!({"metadata": {"name": "a"}, "spec": {"podCIDRs": ["10.42.1.0/24"]}})),
                read(own),
            ],
            configs: vec![Arc::new(litek8s_crds::VipConfig::new(names::CONFIG_NAME, fixture::config()))],
            pods: Some(pods.map(|(app, address, phase)| pod(app, address, phase)).into()),
            ..Objects::default()
        }
    }

    fn wanted(objects: &Objects) -> Vec<String> {
        KubeletGuards::of(objects).wanted.into_values().flat_map(BTreeMap::into_values).collect()
    }

    #[test]
    fn only_unfinished_pods_that_no_service_selects_are_unguarded() {
        let mut objects = objects();
        assert_eq!(
            wanted(&objects),
            ["10.42.1.0/24", "10.42.1.3", "new,other"],
            "nothing for the node that starts its own pods"
        );
        let selected = KubeletGuards::of(&objects).selected;
        assert_eq!(selected["a"].iter().map(|pod| pod.address.as_str()).collect::<Vec<_>>(), ["10.42.1.2"]);
        objects.services.clear();
        assert!(wanted(&objects).is_empty());
    }

    #[test]
    fn cluster_cidrs_count_where_pods_ignore_pod_cidrs() {
        let mut objects = objects();
        objects.pods = Some(vec![pod("other", "10.42.200.3", "Running")]);
        assert_eq!(wanted(&objects), ["10.42.0.0/16,10.42.1.0/24", "10.42.200.3", "other"]);
    }

    #[test]
    fn named_pod_networks_replace_cluster_cidrs_while_they_have_all_pods() {
        let with = |named: &str| {
            let mut objects = objects();
            objects.pods = Some(vec![pod("other", "10.42.200.3", "Running")]);
            let annotations = Arc::make_mut(&mut objects.configs[0]).annotations_mut();
            annotations.insert(names::ANNOTATION_POD_NETWORKS.to_owned(), named.to_owned());
            wanted(&objects).remove(0)
        };
        assert_eq!(with("10.42.192.0/18, fd42::/56"), "10.42.1.0/24,10.42.192.0/18,fd42::/56");
        for wrong in ["10.42.0.0/18", "10.42.192.0/18,10.43", ""] {
            assert_eq!(with(wrong), "10.42.0.0/16,10.42.1.0/24", "{wrong}");
        }
    }

    #[test]
    fn nothing_is_taken_back_before_the_pods_are_listed() {
        let mut objects = objects();
        let before = KubeletGuards::of(&objects);
        objects.guards = vec![read(json!({
            "metadata": {"name": "a", "annotations": before.wanted["a"]},
            "spec": {"count": 1, "pods": before.selected["a"]},
        }))];
        objects.pods = None;
        let after = KubeletGuards::of(&objects);
        assert_eq!((after.wanted, after.selected), (before.wanted, before.selected));
    }

    #[test]
    fn a_pod_concerns_guards_when_its_address_or_labels_change() {
        let running = pod("web", "10.42.1.2", "Running");
        assert!(concerns_guards(None, &running));
        assert!(concerns_guards(None, &pod("new", "", "Pending")));
        assert!(!concerns_guards(Some(&pod("web", "10.42.1.2", "Pending")), &running));
        assert!(concerns_guards(Some(&running), &pod("web", "10.42.1.2", "Failed")));
        assert!(concerns_guards(Some(&running), &pod("other", "10.42.1.2", "Running")));
    }
}
