//! Defaults of built-in types that depend on more than one field and need code.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

use crate::quantity;

/// A default that the table names as `@NAME`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Special {
    /// A Namespace gets the label `kubernetes.io/metadata.name`.
    NamespaceLabel,
    /// Resource requests of a container default to its limits.
    RequestsFromLimits,
    /// Host ports of a pod in the host's network default to the container ports.
    HostPorts,
    /// Volume claim templates of a StatefulSet get their `apiVersion` and `kind`.
    ClaimTemplates,
    /// In a LimitRange for containers, `default` defaults to `max`, and `defaultRequest` to `default`, then to `min`.
    ContainerLimits,
    /// `podCIDR` and the first of `podCIDRs` are the same: each defaults to the other, and if they differ, `podCIDR` wins.
    PodCidrs,
    /// The same for `podIP` and the first of `podIPs`.
    PodIps,
    /// `serviceAccount` is the former name of `serviceAccountName`, which wins.
    ServiceAccount,
    /// `stringData` of a Secret is encoded into `data`.
    StringData,
    /// A pod's negative `terminationGracePeriodSeconds` becomes 1.
    GracePeriod,
    /// Amounts of resources are rounded up to thousandths.
    RoundAmounts,
}

impl Special {
    pub(super) fn find(name: &str) -> Option<Self> {
        match name {
            "namespace_label" => Some(Self::NamespaceLabel),
            "requests_from_limits" => Some(Self::RequestsFromLimits),
            "host_ports" => Some(Self::HostPorts),
            "claim_templates" => Some(Self::ClaimTemplates),
            "container_limits" => Some(Self::ContainerLimits),
            "pod_cidrs" => Some(Self::PodCidrs),
            "pod_ips" => Some(Self::PodIps),
            "service_account" => Some(Self::ServiceAccount),
            "string_data" => Some(Self::StringData),
            "grace_period" => Some(Self::GracePeriod),
            "round_amounts" => Some(Self::RoundAmounts),
            _ => None,
        }
    }

    pub(super) fn apply(self, object: &mut Map<String, Value>) {
        match self {
            Self::NamespaceLabel => namespace_label(object),
            Self::RequestsFromLimits => containers(object, requests_from_limits),
            Self::HostPorts => {
                let host = object.get("spec").and_then(|spec| spec.get("hostNetwork")) == Some(&true.into());
                if host {
                    containers(object, host_ports);
                }
            }
            Self::ClaimTemplates => claim_templates(object),
            Self::ContainerLimits => container_limits(object),
            Self::PodCidrs => pod_cidrs(object),
            Self::PodIps => pod_ips(object),
            Self::ServiceAccount => service_account(object),
            Self::StringData => string_data(object),
            Self::GracePeriod => grace_period(object),
            Self::RoundAmounts => round_amounts(object),
        }
    }
}

fn namespace_label(object: &mut Map<String, Value>) {
    let Some(Value::Object(meta)) = object.get_mut("metadata") else { return };
    let name = match meta.get("name").and_then(Value::as_str) {
        Some(name) if !name.is_empty() => name.to_owned(),
        _ => return,
    };
    let labels = meta.entry("labels").or_insert_with(|| Value::Object(Map::new()));
    if labels.is_null() {
        *labels = Value::Object(Map::new());
    }
    if let Value::Object(labels) = labels {
        labels.insert("kubernetes.io/metadata.name".to_owned(), Value::String(name));
    }
}

fn claim_templates(spec: &mut Map<String, Value>) {
    let Some(Value::Array(claims)) = spec.get_mut("volumeClaimTemplates") else { return };
    for claim in claims.iter_mut().filter_map(Value::as_object_mut) {
        claim.insert("apiVersion".to_owned(), "v1".into());
        claim.insert("kind".to_owned(), "PersistentVolumeClaim".into());
    }
}

fn container_limits(item: &mut Map<String, Value>) {
    if item.get("type").and_then(Value::as_str) != Some("Container") {
        return;
    }
    for (field, from) in [("default", "max"), ("defaultRequest", "default"), ("defaultRequest", "min")] {
        let Some(Value::Object(amounts)) = item.get(from).cloned() else { continue };
        let place = item.entry(field).or_insert_with(|| Value::Object(Map::new()));
        if let Value::Object(place) = place {
            for (name, amount) in amounts {
                place.entry(name).or_insert(amount);
            }
        }
    }
}

