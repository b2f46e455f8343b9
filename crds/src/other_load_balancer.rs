//! Detects another load balancer that overwrites the addresses in a Service's status, as MetalLB does for each Service
//! without a class. Our controllers then leave the Service to it. Pure: times are arguments.
//!
//! The status alone does not tell a running controller from one that was uninstalled, so only its reactions count. The
//! result is kept in a condition, and outlasts the controller's process.
//!
//! # Reasons: Services
//!
//! - `OtherLoadBalancer`: Another controller kept overwriting the addresses, so the Service is left to it.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

/// The reason of the condition of a controller that has left the Service to the other one.
pub const REASON: &str = "OtherLoadBalancer";

/// How often the same addresses are written in a row. An edit or two by hand are just repaired.
const MAX_WRITES: u32 = 4;
/// A write that has lasted this long was not opposed.
const REACTION_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// Whether the controller with this type of condition has left the Service to another.
pub fn has_yielded(service: &Service, type_: &str) -> bool {
    let mut conditions = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|condition| condition.type_ == type_ && condition.reason == REASON)
}

/// The message for [`REASON`].
pub fn message(namespace: &str, name: &str) -> String {
    format!(
        "another load balancer, such as MetalLB, keeps overwriting this Service's addresses, so litek8s \
         has stopped managing them. To take the Service back, remove the other load balancer or restrict \
         it to a loadBalancerClass, and run: kubectl -n {namespace} patch service {name} \
         --subresource=status --type=merge -p '{{\"status\":{{\"conditions\":null}}}}'"
    )
}

/// The addresses that a controller has lately written, by UID of the Service.
#[derive(Debug, Default)]
pub struct IngressWrites(BTreeMap<String, Writes>);

#[derive(Debug)]
struct Writes {
    ingress: Vec<LoadBalancerIngress>,
    count: u32,
    last: Timestamp,
}

impl IngressWrites {
    /// Records a successful write that has replaced other addresses.
    pub fn record(&mut self, service: &Service, ingress: Vec<LoadBalancerIngress>, now: Timestamp) {
        let count = self.count(service, &ingress, now).saturating_add(1);
        self.0.insert(service.uid().unwrap_or_default(), Writes { ingress, count, last: now });
    }

    /// How often in a row these addresses were written lately.
    pub fn count(&self, service: &Service, ingress: &[LoadBalancerIngress], now: Timestamp) -> u32 {
        let writes = self.0.get(service.metadata.uid.as_deref().unwrap_or_default());
        let same = writes.filter(|writes| writes.ingress == ingress);
        same.filter(|writes| now.duration_since(writes.last) < REACTION_TIMEOUT)
            .map_or(0, |writes| writes.count)
    }

    /// Whether to yield instead of writing these addresses once more.
    pub fn is_opposed(&self, service: &Service, ingress: &[LoadBalancerIngress], now: Timestamp) -> bool {
        self.count(service, ingress, now) >= MAX_WRITES
    }

    /// Forgets a Service that the controller no longer serves.
    pub fn forget(&mut self, uid: &str) {
        self.0.remove(uid);
    }

    /// Forgets the writes that count no more.
    pub fn expire(&mut self, now: Timestamp) {
        self.0.retain(|_, writes| now.duration_since(writes.last) < REACTION_TIMEOUT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether the last of these writes, each with its second and address, would not be made.
    fn is_opposed(all: [(i64, &str); 5]) -> bool {
        let (mut writes, service, mut is_opposed) = (IngressWrites::default(), Service::default(), false);
        for (second, ip) in all {
            let ingress = vec![LoadBalancerIngress { ip: Some(ip.to_owned()), ..Default::default() }];
            let now = Timestamp::from_second(second).unwrap();
            assert!(!is_opposed, "before {second}");
            is_opposed = writes.is_opposed(&service, &ingress, now);
            writes.record(&service, ingress, now);
        }
        is_opposed
    }

    #[test]
    fn only_the_same_write_in_quick_succession_is_opposed() {
        assert!(is_opposed([0, 1, 2, 20, 40].map(|second| (second, "a"))));
        assert!(!is_opposed([0, 1, 2, 3, 40].map(|second| (second, "a"))));
        assert!(!is_opposed([(0, "a"), (1, "b"), (2, "a"), (3, "b"), (4, "a")]));
    }
}
