//! Checks of ports and addresses.

use std::net::IpAddr;

use serde_json::Value;

use crate::field::{FieldError, Path};
use crate::resource::NameRule;
use crate::validate::{is_dns_label, name_errors};

pub(super) fn port(value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    match value {
        Value::Number(number) => {
            if !number.as_i64().is_some_and(|number| (1..=65535).contains(&number)) {
                let detail = "must be between 1 and 65535, inclusive";
                errors.push(FieldError::invalid(path, value.clone(), detail));
            }
        }
        Value::String(name) => {
            let well = (1..=15).contains(&name.len())
                && is_dns_label(name)
                && !name.contains("--")
                && name.contains(|c: char| c.is_ascii_lowercase());
            let detail = if name.len() > 15 {
                "must be no more than 15 characters"
            } else {
                "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-), and at least one letter (a-z)"
            };
            if !well {
                errors.push(FieldError::invalid(path, name.as_str(), detail));
            }
        }
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => {}
    }
}

pub(super) fn ports_named(ports: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let items = ports.as_array().map_or(&[][..], Vec::as_slice);
    for (at, port) in items.iter().enumerate() {
        let item = path.index(at);
        match port.get("name").and_then(Value::as_str).filter(|name| !name.is_empty()) {
            None if items.len() > 1 => errors.push(FieldError::required(item.child("name"), "")),
            Some(name) if !is_dns_label(name) => {
                errors.push(FieldError::invalid(item.child("name"), name, super::super::name::LABEL));
            }
            Some(_) | None => {}
        }
    }
}

pub(super) fn ip_block(block: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let cidr = block.get("cidr").and_then(Value::as_str).unwrap_or("");
    if cidr.is_empty() {
        errors.push(FieldError::required(path.child("cidr"), ""));
        return;
    }
    if !super::super::format::matches("cidr", cidr) {
        errors.push(FieldError::invalid(path.child("cidr"), cidr, CIDR));
        return;
    }
    let list = path.child("except");
    for (at, except) in block.get("except").and_then(Value::as_array).into_iter().flatten().enumerate() {
        let except = except.as_str().unwrap_or("");
        if !super::super::format::matches("cidr", except) {
            errors.push(FieldError::invalid(list.index(at), except, CIDR));
        } else if !strictly_within(except, cidr) {
            let detail = format!("must be a strict subset of `cidr`: {}", crate::field::quote(cidr));
            errors.push(FieldError::invalid(list.index(at), except, detail));
        }
    }
}

/// Whether the CIDR `inner` is a proper subset of `outer`.
fn strictly_within(inner: &str, outer: &str) -> bool {
    let parse = |text: &str| -> Option<(bool, u128, u32)> {
        let (address, length) = text.split_once('/')?;
        let length: u32 = length.parse().ok()?;
        Some(match address.parse().ok()? {
            IpAddr::V4(address) => (true, u128::from(address.to_bits()) << 96, length),
            IpAddr::V6(address) => (false, address.to_bits(), length),
        })
    };
    let (Some((v4, address, length)), Some((outer_v4, network, outer_length))) = (parse(inner), parse(outer))
    else {
        return false;
    };
    let mask = u128::MAX.checked_shl(128_u32.saturating_sub(outer_length)).unwrap_or(0);
    v4 == outer_v4 && length > outer_length && address & mask == network & mask
}

pub(super) fn service_cidrs(list: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let ranges: Vec<&str> = list.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    match ranges.as_slice() {
        [] | [_] | [_, _] => {}
        _ => return errors.push(FieldError::invalid(path, list.clone(), "may only hold up to 2 values")),
    }
    for (at, range) in ranges.iter().enumerate() {
        if !super::super::format::matches("cidr", range) {
            errors.push(FieldError::invalid(path.index(at), *range, CIDR));
        }
    }
    if let [first, second] = ranges.as_slice()
        && first.contains(':') == second.contains(':')
    {
        let detail =
            "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.push(FieldError::invalid(path, list.clone(), detail));
    }
}

pub(super) fn slice_addresses(slice: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let of_names = slice.get("addressType").and_then(Value::as_str) == Some("FQDN");
    let list = path.child("endpoints");
    for (at, endpoint) in slice.get("endpoints").and_then(Value::as_array).into_iter().flatten().enumerate() {
        let endpoint_path = list.index(at);
        let addresses = endpoint_path.child("addresses");
        for (at, address) in
            endpoint.get("addresses").and_then(Value::as_array).into_iter().flatten().enumerate()
        {
            let address = address.as_str().unwrap_or("");
            if !of_names && address.parse::<IpAddr>().is_err() {
                errors.push(FieldError::invalid(addresses.index(at), address, IP));
            } else if !of_names {
                endpoint_address(&address.into(), &addresses.index(at), errors);
            }
        }
    }
}

/// Every node forwards a Service's traffic to its endpoints. With one of these addresses, whoever may write endpoints
/// would reach what listens only on the node or its link.
pub(super) fn endpoint_address(value: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(address) = value.as_str().and_then(|text| text.parse::<IpAddr>().ok()) else { return };
    let address = address.to_canonical();
    let (link_local, link_multicast) = match address {
        IpAddr::V4(four) => (four.is_link_local(), matches!(four.octets(), [224, 0, 0, _])),
        IpAddr::V6(six) => (six.is_unicast_link_local(), six.segments()[0] & 0xff0f == 0xff02),
    };
    let detail = if address.is_unspecified() {
        format!("may not be unspecified ({address})")
    } else if address.is_loopback() {
        "may not be in the loopback range (127.0.0.0/8, ::1/128)".to_owned()
    } else if link_local {
        "may not be in the link-local range (169.254.0.0/16, fe80::/10)".to_owned()
    } else if link_multicast {
        "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)".to_owned()
    } else {
        return;
    };
    errors.push(FieldError::invalid(path, value.clone(), detail));
}

pub(super) fn external_name(name: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let Some(name) = name.as_str() else { return };
    let name = name.strip_suffix('.').unwrap_or(name);
    for detail in name_errors(NameRule::Subdomain, name, false) {
        errors.push(FieldError::invalid(path, name, detail));
    }
}

pub(super) fn ingress_host(host: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let host = host.as_str().unwrap_or("");
    if host.parse::<IpAddr>().is_ok() {
        errors.push(FieldError::invalid(path, host, "must be a DNS name, not an IP address"));
    }
    let name = host.strip_prefix("*.").unwrap_or(host);
    for detail in name_errors(NameRule::Subdomain, name, false).into_iter().filter(|_| !host.is_empty()) {
        errors.push(FieldError::invalid(path, host, detail));
    }
}

pub(super) fn absolute_path(value: &Value, rule: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let kind = rule.get("pathType").and_then(Value::as_str).unwrap_or("");
    let text = value.get("path").and_then(Value::as_str).unwrap_or("");
    let needed = matches!(kind, "Exact" | "Prefix") || !text.is_empty();
    if needed && !text.starts_with('/') {
        errors.push(FieldError::invalid(path.child("path"), text, "must be an absolute path"));
    }
}

pub(super) fn backend_port(service: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let port = service.get("port");
    let named =
        port.and_then(|port| port.get("name")).and_then(Value::as_str).is_some_and(|name| !name.is_empty());
    let number = port.and_then(|port| port.get("number")).and_then(Value::as_i64).unwrap_or(0);
    if !named && number == 0 {
        errors.push(FieldError::required(path.child("port"), "port name or number is required"));
    }
}

pub(in crate::validate) const IP: &str = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";

pub(super) const CIDR: &str = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";
