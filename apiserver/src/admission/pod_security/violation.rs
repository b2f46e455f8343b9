//! Who in a pod fails a check and with which values, in the wording of upstream's messages.

use std::collections::BTreeSet;
use std::fmt::{self, Display};

use super::pod::{Container, Pod, SecurityContext};

/// A failed check.
pub(super) struct Violation {
    pub(super) reason: &'static str,
    pub(super) detail: String,
}

/// Shown as `pod and containers "a", "b"`.
#[derive(Default)]
pub(super) struct Offenders<'a> {
    pod: bool,
    pub(super) containers: Vec<&'a str>,
    pub(super) values: BTreeSet<String>,
}

impl<'a> Offenders<'a> {
    /// The containers in which `forbidden` finds a value.
    pub(super) fn in_containers<I: IntoIterator<Item: Display>>(
        pod: &'a Pod,
        forbidden: impl Fn(&'a Container) -> I,
    ) -> Self {
        let mut found = Self::default();
        for container in pod.containers() {
            if found.add(forbidden(container)) {
                found.containers.push(&container.name);
            }
        }
        found
    }

    /// The same for the security contexts of the pod and its containers.
    pub(super) fn in_contexts<I: IntoIterator<Item: Display>>(
        pod: &'a Pod,
        forbidden: impl Fn(&'a SecurityContext) -> I,
    ) -> Self {
        let mut found = Self::in_containers(pod, |container| forbidden(&container.security_context));
        found.pod = found.add(forbidden(&pod.spec.security_context));
        found
    }

    /// The containers whose security context is not as `required`.
    pub(super) fn lacking(pod: &'a Pod, required: impl Fn(&SecurityContext) -> bool) -> Self {
        let lacking = pod.containers().filter(|container| !required(&container.security_context));
        Self { containers: lacking.map(|container| container.name.as_str()).collect(), ..Self::default() }
    }

    /// Returns whether there were any.
    fn add(&mut self, values: impl IntoIterator<Item: Display>) -> bool {
        let mut values = values.into_iter().map(|value| value.to_string()).peekable();
        let any = values.peek().is_some();
        self.values.extend(values);
        any
    }

    pub(super) fn any(&self) -> bool {
        self.pod || !self.containers.is_empty()
    }

    /// With the offenders as the subject of `predicate`; `None` if there are none.
    pub(super) fn violation(&self, reason: &'static str, predicate: &str) -> Option<Violation> {
        self.any().then(|| Violation { reason, detail: format!("{self} {predicate}") })
    }
}

impl Display for Offenders<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.pod, self.containers.as_slice()) {
            (true, []) => f.write_str("pod"),
            (true, names) => write!(f, "pod and {}", named("container", names)),
            (false, names) => f.write_str(&named("container", names)),
        }
    }
}

/// `"a", "b"`.
pub(super) fn quoted(values: impl IntoIterator<Item: Display>) -> String {
    values.into_iter().map(|value| format!("\"{value}\"")).collect::<Vec<_>>().join(", ")
}

/// `volume "a"` or `volumes "a", "b"`.
pub(super) fn named(
    noun: &str,
    names: impl IntoIterator<Item: Display, IntoIter: ExactSizeIterator>,
) -> String {
    let names = names.into_iter();
    format!("{} {}", plural(noun, names.len()), quoted(names))
}

pub(super) fn plural(noun: &str, count: usize) -> String {
    if count == 1 { noun.to_owned() } else { format!("{noun}s") }
}

/// The verb for so many subjects.
pub(super) fn uses(count: usize) -> &'static str {
    if count == 1 { "uses" } else { "use" }
}
