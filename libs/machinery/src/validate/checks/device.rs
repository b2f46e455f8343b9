//! Checks of the kinds of resource.k8s.io (dynamic resource allocation). CEL expressions are not compiled here.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Checks;
use super::driver::driver_name;
use super::placement::node_selector;
use super::resources::is_extended;
use crate::field::FieldError;
use crate::resource::NameRule;
use crate::validate::{Field, name_errors};

pub(super) const CHECKS: Checks = &[
    ("device-claim", claim),
    ("device-count", count),
    ("device-parameters", parameters),
    ("device-claim-status", claim_status),
    ("extended-resource", extended_resource),
    ("device-pool", pool),
    ("device-slice", slice),
    ("device", device),
    ("device-attribute", attribute),
    ("device-counters", |counters| {
        counters.keys().for_each(|name| key_name(name, counters.key(name), NameRule::Label))
    }),
];

const MAX_ITEMS: usize = 32;
const MAX_DOMAIN: usize = 63;
const MAX_IDENTIFIER: usize = 32;
const POSITIVE: &str = "must be greater than zero";

fn key_name(name: &str, at: Field, rule: NameRule) {
    name_errors(rule, name, false).into_iter().for_each(|detail| at.invalid_as(name, detail));
}

/// The names of a claim's requests, and of their alternatives as `request/subrequest`.
fn request_names(claim: &Value) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for request in claim["requests"].as_array().into_iter().flatten() {
        let name = request["name"].as_str().unwrap_or_default();
        let alternatives = request["firstAvailable"].as_array().into_iter().flatten();
        names.extend(alternatives.filter_map(|it| Some(format!("{name}/{}", it["name"].as_str()?))));
        names.insert(name.to_owned());
    }
    names
}

fn request_reference(name: Field, known: &BTreeSet<String>) {
    if !known.contains(name.str()) {
        name.invalid("must be the name of a request in the claim or the name of a request and a subrequest separated by '/'");
    }
}

fn claim(claim: Field) {
    const ONE: &str = "exactly one of `exactly` or `firstAvailable` is required";
    for request in claim.get("requests").items() {
        match (request.get("exactly").is_set(), request.get("firstAvailable").is_empty()) {
            (false, true) => request.required(ONE),
            (true, false) => request.invalid_as(Value::Null, format!("{ONE}, but multiple fields are set")),
            _ => {}
        }
    }
    let (names, constraints) = (request_names(claim.value()), claim.get("constraints"));
    for user in constraints.items().chain(claim.get("config").items()) {
        let requests = user.get("requests");
        requests.max_items(MAX_ITEMS);
        requests.unique(&[]);
        requests.items().for_each(|name| request_reference(name, &names));
    }
    for constraint in constraints.items() {
        let mut given = ["matchAttribute", "distinctAttribute"].map(|name| constraint.get(name)).into_iter();
        match given.find(Field::is_set) {
            None => constraint.get("matchAttribute").required(""),
            Some(name) if name.str().contains('/') => attribute_name(name.str(), name),
            Some(name) => name.invalid("must include a domain"),
        }
    }
}

fn count(request: Field) {
    let count = request.get("count");
    match (request.get("allocationMode").str(), count.int().unwrap_or(0)) {
        ("All", ..=-1 | 1..) => count.invalid("must not be specified when allocationMode is 'All'"),
        ("ExactCount", ..=0) => count.invalid(POSITIVE),
        _ => {}
    }
}

fn parameters(parameters: Field) {
    const MAX_BYTES: usize = 10 * 1024;
    if !parameters.value().is_object() {
        parameters.invalid_as("<value omitted>", "parameters must be a valid JSON object");
    } else if parameters.value().to_string().len() > MAX_BYTES {
        parameters.report(|path| FieldError::too_long(path, MAX_BYTES));
    }
}

fn claim_status(status: Field) {
    let (allocation, consumers) = (status.get("allocation"), status.get("reservedFor"));
    consumers.max_items(256);
    consumers.unique(&["uid"]);
    for consumer in consumers.items() {
        ["resource", "name", "uid"].into_iter().for_each(|field| _ = consumer.get(field).require());
    }
    if !consumers.is_empty() && !allocation.is_set() {
        consumers.forbidden("may not be specified when `allocated` is not set");
    }
    if !status.root()["metadata"]["deletionTimestamp"].is_null() {
        let old = consumers.old().and_then(Value::as_array).into_iter().flatten();
        let old: BTreeSet<_> = old.map(|consumer| consumer["uid"].as_str()).collect();
        if consumers.list().iter().any(|consumer| !old.contains(&consumer["uid"].as_str())) {
            consumers.forbidden(
                "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set",
            );
        }
    }
    if allocation.is_set() && allocation.changed_once_set() {
        allocation.immutable();
    }
    if allocation.get("nodeSelector").is_set() {
        node_selector(allocation.get("nodeSelector"));
    }
    let (results, names) =
        (allocation.get("devices.results"), request_names(&status.root()["spec"]["devices"]));
    results.max_items(MAX_ITEMS);
    let mut allocated = BTreeSet::new();
    for result in results.items() {
        request_reference(result.get("request"), &names);
        driver_name(result.get("driver"));
        pool_name(result.get("pool"));
        result.get("device").name(NameRule::Label);
        allocated.insert(["driver", "pool", "device"].map(|field| result.get(field).str()));
    }
    let devices = status.get("devices");
    devices.unique(&["driver", "pool", "device", "shareID"]);
    for device in devices.items() {
        let id = ["driver", "pool", "device"].map(|field| device.get(field).str());
        if !allocated.contains(&id) {
            device.invalid_as(id.join("/"), "must be an allocated device in the claim");
        }
    }
}

