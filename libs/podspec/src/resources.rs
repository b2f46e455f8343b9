//! Amounts of resources, and how those of a pod follow from its containers (KEP-753 for sidecars).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, PodSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::{is_sidecar, quantity};

/// Processor time, in thousandths of a core.
pub const CPU: &str = "cpu";
/// Memory, in bytes.
pub const MEMORY: &str = "memory";
/// Writable layers, logs and `emptyDir` volumes, in bytes.
pub const EPHEMERAL_STORAGE: &str = "ephemeral-storage";
/// The number of pods on a node.
pub const PODS: &str = "pods";

/// The resources that nearly every pod or node has, in order. They are found without following a pointer, which matters to
/// the scheduler: it reads them on a hundred nodes for each pod.
const COMMON: [&str; 3] = [CPU, MEMORY, PODS];

/// Amounts by resource name: [`CPU`] in thousandths, all others in units. An absent resource and an amount of zero are
/// the same. Sums saturate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resources {
    common: [i64; COMMON.len()],
    others: BTreeMap<String, i64>,
}

#[inline]
fn common_index(name: &str) -> Option<usize> {
    COMMON.iter().position(|common| *common == name)
}

impl Resources {
    /// Reads a `ResourceList` of the API.
    pub fn from_list(list: Option<&BTreeMap<String, Quantity>>) -> Self {
        let amounts = list.into_iter().flatten().map(|(name, amount)| {
            (name.as_str(), if name == CPU { quantity::millis(amount) } else { quantity::units(amount) })
        });
        amounts.collect()
    }

    /// The amounts as a `ResourceList` of the API, in canonical form; bytes in binary units.
    pub fn to_list(&self) -> BTreeMap<String, Quantity> {
        let quantity = |name: &str, amount: i64| {
            let bytes = matches!(name, MEMORY | EPHEMERAL_STORAGE) || name.starts_with("hugepages-");
            let text = match name {
                CPU => format!("{amount}m"),
                _ if bytes && amount % 1024 == 0 => format!("{}Ki", amount / 1024),
                _ => amount.to_string(),
            };
            Quantity(litek8s_reconcile::quantity::canonical(&text).unwrap_or(text))
        };
        self.iter().map(|(name, amount)| (name.to_owned(), quantity(name, amount))).collect()
    }

    /// The amount of one resource.
    #[inline]
    pub fn get(&self, name: &str) -> i64 {
        match common_index(name) {
            Some(index) => self.common[index],
            None => self.others.get(name).copied().unwrap_or(0),
        }
    }

    /// Processor time, in thousandths of a core.
    pub fn cpu(&self) -> i64 {
        self.get(CPU)
    }

    /// Memory, in bytes.
    pub fn memory(&self) -> i64 {
        self.get(MEMORY)
    }

    /// Sets the amount of one resource.
    pub fn set(&mut self, name: &str, amount: i64) {
        if let Some(index) = common_index(name) {
            self.common[index] = amount;
        } else if amount == 0 {
            self.others.remove(name);
        } else if let Some(known) = self.others.get_mut(name) {
            *known = amount;
        } else {
            self.others.insert(name.to_owned(), amount);
        }
    }

    /// The amounts that are not zero, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i64)> {
        let mut common = COMMON.into_iter().zip(self.common).filter(|(_, amount)| *amount != 0).peekable();
        let mut others = self.others.iter().map(|(name, amount)| (name.as_str(), *amount)).peekable();
        std::iter::from_fn(move || {
            let is_next = |(other, _): &(&str, i64)| common.peek().is_none_or(|(name, _)| *other < *name);
            others.next_if(is_next).or_else(|| common.next())
        })
    }

    /// Whether all amounts are zero.
    pub fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    /// Adds the amounts of `other`.
    pub fn add(&mut self, other: &Self) {
        self.combine(other, i64::saturating_add);
    }

    /// Subtracts the amounts of `other`.
    pub fn subtract(&mut self, other: &Self) {
        self.combine(other, i64::saturating_sub);
    }

    /// Raises each amount to that of `other`, where that is larger.
    pub fn raise_to(&mut self, other: &Self) {
        self.combine(other, i64::max);
    }

    fn combine(&mut self, other: &Self, operation: fn(i64, i64) -> i64) {
        for (name, amount) in other.iter() {
            self.set(name, operation(self.get(name), amount));
        }
    }
}

impl<'a> FromIterator<(&'a str, i64)> for Resources {
    fn from_iter<I: IntoIterator<Item = (&'a str, i64)>>(amounts: I) -> Self {
        let mut resources = Self::default();
        for (name, amount) in amounts {
            resources.set(name, amount);
        }
        resources
    }
}

/// The requests of one container.
pub fn container_requests(container: &Container) -> Resources {
    Resources::from_list(container.resources.as_ref().and_then(|resources| resources.requests.as_ref()))
}

/// The limits of one container.
pub fn container_limits(container: &Container) -> Resources {
    Resources::from_list(container.resources.as_ref().and_then(|resources| resources.limits.as_ref()))
}

