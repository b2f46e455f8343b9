//! Checks of the names and amounts of compute resources.

use serde_json::Value;

use super::Checks;
use crate::field::FieldError;
use crate::quantity;
use crate::validate::cursor::nanos;
use crate::validate::{Field, qualified_name_errors};

pub(super) const CHECKS: Checks = &[
    ("container-resources", of_container),
    ("pod-resources", of_pod),
    ("overhead", overhead),
    ("class-overhead", |class| overhead(class.with(&class.value()["podFixed"]))),
];

/// One whole unit, in billionths.
const ONE: i128 = 1_000_000_000;
const HUGE_PAGES: &str = "hugepages-";

/// The counts of objects that a quota can limit without a domain.
const COUNTS: &[&str] = &[
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

fn is_standard(name: &str) -> bool {
    let (kind, plain) = name.split_once('.').unwrap_or(("", name));
    let of_storage = plain == "storage" || plain.starts_with(HUGE_PAGES);
    COUNTS.contains(&name)
        || name.starts_with(HUGE_PAGES)
        || matches!(plain, "cpu" | "memory" | "ephemeral-storage")
            && matches!(kind, "" | "limits" | "requests")
        || of_storage && matches!(kind, "" | "requests")
}

/// Whether Kubernetes itself defines the resource.
pub(super) fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Whether the resource has a foreign domain, and a quota can name it with `requests.` in front.
pub(super) fn is_extended(name: &str) -> bool {
    !is_native(name)
        && !name.starts_with("requests.")
        && qualified_name_errors(&format!("requests.{name}")).is_empty()
}

/// The name is that of a standard resource or has a domain.
pub(super) fn resource_name(name: &str, at: Field) {
    let errors = qualified_name_errors(name);
    if errors.is_empty() && !name.contains('/') && !is_standard(name) {
        at.invalid_as(name, "must be a standard resource type or fully qualified");
    }
    errors.into_iter().for_each(|detail| at.invalid_as(name, detail));
}

/// A container can ask for the resource.
pub(super) fn container_resource_name(name: &str, at: Field) {
    if matches!(name, "cpu" | "memory" | "ephemeral-storage") {
        return;
    }
    resource_name(name, at);
    if !name.contains('/') && !name.starts_with(HUGE_PAGES) {
        at.invalid_as(name, "must be a standard resource for containers");
    } else if !is_native(name) && !is_extended(name) {
        at.invalid_as(name, "doesn't follow extended resource name standard");
    }
}

/// The amount is not negative, and is whole if the resource is counted.
pub(super) fn amount(name: &str, amount: Field) {
    if amount.str().starts_with('-') || amount.value().is_number() {
        amount.non_negative_quantity();
    }
    if (COUNTS.contains(&name) || is_extended(name)) && amount.nanos().is_some_and(|nanos| nanos % ONE != 0) {
        amount.invalid("must be an integer");
    }
}

fn of_container(resources: Field) {
    requirements(resources, container_resource_name);
}

/// kube-apiserver checks an overhead as the limits of a container.
fn overhead(overhead: Field) {
    let limits = overhead.get("limits").with(overhead.value());
    amounts(limits, container_resource_name);
    huge_pages_alone(overhead, &[limits]);
}

fn requirements(resources: Field, check_name: fn(&str, Field)) {
    let (limits, requests) = (resources.get("limits"), resources.get("requests"));
    amounts(limits, check_name);
    amounts(requests, check_name);
    for (name, request) in requests.entries() {
        let limit = limits.key(name);
        let overcommits = is_native(name) && !name.starts_with(HUGE_PAGES);
        if !limit.is_set() && !overcommits {
            limits.required("Limit must be set for non overcommitable resources");
        }
        if !limit.is_set() || limit.value() == request.value() {
            continue;
        }
        let Some((wanted, most)) = request.nanos().zip(limit.nanos()) else { continue };
        let shown = requests.with(request.value());
        if wanted != most && !overcommits {
            shown.invalid(format!("must be equal to {name} limit of {}", limit.str()));
        } else if wanted > most {
            shown.invalid(format!("must be less than or equal to {name} limit of {}", limit.str()));
        }
    }
    huge_pages_alone(resources, &[limits, requests]);
}

fn amounts(list: Field, check_name: fn(&str, Field)) {
    for (name, entry) in list.entries() {
        check_name(name, entry);
        amount(name, entry);
        if let Some(size) = name.strip_prefix(HUGE_PAGES) {
            let size = quantity::nanos(size).filter(|size| *size > 0 && size % ONE == 0);
            if size.zip(entry.nanos()).is_none_or(|(size, amount)| amount % size != 0) {
                entry.invalid(format!("{} is not positive integer multiple of {name}", entry.str()));
            }
        }
    }
}

fn huge_pages_alone(resources: Field, lists: &[Field]) {
    let names = || lists.iter().flat_map(Field::keys);
    if names().any(|name| name.starts_with(HUGE_PAGES))
        && !names().any(|name| matches!(name, "cpu" | "memory"))
    {
        resources.forbidden("HugePages require cpu or memory");
    }
}

/// The resources of a pod as a whole (KEP-2837) cover those of its containers.
fn of_pod(spec: Field) {
    let resources = spec.get("resources");
    if !resources.is_set() {
        return;
    }
    if spec.get("os.name").str() == "windows" {
        return resources.forbidden("may not be set for a windows pod");
    }
    resources.get("claims").forbid("claims may not be set for Resources at pod-level");
    requirements(resources, |name, at| {
        resource_name(name, at);
        if !matches!(name, "cpu" | "memory") && !name.starts_with(HUGE_PAGES) {
            at.report(|path| FieldError::not_supported(path, name, ["cpu", HUGE_PAGES, "memory"]));
        }
    });
    for (name, request) in resources.get("requests").entries() {
        let needed = aggregate_request(spec, name);
        if request.nanos().is_some_and(|request| request < needed) {
            let binary = request.str().ends_with('i') && needed % (1024 * ONE) == 0;
            let text = if binary { format!("{}Ki", needed / (1024 * ONE)) } else { format!("{needed}n") };
            let needed = quantity::canonical(&text).unwrap_or(text);
            request.invalid(format!(
                "must be greater than or equal to aggregate container requests of {needed}"
            ));
        }
    }
    let (limits, containers) = (resources.get("limits"), resources.get("containers"));
    for (at, container) in spec.get("containers").list().iter().enumerate() {
        for (name, limit) in container["resources"]["limits"].as_object().into_iter().flatten() {
            let most = limits.key(name);
            if nanos(limit).zip(most.nanos()).is_some_and(|(limit, most)| limit > most) {
                let detail = format!("must be less than or equal to pod limits of {}", most.str());
                containers.index(at).key(name).get("limits").with(limit).invalid(detail);
            }
        }
    }
}

/// The most that the containers request at one time. A sidecar runs beside all containers that start after it.
fn aggregate_request(spec: Field, name: &str) -> i128 {
    let of = |container: &Value| nanos(&container["resources"]["requests"][name]).unwrap_or(0);
    let (mut sidecars, mut most) = (0_i128, 0);
    for container in spec.get("initContainers").list() {
        let starting = sidecars.saturating_add(of(container));
        most = most.max(starting);
        if container["restartPolicy"] == "Always" {
            sidecars = starting;
        }
    }
    most.max(spec.get("containers").list().iter().map(of).fold(sidecars, i128::saturating_add))
}
