//! What an evicted pod is told, in upstream's words and with amounts as quantities.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use litek8s_podspec::{Resources, container_requests};

use super::{Signal, Thresholds};
use crate::disk_source::Source;
use crate::machine::{Supply, signed, unsigned};

/// An amount of a resource in canonical form, such as `100Mi`.
pub(super) fn quantity(resource: &str, amount: u64) -> String {
    let mut amounts = Resources::default();
    amounts.set(resource, signed(amount));
    amounts.to_list().remove(resource).map_or_else(|| "0".to_owned(), |quantity| quantity.0)
}

fn shortage((signal, supply): (Signal, Supply), thresholds: &Thresholds) -> String {
    format!(
        "The node was low on resource: {}. Threshold quantity: {}, available: {}. ",
        signal.resource(),
        thresholds.quantity(signal, supply.capacity),
        quantity(signal.resource(), supply.available)
    )
}

/// The message for a pod that was filling a disk through a source.
pub(super) fn kept_growing(level: (Signal, Supply), thresholds: &Thresholds, source: &Source) -> String {
    let shortage = shortage(level, thresholds);
    match source {
        Source::HostPath(path) => format!(
            "{shortage}The hostPath {} kept growing, and was filling the disk. Its files are kept. ",
            path.display()
        ),
        Source::Claim(claim) => {
            format!(
                "{shortage}The claim {claim} kept growing, and was filling the disk. Its files are kept. "
            )
        }
        Source::Pod(_) => format!(
            "{shortage}The pod's emptyDir volumes or container file systems kept growing, and were filling the disk. "
        ),
    }
}

/// The message of an eviction for pressure. `usage` is that of the pod's containers, by name.
pub(super) fn low_on(
    (signal, supply): (Signal, Supply),
    thresholds: &Thresholds,
    pod: &Pod,
    usage: &BTreeMap<String, u64>,
) -> String {
    let (resource, node) = (signal.resource(), shortage((signal, supply), thresholds));
    let containers =
        pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let over_request = containers.filter_map(|container| {
        let request = unsigned(container_requests(container).get(resource));
        let used = usage.get(&container.name).copied().filter(|used| *used > request)?;
        Some(format!(
            "Container {} was using {}, request is {}, has larger consumption of {resource}. ",
            container.name,
            quantity(resource, used),
            quantity(resource, request)
        ))
    });
    std::iter::once(node).chain(over_request).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::pod;

    #[test]
    fn amounts_are_quantities_and_containers_over_their_request_are_named() {
        let thresholds = "memory.available<100M,nodefs.available<5%,nodefs.available<2Gi".parse().unwrap();
        let container = |name| json!({"name": name, "resources": {"requests": {"memory": "64Mi"}}});
        let pod = pod(json!({"containers": [container("modest"), container("greedy")]}));
        let usage = BTreeMap::from([("modest".to_owned(), 64 << 20), ("greedy".to_owned(), 1 << 30)]);
        assert_eq!(
            low_on(
                (Signal::Memory, Supply { capacity: 4 << 30, available: 90_001 << 10 }),
                &thresholds,
                &pod,
                &usage
            ),
            "The node was low on resource: memory. Threshold quantity: 100M, available: 90001Ki. \
             Container greedy was using 1Gi, request is 64Mi, has larger consumption of memory. "
        );
        for (capacity, threshold) in [(10 << 30, "512Mi"), (1 << 40, "2Gi")] {
            assert_eq!(
                low_on(
                    (Signal::Disk, Supply { capacity, available: 0 }),
                    &thresholds,
                    &pod,
                    &BTreeMap::new()
                ),
                format!(
                    "The node was low on resource: ephemeral-storage. Threshold quantity: {threshold}, available: 0. "
                )
            );
        }
    }
}
