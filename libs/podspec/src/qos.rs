//! The quality-of-service class of a pod, which decides its cgroup, its OOM score and its rank in evictions.

use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};

use crate::{CPU, MEMORY, Resources};

/// A quality-of-service class, from the least to the most protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum QosClass {
    /// No request and no limit of CPU or memory.
    BestEffort,
    /// Neither of the others.
    Burstable,
    /// Every container has limits of CPU and memory, and requests equal to them.
    Guaranteed,
}

impl QosClass {
    /// The value of `status.qosClass`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::BestEffort => "BestEffort",
            Self::Burstable => "Burstable",
            Self::Guaranteed => "Guaranteed",
        }
    }
}

/// The class of a pod. Init containers count; resources of the pod as a whole replace those of all containers.
pub fn qos_class(spec: &PodSpec) -> QosClass {
    let whole = class_of(spec.resources.as_ref());
    if whole != QosClass::BestEffort {
        return whole;
    }
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    containers
        .map(|container| class_of(container.resources.as_ref()))
        .reduce(|one, other| if one == other { one } else { QosClass::Burstable })
        .unwrap_or(QosClass::BestEffort)
}

fn class_of(resources: Option<&ResourceRequirements>) -> QosClass {
    let requests = Resources::from_list(resources.and_then(|resources| resources.requests.as_ref()));
    let limits = Resources::from_list(resources.and_then(|resources| resources.limits.as_ref()));
    let pairs = [CPU, MEMORY].map(|name| (requests.get(name), limits.get(name)));
    if pairs == [(0, 0); 2] {
        QosClass::BestEffort
    } else if pairs.iter().all(|&(request, limit)| limit > 0 && request == limit) {
        QosClass::Guaranteed
    } else {
        QosClass::Burstable
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::parse;

    #[test]
    fn every_container_has_a_say_in_the_class() {
        let both = json!({"cpu": "1", "memory": "1Gi"});
        let full = json!({"name": "c", "resources": {"requests": both, "limits": both}});
        let some = json!({"name": "c", "resources": {"requests": {"cpu": "1"}, "limits": {"cpu": "1"}}});
        let other = json!({"name": "c", "resources": {"requests": {"cpu": "0", "ephemeral-storage": "1Gi"}}});
        let cases = [
            (json!({"containers": [other]}), QosClass::BestEffort),
            (json!({"containers": [some]}), QosClass::Burstable),
            (json!({"containers": [full, full]}), QosClass::Guaranteed),
            (json!({"containers": [full], "initContainers": [other]}), QosClass::Burstable),
            (json!({"containers": [other], "resources": full["resources"]}), QosClass::Guaranteed),
        ];
        for (spec, class) in cases {
            assert_eq!(qos_class(&parse(spec.clone())), class, "{spec}");
        }
    }
}
