//! The `DenyServiceExternalIPs` plugin (KEP-2200): nobody may add an address to a Service's `externalIPs`. Those that a
//! Service has can stay, or be removed.

use std::collections::BTreeSet;

use serde_json::Value;

use super::attributes::Attributes;
use crate::response::Failure;

pub(super) fn check(attributes: &Attributes<'_>, service: &Value) -> Result<(), Failure> {
    let cx = attributes.cx;
    let is_service = (&*cx.resource.group, &*cx.resource.plural, cx.subresource) == ("", "services", "");
    if is_service && !addresses(service).is_subset(&attributes.old.map(addresses).unwrap_or_default()) {
        return Err(attributes.forbidden("Use of external IPs is denied by admission control"));
    }
    Ok(())
}

fn addresses(service: &Value) -> BTreeSet<&str> {
    service["spec"]["externalIPs"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}