fn extended_resource(name: Field) {
    if !is_extended(name.str()) {
        name.invalid("must be a valid extended resource name");
    }
}

fn pool_name(name: Field) {
    if name.require() {
        name.max_bytes(253);
        name.str().split('/').for_each(|part| key_name(part, name, NameRule::Subdomain));
    }
}

fn pool(pool: Field) {
    pool_name(pool.get("name"));
    if pool.get("resourceSliceCount").int().unwrap_or(0) <= 0 {
        pool.get("resourceSliceCount").invalid(POSITIVE);
    }
    if pool.get("generation").int().unwrap_or(0) < 0 {
        pool.get("generation").invalid("must be greater than or equal to zero");
    }
}

/// A slice says in exactly one way which nodes reach its devices, or lets each device say it.
fn slice(spec: Field) {
    const WAYS: [&str; 4] = ["nodeName", "nodeSelector", "allNodes", "perDeviceNodeSelection"];
    const OF_SLICE: &str =
        "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    const IF_PER_DEVICE: &str = "`perDeviceNodeSelection` is set to true in the ResourceSlice spec";
    let ways = |owner: Field| -> Vec<String> {
        let (name, terms) = (owner.get("nodeName"), owner.get("nodeSelector.nodeSelectorTerms"));
        if name.is_set() {
            name.name(NameRule::Subdomain);
        }
        if terms.list().len() > 1 {
            terms.invalid("must have exactly one node selector term");
        }
        WAYS.iter().filter(|way| *owner.get(way).value() == false).for_each(|way| {
            owner.get(way).invalid("must be either unset or set to true");
        });
        WAYS.iter().filter(|way| owner.get(way).is_set()).map(|way| format!("`{way}`")).collect()
    };
    match ways(spec).as_slice() {
        [] => spec.required(OF_SLICE),
        [_] => {}
        several => spec.invalid_as(
            format!("{{{}}}", several.join(", ")),
            format!("{OF_SLICE}, but multiple fields are set"),
        ),
    }
    let per_device = spec.get("perDeviceNodeSelection").is_true();
    for device in spec.get("devices").items() {
        let one = || {
            format!(
                "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when {IF_PER_DEVICE}"
            )
        };
        match (per_device, ways(device).as_slice()) {
            (false, []) | (true, [_]) => {}
            (false, _) => {
                let detail =
                    format!("`nodeName`, `nodeSelector` and `allNodes` can only be set if {IF_PER_DEVICE}");
                device.invalid_as(Value::Null, detail);
            }
            (true, []) => device.required(one()),
            (true, several) => device.invalid_as(format!("{{{}}}", several.join(", ")), one()),
        }
    }
}

fn device(device: Field) {
    let maps = [device.get("attributes"), device.get("capacity")];
    let total: usize = maps.iter().map(|map| map.keys().count()).sum();
    if total > MAX_ITEMS {
        device.invalid_as(
            total,
            format!("the total number of attributes and capacities must not exceed {MAX_ITEMS}"),
        );
    }
    maps.iter().flat_map(|map| map.entries()).for_each(|(name, entry)| attribute_name(name, entry));
}

/// A C identifier, with or without the name of a driver and a slash in front.
fn attribute_name(name: &str, at: Field) {
    let (domain, id) = name.split_once('/').map_or((None, name), |(domain, id)| (Some(domain), id));
    if let Some(domain) = domain {
        key_name(&domain.to_lowercase(), at, NameRule::Subdomain);
    }
    for (part, most) in [(domain.unwrap_or_default(), MAX_DOMAIN), (id, MAX_IDENTIFIER)] {
        if part.len() > most {
            at.report(|path| FieldError::too_long(path, most));
        }
    }
    let starts = id.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    if !starts || !id.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        at.invalid_as(id, "a valid C identifier must start with alphabetic character or '_', followed by a string of alphanumeric characters or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName', regex used for validation is '[A-Za-z_][A-Za-z0-9_]*')");
    }
}

fn attribute(attribute: Field) {
    match attribute.entries().filter(|(_, value)| value.is_set()).count() {
        0 => attribute.required("exactly one value must be specified"),
        1 => {}
        _ => attribute.invalid("exactly one value must be specified"),
    }
    let (version, versions) = (attribute.get("version"), attribute.get("versions"));
    for version in
        versions.items().chain([version]).filter(|version| version.is_set() && !is_semver(version.str()))
    {
        version.invalid("must be a string compatible with semver.org spec 2.0.0");
    }
}

fn is_semver(text: &str) -> bool {
    let (text, build) = text.split_once('+').unwrap_or((text, "0"));
    let (core, pre_release) = text.split_once('-').unwrap_or((text, "0"));
    let is_word = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    let is_padded = |part: &str| is_digits(part) && part.len() > 1 && part.starts_with('0');
    core.split('.').count() == 3
        && core.split('.').all(is_digits)
        && core.split('.').chain(pre_release.split('.')).all(|part| is_word(part) && !is_padded(part))
        && build.split('.').all(is_word)
}
