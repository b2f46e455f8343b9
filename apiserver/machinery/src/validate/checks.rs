//! The rules that need code. Each module lists its functions under the names by which rows `call` them.

// Kinds that configure the cluster and its network.
mod address;
mod admission;
mod autoscaler;
mod cluster;
mod endpoints;
mod event;
mod flow_control;
mod ingress;
mod limit_range;
mod network_policy;
mod node;
mod quota;
mod rbac;
mod service;

use super::Field;

pub use service::service_addresses;

/// Reports the errors in a value that is not absent.
pub(super) type Check = fn(Field<'_, '_>);

/// The checks of one module, by name.
type Checks = &'static [(&'static str, Check)];

const ALL: &[Checks] = &[
    // Kinds that configure the cluster and its network.
    address::CHECKS,
    admission::CHECKS,
    autoscaler::CHECKS,
    cluster::CHECKS,
    endpoints::CHECKS,
    event::CHECKS,
    flow_control::CHECKS,
    ingress::CHECKS,
    limit_range::CHECKS,
    network_policy::CHECKS,
    node::CHECKS,
    quota::CHECKS,
    rbac::CHECKS,
    service::CHECKS,
    // Pods, and what creates or serves them.
];

pub(super) fn find(name: &str) -> Option<Check> {
    ALL.iter().copied().flatten().find(|(known, _)| *known == name).map(|(_, check)| *check)
}

#[test]
fn no_two_checks_have_one_name() {
    let mut names = std::collections::BTreeSet::new();
    for (name, _) in ALL.iter().copied().flatten() {
        assert!(names.insert(name), "{name}");
    }
}