fn pod_cidrs(spec: &mut Map<String, Value>) {
    let first = |spec: &Map<String, Value>| spec.get("podCIDRs")?.get(0).cloned();
    match (spec.get("podCIDR").filter(|cidr| !cidr.is_null()).cloned(), first(spec)) {
        (Some(cidr), first) if first.as_ref() != Some(&cidr) => {
            spec.insert("podCIDRs".to_owned(), Value::Array(vec![cidr]))
        }
        (None, Some(cidr)) => spec.insert("podCIDR".to_owned(), cidr),
        _ => None,
    };
}

fn pod_ips(status: &mut Map<String, Value>) {
    let first = status.get("podIPs").and_then(|all| all.get(0)?.get("ip")).cloned();
    match (status.get("podIP").filter(|ip| !ip.is_null()).cloned(), first) {
        (Some(ip), first) if first.as_ref() != Some(&ip) => {
            status.insert("podIPs".to_owned(), json!([{"ip": ip}]))
        }
        (None, Some(ip)) => status.insert("podIP".to_owned(), ip),
        _ => None,
    };
}

fn service_account(spec: &mut Map<String, Value>) {
    let fields = ["serviceAccountName", "serviceAccount"];
    let name = fields.iter().find_map(|field| spec.get(*field).filter(|name| !name.is_null()));
    if let Some(name) = name.cloned() {
        spec.extend(fields.map(|field| (field.to_owned(), name.clone())));
    }
}

fn string_data(secret: &mut Map<String, Value>) {
    let Some(Value::Object(plain)) = secret.remove("stringData") else { return };
    let data = secret.entry("data").or_insert(Value::Null);
    if data.is_null() {
        *data = Value::Object(Map::new());
    }
    if let Value::Object(data) = data {
        for (key, value) in plain {
            data.insert(key, STANDARD.encode(value.as_str().unwrap_or_default()).into());
        }
    }
}

fn grace_period(pod: &mut Map<String, Value>) {
    let seconds = pod.get_mut("spec").and_then(|spec| spec.get_mut("terminationGracePeriodSeconds"));
    if let Some(seconds) = seconds.filter(|seconds| seconds.as_i64().is_some_and(i64::is_negative)) {
        *seconds = 1.into();
    }
}

fn round_amounts(owner: &mut Map<String, Value>) {
    const MILLI: i128 = 1_000_000;
    for list in ["limits", "requests", "capacity", "overhead"] {
        for amount in owner.get_mut(list).and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut)
        {
            let fine = amount.as_str().filter(|text| text.ends_with(['n', 'u']) || text.contains("e-"));
            if let Some(nanos) = fine.and_then(quantity::nanos).filter(|nanos| nanos % MILLI != 0)
                && let Some(rounded) = quantity::canonical(&format!("{}m", nanos / MILLI + nanos.signum()))
            {
                *amount = rounded.into();
            }
        }
    }
}

fn containers(pod: &mut Map<String, Value>, each: fn(&mut Map<String, Value>)) {
    let Some(Value::Object(spec)) = pod.get_mut("spec") else { return };
    for list in ["containers", "initContainers"] {
        let Some(Value::Array(items)) = spec.get_mut(list) else { continue };
        items.iter_mut().filter_map(Value::as_object_mut).for_each(each);
    }
}

fn requests_from_limits(container: &mut Map<String, Value>) {
    let Some(Value::Object(resources)) = container.get_mut("resources") else { return };
    let Some(Value::Object(limits)) = resources.get("limits") else { return };
    let limits = limits.clone();
    if limits.is_empty() {
        return;
    }
    let requests = resources.entry("requests").or_insert_with(|| Value::Object(Map::new()));
    if let Value::Object(requests) = requests {
        for (name, amount) in limits {
            requests.entry(name).or_insert(amount);
        }
    }
}

fn host_ports(container: &mut Map<String, Value>) {
    let Some(Value::Array(ports)) = container.get_mut("ports") else { return };
    for port in ports.iter_mut().filter_map(Value::as_object_mut) {
        if let Some(number) = port.get("containerPort").cloned()
            && port.get("hostPort").is_none_or(|host| host == &Value::from(0))
        {
            port.insert("hostPort".to_owned(), number);
        }
    }
}
