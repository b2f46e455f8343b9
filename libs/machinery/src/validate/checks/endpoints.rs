//! Endpoints and EndpointSlices.

use std::collections::BTreeSet;

use super::Checks;
use super::address::endpoint_ip;
use crate::resource::NameRule;
use crate::validate::{Field, is_dns_label, is_dns_subdomain};

pub(super) const CHECKS: Checks =
    &[("endpoint-subset", subset), ("slice-addresses", slice_addresses), ("slice-ports", slice_ports)];

fn subset(subset: Field) {
    if subset.get("addresses").is_empty() && subset.get("notReadyAddresses").is_empty() {
        subset.required("must specify `addresses` or `notReadyAddresses`");
    }
    let ports = subset.get("ports");
    if ports.list().len() > 1 {
        ports.items().for_each(|port| _ = port.get("name").require());
    }
}

fn slice_addresses(addresses: Field) {
    let family = addresses.root()["addressType"].as_str().unwrap_or_default();
    for address in addresses.items() {
        match (family, address.str().parse::<std::net::IpAddr>()) {
            ("FQDN", _) => domain_name(address),
            ("IPv4" | "IPv6", Ok(parsed)) if parsed.is_ipv4() != (family == "IPv4") => {
                address.invalid(format!("must be an {family} address"));
            }
            ("IPv4" | "IPv6", _) => endpoint_ip(address),
            _ => {}
        }
    }
}

fn domain_name(field: Field) {
    if !field.require() {
        return;
    }
    let name = field.str().strip_suffix('.').unwrap_or(field.str());
    if !is_dns_subdomain(name) {
        field.name(NameRule::Subdomain);
    } else if !name.contains('.') {
        field.invalid_as(name, "should be a domain with at least two segments separated by dots");
    } else if let Some(label) = name.split('.').find(|label| !is_dns_label(label)) {
        field.invalid_as(label, "must be no more than 63 characters");
    }
}

/// Here the empty name is a name like any other.
fn slice_ports(ports: Field) {
    let mut names = BTreeSet::new();
    for port in ports.items() {
        if !names.insert(port.get("name").str()) {
            port.get("name").duplicate();
        }
    }
}
