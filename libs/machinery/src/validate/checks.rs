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

// Pods, and what creates or serves them.
mod annotation;
mod class;
mod container;
mod device;
mod driver;
mod environment;
mod job;
mod job_status;
mod mount;
mod os;
mod persistent;
mod placement;
mod pod;
mod resources;
mod security;
mod storage;
mod volume;
mod workload;

use super::Field;

pub use service::service_addresses;
pub(super) use workload::without_replaced_volumes;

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
    annotation::CHECKS,
    class::CHECKS,
    container::CHECKS,
    device::CHECKS,
    driver::CHECKS,
    environment::CHECKS,
    job::CHECKS,
    job_status::CHECKS,
    mount::CHECKS,
    os::CHECKS,
    persistent::CHECKS,
    placement::CHECKS,
    pod::CHECKS,
    resources::CHECKS,
    security::CHECKS,
    storage::CHECKS,
    volume::CHECKS,
    workload::CHECKS,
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
