//! LimitRanges: the bounds of each resource are in order.

use std::collections::BTreeSet;

use super::Checks;
use super::resources::{container_resource_name, resource_name};
use crate::validate::{Field, qualified_name_errors};

pub(super) const CHECKS: Checks = &[("limit", limit)];

const LISTS: [&str; 5] = ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"];
/// A lower and an upper bound, and the one of them at which an error is reported.
const ORDER: [(&str, &str, &str); 6] = [
    ("min", "max", "min"),
    ("min", "defaultRequest", "defaultRequest"),
    ("defaultRequest", "max", "defaultRequest"),
    ("defaultRequest", "default", "defaultRequest"),
    ("min", "default", "default"),
    ("default", "max", "default"),
];
const ONE: i128 = 1_000_000_000;

fn limit(limit: Field) {
    let kind = limit.get("type");
    kind.qualified_name();
    let is_standard = matches!(kind.str(), "Pod" | "Container" | "PersistentVolumeClaim");
    if !is_standard && !kind.str().contains('/') && qualified_name_errors(kind.str()).is_empty() {
        kind.invalid("must be a standard limit type or fully qualified");
    }
    let mut names = BTreeSet::new();
    for list in LISTS {
        let amounts = limit.get(list);
        if kind.str() == "Pod" && list.starts_with("default") {
            amounts.forbid("may not be specified when `type` is 'Pod'");
            continue;
        }
        for (name, amount) in amounts.entries() {
            if matches!(kind.str(), "Pod" | "Container") {
                container_resource_name(name, amount);
            } else {
                resource_name(name, amount);
            }
            names.insert(name);
        }
    }
    let bounds_storage = limit.get("min.storage").is_set() || limit.get("max.storage").is_set();
    if kind.str() == "PersistentVolumeClaim" && !bounds_storage {
        limit
            .get("limits")
            .required("either minimum or maximum storage value is required, but neither was provided");
    }
    names.into_iter().for_each(|name| order(limit, name));
}

fn order(limit: Field, name: &str) {
    let amount = |list: &str| limit.get(list).key(name).nanos();
    let text = |list: &str| limit.value()[list][name].as_str().unwrap_or_default();
    let refuse = |list: &str, detail: String| limit.get(list).key(name).invalid(detail);
    for (low, high, blamed) in ORDER {
        if amount(low).zip(amount(high)).is_some_and(|(low, high)| low > high) {
            let noun = |list| match list {
                "defaultRequest" => "default request",
                "default" if low == "defaultRequest" => "default limit",
                other => other,
            };
            refuse(
                blamed,
                format!(
                    "{} value {} is greater than {} value {}",
                    noun(low),
                    text(low),
                    noun(high),
                    text(high)
                ),
            );
        }
    }
    const RATIO: &str = "maxLimitRequestRatio";
    if amount(RATIO).is_some_and(|ratio| ratio < ONE) {
        refuse(RATIO, format!("ratio {} is less than 1", text(RATIO)));
    }
    if let (Some(ratio), Some(min), Some(max)) = (amount(RATIO), amount("min"), amount("max")) {
        let widest = max as f64 / min as f64;
        if ratio as f64 / ONE as f64 > widest {
            refuse(RATIO, format!("ratio {} is greater than max/min = {widest:.6}", text(RATIO)));
        }
    }
    let is_native = !name.contains('/') || name.contains("kubernetes.io/");
    let overcommits = is_native && !name.starts_with("hugepages-");
    if !overcommits
        && amount("default").zip(amount("defaultRequest")).is_some_and(|(most, least)| most != least)
    {
        let (most, least) = (text("default"), text("defaultRequest"));
        refuse(
            "defaultRequest",
            format!("default value {most} must equal to defaultRequest value {least} in {name}"),
        );
    }
}
