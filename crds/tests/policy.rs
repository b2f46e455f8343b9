//! The definitions of the policy kinds, and how a node puts its objects together.

use kube::{Resource, ResourceExt};
use litek8s_crds::policy::{
    ClusterNetworkPolicy, Fence, Id, NodePolicy, NodePolicySpec, NodeRules,
    cluster_network_policy_definition, node_policy_definition,
};

#[test]
fn the_definitions_are_those_of_the_types() {
    let served = [
        (node_policy_definition().unwrap(), NodePolicy::url_path(&(), None)),
        (cluster_network_policy_definition().unwrap(), ClusterNetworkPolicy::url_path(&(), None)),
    ];
    for (definition, path) in served {
        let spec = &definition.spec;
        assert_eq!(definition.name_any(), format!("{}.{}", spec.names.plural, spec.group));
        assert_eq!(path, format!("/apis/{}/{}/{}", spec.group, spec.versions[0].name, spec.names.plural));
    }
}

#[test]
fn a_change_that_is_written_in_part_is_no_state() {
    let part = |digest, state| NodePolicySpec { digest: Id(digest), state: Id(state), ..Default::default() };
    let state = |parts: &[NodePolicySpec]| NodeRules::assemble(parts).map(|rules| rules.state);
    assert_eq!(state(&[]), Some(Id::EMPTY));
    assert_eq!(state(&[part(1, 3), part(2, 3)]), Some(Id(3)));
    assert_eq!(state(&[part(10, 30), part(2, 3)]), None);
    assert_eq!(state(&[part(0, 20), part(2, 3)]), None);
    assert_eq!(state(&[part(10, 12), part(2, 3)]), Some(Id(12)));
}

#[test]
fn a_fence_reads_back_and_a_malformed_one_demands_nothing() {
    let fence = Fence { namespaced: 17, cluster: 0 };
    assert_eq!(Fence::parse(&fence.to_string()), fence);
    assert_eq!(Fence::parse("soon"), Fence::default());
}
