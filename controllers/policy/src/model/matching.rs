//! Whether a selector, peer or port, as it is written, matches one connection.

use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use litek8s_crds::policy::{ClusterPeer, ClusterProtocol, ClusterRule, Port, Protocol};

use crate::check::{is_readable, list};
use crate::objects::Labels;

/// One end of a connection.
pub(super) struct End {
    pub(super) address: IpAddr,
    pub(super) is_pod: bool,
    /// The pod, or the CoreDNS pod for which the cluster's DNS stands.
    pub(super) workload: Option<Workload>,
    /// The labels of the nodes with this address.
    pub(super) nodes: Vec<Labels>,
    /// The name for which the client has received this address from DNS.
    pub(super) name: Option<String>,
}

/// What selectors and port names see of a pod.
pub(super) struct Workload {
    pub(super) namespace: String,
    pub(super) namespace_labels: Labels,
    pub(super) labels: Labels,
    pub(super) ports: Vec<(String, Port)>,
}

/// A connection as one of its ends sees it.
pub(super) struct Traffic<'a> {
    pub(super) egress: bool,
    pub(super) peer: &'a End,
    pub(super) destination: &'a End,
    pub(super) port: Option<Port>,
}

impl Workload {
    pub(super) fn is_selected_by(&self, peer: &ClusterPeer) -> bool {
        match (&peer.namespaces, &peer.pods) {
            (Some(namespaces), _) => selects(Some(namespaces), &self.namespace_labels),
            (None, Some(pods)) => {
                selects(Some(&pods.namespace_selector), &self.namespace_labels)
                    && selects(Some(&pods.pod_selector), &self.labels)
            }
            (None, None) => false,
        }
    }
}

impl Traffic<'_> {
    /// Whether a rule of a NetworkPolicy in `namespace` matches.
    pub(super) fn matches_rule(
        &self,
        namespace: &str,
        peers: &[NetworkPolicyPeer],
        ports: &[NetworkPolicyPort],
    ) -> bool {
        (peers.is_empty() || peers.iter().any(|peer| self.matches_peer(namespace, peer)))
            && (ports.is_empty() || ports.iter().any(|port| self.matches_port(port)))
    }

    fn matches_peer(&self, namespace: &str, peer: &NetworkPolicyPeer) -> bool {
        if let Some(block) = &peer.ip_block {
            return self.is_in(&block.cidr) && !list(&block.except).iter().any(|except| self.is_in(except));
        }
        let Some(pod) = &self.peer.workload else { return false };
        let in_namespace = match &peer.namespace_selector {
            Some(selector) => selects(Some(selector), &pod.namespace_labels),
            None => pod.namespace == namespace,
        };
        in_namespace && selects(peer.pod_selector.as_ref(), &pod.labels)
    }

    fn matches_port(&self, wanted: &NetworkPolicyPort) -> bool {
        let Some(port) = self.port else { return false };
        port.protocol.name() == wanted.protocol.as_deref().unwrap_or("TCP")
            && match &wanted.port {
                None => true,
                Some(IntOrString::Int(first)) => {
                    (*first..=wanted.end_port.unwrap_or(*first)).contains(&port.number.into())
                }
                Some(IntOrString::String(name)) => self.is_named(name, port),
            }
    }

    pub(super) fn matches_cluster_rule(&self, rule: &ClusterRule) -> bool {
        let peers = if self.egress { &rule.to } else { &rule.from };
        peers.iter().any(|peer| self.matches_cluster_peer(peer))
            && (rule.protocols.is_empty() || rule.protocols.iter().any(|entry| self.matches_protocol(entry)))
    }

    fn matches_cluster_peer(&self, peer: &ClusterPeer) -> bool {
        self.peer.workload.as_ref().is_some_and(|pod| pod.is_selected_by(peer))
            || peer.cidrs().any(|network| self.is_in(network))
            || self
                .peer
                .name
                .as_ref()
                .is_some_and(|name| peer.domain_names().any(|listed| listed.matches(name)))
            || (peer.nodes.is_some() && self.peer.nodes.iter().any(|node| selects(peer.nodes.as_ref(), node)))
    }

    fn matches_protocol(&self, entry: &ClusterProtocol) -> bool {
        let Some(port) = self.port else { return false };
        if let Some(name) = &entry.destination_named_port {
            return self.is_named(name, port);
        }
        let matched = match port.protocol {
            Protocol::Tcp => &entry.tcp,
            Protocol::Udp => &entry.udp,
            Protocol::Sctp => &entry.sctp,
        };
        let number = i32::from(port.number);
        matched.as_ref().and_then(|matched| matched.destination_port.as_ref()).is_some_and(|wanted| {
            wanted.number == Some(number)
                || wanted.range.as_ref().is_some_and(|range| (range.start..=range.end).contains(&number))
        })
    }

    fn is_in(&self, network: &str) -> bool {
        network.parse::<IpNet>().is_ok_and(|network| network.contains(&self.peer.address))
    }

    fn is_named(&self, name: &str, port: Port) -> bool {
        self.destination.workload.as_ref().is_some_and(|pod| pod.ports.contains(&(name.to_owned(), port)))
    }
}

/// Whether a NetworkPolicy applies to a direction. A type that is not understood could be either.
pub(super) fn isolates(spec: &NetworkPolicySpec, egress: bool) -> bool {
    let other = if egress { "Ingress" } else { "Egress" };
    match list(&spec.policy_types) {
        [] => !egress || !list(&spec.egress).is_empty(),
        types => types.iter().any(|name| name != other),
    }
}

/// Whether a selector takes these labels. An absent one takes all.
pub(super) fn selects(selector: Option<&LabelSelector>, labels: &Labels) -> bool {
    let Some(selector) = selector else { return true };
    selector.match_labels.iter().flatten().all(|(key, value)| labels.get(key) == Some(value))
        && list(&selector.match_expressions).iter().filter(|found| is_readable(found)).all(|requirement| {
            let value = labels.get(&requirement.key);
            let is_listed = value.is_some_and(|value| list(&requirement.values).contains(value));
            match requirement.operator.as_str() {
                "In" => is_listed,
                "NotIn" => !is_listed,
                "Exists" => value.is_some(),
                _ => value.is_none(),
            }
        })
}
