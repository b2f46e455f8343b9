//! External IPs that are another's. Pure.
//!
//! # Reasons: doctor: Services and DNS
//!
//! - `AddressTaken`: An address of the Service has another owner.

use std::collections::BTreeMap;

use crate::inspect::objects::{key, ports, title};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use litek8s_crds::{Port, names};

use super::finding;
use crate::{Finding, Severity, Snapshot};

/// The reason of the agents' Events too.
const ADDRESS_TAKEN: &str = "AddressTaken";

fn external_ips(service: &Service) -> impl Iterator<Item = &String> {
    service.spec.iter().flat_map(|spec| spec.external_ips.iter().flatten())
}

fn ingress(service: &Service) -> impl Iterator<Item = &String> {
    let entries = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    entries.into_iter().flatten().filter_map(|entry| entry.ip.as_ref())
}

/// The VIP controller reports on those that ask it.
fn is_unmanaged(service: &Service) -> bool {
    service.labels().get(names::LABEL_INGRESS).is_none_or(|value| value != names::ENABLED)
}

/// Whether `address` is a whole word anywhere in `message`. An IP address is not named by one of its ports.
fn names_address(message: &str, address: &str) -> bool {
    let words = message.split(|one: char| one.is_whitespace() || matches!(one, ',' | ';' | '(' | ')' | '`'));
    words.filter_map(|word| word.strip_prefix(address)).any(|rest| matches!(rest, "" | "." | ":"))
}

/// The Services with an external IP that another Service has on the same port, or that a node has refused.
pub(super) fn taken(cluster: &Snapshot) -> Vec<Finding> {
    let mut by_address: BTreeMap<&String, Vec<&Service>> = BTreeMap::new();
    for service in cluster.services.iter() {
        external_ips(service)
            .chain(ingress(service))
            .for_each(|ip| by_address.entry(ip).or_default().push(service));
    }
    let shared = |service: &Service, ip: &String| {
        by_address.get(ip)?.iter().filter(|other| key(**other) != key(service)).find_map(|&other| {
            let mut own = ports(service).filter_map(Port::load_balancer);
            let port = own.find(|port| ports(other).any(|it| Port::load_balancer(it) == Some(*port)))?;
            Some(format!(
                "{} also lists port {port} of {ip}, and only one Service can have it; use another \
                 address or port",
                title(other)
            ))
        })
    };
    let refused = |service: &Service, ip: &String| {
        let events = cluster.warnings.iter().filter(|event| {
            event.reason.as_deref() == Some(ADDRESS_TAKEN)
                && event.involved_object.uid == service.metadata.uid
        });
        // An Event outlasts the correction, so the address that it names must still be the Service's.
        let host = if ip.contains(':') { format!("[{ip}]") } else { ip.clone() };
        let sockets = ports(service).filter_map(Port::load_balancer).map(|port| format!("{host}:{port}"));
        let addresses: Vec<String> = sockets.chain([ip.clone()]).collect();
        let mut messages = events.filter_map(|event| event.message.as_ref());
        let message = messages.find(|message| addresses.iter().any(|one| names_address(message, one)))?;
        Some(format!("a node has reported: {message}"))
    };
    let found = cluster.services.iter().filter(|service| is_unmanaged(service)).filter_map(|service| {
        let message =
            external_ips(service).find_map(|ip| shared(service, ip).or_else(|| refused(service, ip)))?;
        Some(finding(Severity::Warning, service, ADDRESS_TAKEN, message))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_found_anywhere_in_a_message() {
        for (message, address, expected) in [
            ("192.0.2.1 is the address of a server", "192.0.2.1", true),
            ("a server has 192.0.2.1; use another address", "192.0.2.1", true),
            ("cannot serve [fd00::1]:80/TCP: it is in use", "[fd00::1]:80/TCP", true),
            ("192.0.2.10 is the address of a server", "192.0.2.1", false),
            ("192.0.2.1:80/TCP is in use", "192.0.2.1", false),
        ] {
            assert_eq!(names_address(message, address), expected, "{message}");
        }
    }
}
