//! Checks of a pod as a whole: its share of the host's network and kernel, its resolver, and where it may be placed.

use std::collections::BTreeSet;

use serde_json::Value;

use super::workload::items;
use crate::field::{FieldError, Path};
use crate::validate::full;

/// The most name servers that the resolver of the C library reads (`MAXNS`).
const MAX_NAMESERVERS: usize = 3;
/// The longest name of a sysctl.
const MAX_SYSCTL: usize = 253;

pub(super) fn spec(spec: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    host_ports(spec, path, errors);
    if spec["shareProcessNamespace"] == true && spec["hostPID"] == true {
        let detail = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.push(FieldError::invalid(path.child("shareProcessNamespace"), true, detail));
    }
    let (dns, nameservers) = (path.child("dnsConfig"), items(&spec["dnsConfig"], "nameservers"));
    if nameservers.is_empty() && spec["dnsPolicy"] == "None" {
        let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
        errors.push(FieldError::required(dns.child("nameservers"), detail));
    }
    if nameservers.len() > MAX_NAMESERVERS {
        let detail = format!("must not have more than {MAX_NAMESERVERS} nameservers");
        errors.push(FieldError::invalid(dns.child("nameservers"), nameservers.to_vec(), detail));
    }
}

fn host_ports(spec: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let mut taken = BTreeSet::new();
    let containers = path.child("containers");
    for (at, container) in items(spec, "containers").iter().enumerate() {
        let container_path = containers.index(at);
        let ports = container_path.child("ports");
        for (at, port) in items(container, "ports").iter().enumerate() {
            let Some(number) = port["hostPort"].as_i64().filter(|number| *number != 0 && !full(errors))
            else {
                continue;
            };
            let at = ports.index(at);
            if spec["hostNetwork"] == true && port["containerPort"] != number {
                let detail = "must match `containerPort` when `hostNetwork` is true";
                errors.push(FieldError::invalid(at.child("hostPort"), number, detail));
            }
            let text = |field: &str| port[field].as_str().unwrap_or_default();
            let socket = format!("{}/{}/{number}", text("protocol"), text("hostIP"));
            if !taken.insert(socket.clone()) {
                errors.push(FieldError::duplicate(at.child("hostPort"), socket));
            }
        }
    }
}

/// The name of a sysctl becomes a path below /proc/sys.
pub(super) fn sysctl_name(name: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let text = name.as_str().unwrap_or_default();
    let is_segment = |segment: &str| {
        let alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        segment.starts_with(alphanumeric)
            && segment.ends_with(alphanumeric)
            && segment.chars().all(|c| alphanumeric(c) || matches!(c, '-' | '_'))
    };
    if !text.is_empty() && (text.len() > MAX_SYSCTL || !text.split(['.', '/']).all(is_segment)) {
        let detail = format!(
            "must have at most {MAX_SYSCTL} characters and match regex \
             ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
        );
        errors.push(FieldError::invalid(path, text, detail));
    }
}

/// A word of resolv.conf: with white space it would be several words, or several lines.
pub(super) fn resolver_word(word: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    if word.as_str().is_some_and(|text| text.contains(|c: char| c.is_whitespace() || c.is_control())) {
        errors.push(FieldError::invalid(path, word.clone(), "must not contain white space"));
    }
}

pub(super) fn toleration(toleration: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let text = |field: &str| toleration[field].as_str().unwrap_or_default();
    if text("key").is_empty() && text("operator") != "Exists" {
        let detail =
            "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
        errors.push(FieldError::invalid(path.child("operator"), text("operator"), detail));
    }
    if text("operator") == "Exists" && !text("value").is_empty() {
        let detail = "value must be empty when `operator` is 'Exists'";
        errors.push(FieldError::invalid(path.child("operator"), text("value"), detail));
    }
    if !toleration["tolerationSeconds"].is_null() && text("effect") != "NoExecute" {
        let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
        errors.push(FieldError::invalid(path.child("effect"), text("effect"), detail));
    }
}

pub(super) fn node_requirement(requirement: &Value, path: &Path<'_>, errors: &mut Vec<FieldError>) {
    let at = path.child("values");
    errors.push(
        match (requirement["operator"].as_str().unwrap_or_default(), items(requirement, "values").len()) {
            ("In" | "NotIn", 0) => {
                FieldError::required(at, "must be specified when `operator` is 'In' or 'NotIn'")
            }
            ("Exists" | "DoesNotExist", 1..) => FieldError::forbidden(
                at,
                "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            ),
            ("Gt" | "Lt", 0 | 2..) => {
                FieldError::required(at, "must be specified single value when `operator` is 'Lt' or 'Gt'")
            }
            _ => return,
        },
    );
}
