//! Resource quantities as integers in billionths (nano units): parsed, summed over the containers of a pod, and
//! formatted.

use std::collections::BTreeMap;

use litek8s_machinery::quantity;
use serde_json::Value;

/// One whole unit, in billionths.
pub const ONE: i128 = 1_000_000_000;
const BINARY: [(&str, i128); 6] =
    [("Ei", 1 << 60), ("Pi", 1 << 50), ("Ti", 1 << 40), ("Gi", 1 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];

/// Amounts in billionths by resource name (`cpu`, `requests.memory`, ...).
pub type Amounts = BTreeMap<String, i128>;

/// Parses a quantity, which an object may hold as a string or as a number.
pub fn of(value: &Value) -> Option<i128> {
    match value {
        Value::String(text) => quantity::nanos(text),
        Value::Number(number) => quantity::nanos(&number.to_string()),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Parses every quantity of a map; values that are no quantities are left out.
pub fn all(map: &Value) -> Amounts {
    let entries = map.as_object().into_iter().flatten();
    entries.filter_map(|(name, value)| Some((name.clone(), of(value)?))).collect()
}

/// Adds `more` to `sum`.
pub fn add(sum: &mut Amounts, more: &Amounts) {
    for (name, amount) in more {
        let slot = sum.entry(name.clone()).or_default();
        *slot = slot.saturating_add(*amount);
    }
}

/// Raises every amount in `sum` to at least that of `other`.
fn at_least(sum: &mut Amounts, other: &Amounts) {
    for (name, amount) in other {
        let slot = sum.entry(name.clone()).or_default();
        *slot = (*slot).max(*amount);
    }
}

/// Formats an amount. Whole amounts use binary suffixes (`Ki`, `Mi`, ...) when `like`, the quantity it is compared
/// with, does.
pub fn show(amount: i128, like: &str) -> String {
    if amount % ONE != 0 {
        let milli = ONE / 1000;
        return if amount % milli == 0 { format!("{}m", amount / milli) } else { format!("{amount}n") };
    }
    let whole = amount / ONE;
    let unit = BINARY.iter().find(|(_, size)| like.ends_with('i') && whole != 0 && whole % size == 0);
    match unit {
        Some((unit, size)) => format!("{}{unit}", whole / size),
        None => quantity::canonical(&whole.to_string()).unwrap_or_else(|| whole.to_string()),
    }
}

/// The effective `requests` or `limits` of a pod (`field`): the sum of all containers that run together, sidecars
/// included, or the largest need of an init container if that is higher, plus the overhead of the pod's RuntimeClass.
/// What the pod states as a whole (KEP-2837) counts if it is more.
pub fn of_pod(spec: &Value, field: &str) -> Amounts {
    let mut amounts = of_containers(spec, field);
    at_least(&mut amounts, &all(&spec["resources"][field]));
    let mut overhead = all(&spec["overhead"]);
    overhead.retain(|name, _| field == "requests" || amounts.contains_key(name));
    add(&mut amounts, &overhead);
    amounts
}

/// Gives a pod that has limits as a whole the requests that it lacks: those of its containers, or else its limits.
pub fn default_pod_requests(spec: &mut Value) {
    let Some(mut requests) = spec["resources"]["limits"].as_object().cloned() else { return };
    let containers = of_containers(spec, "requests");
    for (name, like) in [("cpu", ""), ("memory", "Mi")] {
        requests.extend(containers.get(name).map(|amount| (name.to_owned(), show(*amount, like).into())));
    }
    requests.extend(spec["resources"]["requests"].as_object().cloned().unwrap_or_default());
    spec["resources"]["requests"] = requests.into();
}

fn of_containers(spec: &Value, field: &str) -> Amounts {
    let of = |container: &Value| all(&container["resources"][field]);
    let mut running = Amounts::new();
    for container in spec["containers"].as_array().into_iter().flatten() {
        add(&mut running, &of(container));
    }
    let mut sidecars = Amounts::new();
    let mut starting = Amounts::new();
    for container in spec["initContainers"].as_array().into_iter().flatten() {
        let own = of(container);
        if container["restartPolicy"] == "Always" {
            add(&mut running, &own);
            add(&mut sidecars, &own);
            at_least(&mut starting, &sidecars);
        } else {
            let mut now = sidecars.clone();
            add(&mut now, &own);
            at_least(&mut starting, &now);
        }
    }
    at_least(&mut running, &starting);
    running
}

/// All init containers and containers of a pod spec with their names.
pub fn containers(spec: &Value) -> impl Iterator<Item = (&str, &Value)> {
    ["initContainers", "containers"].into_iter().flat_map(|list| {
        let list = spec[list].as_array().into_iter().flatten();
        list.map(|container| (container["name"].as_str().unwrap_or_default(), container))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_a_pod_states_as_a_whole_counts_and_hides_nothing() {
        let mut spec = json!({
            "resources": {"limits": {"cpu": "2", "memory": "1Gi"}},
            "containers": [{"resources": {"requests": {"memory": "64Mi"}, "limits": {"memory": "64Mi"}}}],
        });
        default_pod_requests(&mut spec);
        assert_eq!(spec["resources"]["requests"], json!({"cpu": "2", "memory": "64Mi"}));
        assert_eq!(of_pod(&spec, "limits"), all(&spec["resources"]["limits"]));
        spec["resources"]["requests"]["memory"] = json!("1");
        assert_eq!(show(of_pod(&spec, "requests")["memory"], "Mi"), "64Mi");
    }

    #[test]
    fn a_pod_needs_what_runs_together_or_more_while_it_starts() {
        let cpu = |amount: &str| json!({"requests": {"cpu": amount}});
        let spec = json!({
            "containers": [{"resources": cpu("1")}, {"resources": cpu("500m")}],
            "initContainers": [
                {"restartPolicy": "Always", "resources": cpu("250m")}, {"resources": cpu("3")}, {"resources": cpu("1")},
            ],
        });
        assert_eq!(show(of_pod(&spec, "requests")["cpu"], "1"), "3250m");
    }

    #[test]
    fn amounts_are_shown_as_the_limit_is_written() {
        let gib = of(&json!("2Gi")).unwrap();
        assert_eq!((show(gib, "1Gi").as_str(), show(gib, "1").as_str()), ("2Gi", "2147483648"));
        assert_eq!(show(of(&json!("1.5")).unwrap(), "2"), "1500m");
        assert_eq!(show(3 * ONE, "10"), "3");
    }
}