/// What a pod needs of its node: the most that its containers request at one time, or the requests of the pod as a
/// whole where it has them, plus the overhead.
pub fn requests(spec: &PodSpec) -> Resources {
    requests_with(spec, container_requests)
}

/// Like [`requests`], with the caller's amounts for each container, such as those allocated during a resize.
pub fn requests_with(spec: &PodSpec, of_container: impl Fn(&Container) -> Resources) -> Resources {
    let whole = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    let mut total = peak(spec, of_container, &Resources::from_list(whole));
    total.add(&Resources::from_list(spec.overhead.as_ref()));
    total
}

/// The limits of a pod, by the rule of [`requests`]; the overhead is added only to resources that have a limit.
///
/// A container without a limit adds nothing, so the result bounds the pod only if every container has that limit.
pub fn limits(spec: &PodSpec) -> Resources {
    let whole = spec.resources.as_ref().and_then(|resources| resources.limits.as_ref());
    let mut total = peak(spec, container_limits, &Resources::from_list(whole));
    let overhead = Resources::from_list(spec.overhead.as_ref());
    let limited = overhead.iter().filter(|(name, _)| total.get(name) != 0).collect();
    total.add(&limited);
    total
}

/// The larger of: an init container with the sidecars before it; all containers with all sidecars. Amounts in `whole`
/// replace the result.
fn peak(spec: &PodSpec, of_container: impl Fn(&Container) -> Resources, whole: &Resources) -> Resources {
    let (mut running, mut peak) = (Resources::default(), Resources::default());
    for container in spec.init_containers.iter().flatten() {
        let mut amounts = of_container(container);
        if is_sidecar(container) {
            running.add(&amounts);
        } else {
            amounts.add(&running);
            peak.raise_to(&amounts);
        }
    }
    for container in &spec.containers {
        running.add(&of_container(container));
    }
    peak.raise_to(&running);
    for (name, amount) in whole.iter() {
        peak.set(name, amount);
    }
    peak
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::parse;

    fn container(cpu: &str) -> Value {
        json!({"name": "c", "resources": {"requests": {"cpu": cpu}, "limits": {"cpu": cpu}}})
    }

    fn sidecar(cpu: &str) -> Value {
        let mut sidecar = container(cpu);
        sidecar["restartPolicy"] = json!("Always");
        sidecar
    }

    #[test]
    fn amounts_come_in_the_order_of_their_names_and_zero_is_absent() {
        let all = [("a.example/gpu", 1), (CPU, 2), (EPHEMERAL_STORAGE, 3), (MEMORY, 4), (PODS, 5), ("z", 6)];
        let mut resources: Resources = all.into_iter().rev().collect();
        assert_eq!(resources.iter().collect::<Vec<_>>(), all);
        for (at, (name, amount)) in all.into_iter().enumerate() {
            assert_eq!((resources.get(name), resources.is_empty()), (amount, false));
            resources.set(name, 0);
            assert_eq!(resources.iter().collect::<Vec<_>>(), all[at + 1..]);
        }
        assert!(resources.is_empty() && resources == Resources::default());
    }

    #[test]
    fn an_init_container_counts_with_the_sidecars_before_it() {
        let cases = [
            (json!([]), 300),
            (json!([container("250m")]), 300),
            (json!([container("1"), container("2")]), 2000),
            (json!([sidecar("50m")]), 350),
            (json!([sidecar("50m"), container("1")]), 1050),
            (json!([container("1"), sidecar("50m")]), 1000),
        ];
        for (init, cpu) in cases {
            let spec =
                parse(json!({"initContainers": init, "containers": [container("100m"), container("200m")]}));
            assert_eq!((requests(&spec).cpu(), limits(&spec).cpu()), (cpu, cpu), "{init}");
        }
    }

    #[test]
    fn overhead_makes_no_limit() {
        let spec =
            parse(json!({"containers": [container("1")], "overhead": {"cpu": "10m", "memory": "1Ki"}}));
        assert_eq!(requests(&spec), Resources::from_iter([(CPU, 1010), (MEMORY, 1024)]));
        assert_eq!(limits(&spec), Resources::from_iter([(CPU, 1010)]));
    }

    #[test]
    fn requests_of_the_whole_pod_replace_those_of_its_containers() {
        let spec = parse(json!({"containers": [container("1")], "resources": {"requests": {"cpu": "3"}}}));
        assert_eq!((requests(&spec).cpu(), limits(&spec).cpu()), (3000, 1000));
    }

    #[test]
    fn amounts_are_written_in_canonical_form() {
        let resources = Resources::from_iter([(CPU, 2000), (MEMORY, 64 << 20), (PODS, 110), ("a/b", 0)]);
        let list = resources.to_list();
        assert_eq!(json!(list), json!({"cpu": "2", "memory": "64Mi", "pods": "110"}));
        assert_eq!(Resources::from_list(Some(&list)), resources);
    }
}
