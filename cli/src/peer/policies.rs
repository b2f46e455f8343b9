//! Finds the NetworkPolicies that single out a peer's address. They outlast the peer, and apply to its next holder.

use ipnet::IpNet;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use litek8s_crds::MeshPeer;
use litek8s_daemon::errln;

/// Names them on standard error. Whoever may not list policies gets no such note.
pub(crate) async fn report(client: &Client, peer: &MeshPeer) {
    let Ok(policies) = Api::<NetworkPolicy>::all(client.clone()).list(&ListParams::default()).await else {
        return;
    };
    for address in peer.addresses() {
        for policy in
            policies.iter().filter(|policy| sources(policy).any(|source| source == IpNet::from(address)))
        {
            let (namespace, name) = (policy.namespace().unwrap_or_default(), policy.name_any());
            errln!(
                "NetworkPolicy {namespace}/{name} allows traffic from {address}, so it applies to any \
             device that gets this address"
            );
        }
    }
}

fn sources(policy: &NetworkPolicy) -> impl Iterator<Item = IpNet> {
    let rules = policy.spec.iter().flat_map(|spec| spec.ingress.iter().flatten());
    rules
        .flat_map(|rule| rule.from.iter().flatten())
        .filter_map(|from| from.ip_block.as_ref()?.cidr.parse().ok())
}
