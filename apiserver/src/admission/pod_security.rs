//! The `PodSecurity` plugin: Pod Security Standards as the labels of the namespace ask for them, in the modes
//! `enforce`, `warn` and `audit`.

mod baseline;
mod restricted;
mod seen;

use litek8s_machinery::gvk::GroupResource;
use litek8s_machinery::object::metadata;
use serde_json::{Map, Value};

use super::attributes::{Attributes, Operation};
use crate::response::Failure;

use seen::Seen;

const PREFIX: &str = "pod-security.kubernetes.io";
/// The prefixes of the annotations that the checks read.
const PROFILES: [&str; 3] = [
    "seccomp.security.alpha.kubernetes.io/pod",
    "container.seccomp.security.alpha.kubernetes.io/",
    "container.apparmor.security.beta.kubernetes.io/",
];

/// The levels that restrict anything; `privileged` allows everything and has no checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    Baseline,
    Restricted,
}

/// One violation: the name of the check that failed, and which fields and containers caused it.
struct Violation {
    what: &'static str,
    detail: String,
}

/// Checks a pod, or the pod template of a workload, against the levels of its namespace. `enforce` refuses pods only;
/// `warn` and `audit` cover templates too.
pub(super) fn check(attributes: &Attributes<'_>, object: &Value) -> Result<(), Failure> {
    let cx = attributes.cx;
    if cx.namespace.is_empty() || attributes.operation == Operation::Delete {
        return Ok(());
    }
    let Some((template, is_pod)) = template(attributes, object) else { return Ok(()) };
    let before = attributes.old.and_then(|old| self::template(attributes, old));
    if before.is_some_and(|(old, _)| !is_significant(old, template)) {
        return Ok(());
    }
    let labels = attributes.namespace_labels(Some(object)).unwrap_or_default();
    let seen = Seen::of(template);
    if let Some((level, text)) = level(&labels, "audit")
        && let Some(why) = said(&seen, level)
    {
        attributes.annotate(
            "pod-security.kubernetes.io/audit-violations",
            &format!("would violate PodSecurity {text:?}: {why}"),
        );
    }
    let enforced = level(&labels, "enforce").filter(|_| is_pod);
    if is_pod {
        let policy = enforced.as_ref().map_or("privileged:latest", |(_, text)| text);
        attributes.annotate("pod-security.kubernetes.io/enforce-policy", policy);
    }
    if let Some((level, text)) = enforced
        && let Some(why) = said(&seen, level)
    {
        return Err(attributes.forbidden(format!("violates PodSecurity {text:?}: {why}")));
    }
    if let Some((level, text)) = level(&labels, "warn")
        && let Some(why) = said(&seen, level)
    {
        cx.warnings.add(format!("would violate PodSecurity {text:?}: {why}"));
    }
    Ok(())
}

/// The pod or the pod template in an object, and whether the object is a pod.
fn template<'a>(attributes: &Attributes<'_>, object: &'a Value) -> Option<(&'a Value, bool)> {
    let resource = attributes.cx.resource;
    let (of, sub) =
        (GroupResource::new(resource.group.clone(), resource.plural.clone()), attributes.cx.subresource);
    match (&*of.group, &*of.resource, sub) {
        ("", "pods", "" | "ephemeralcontainers") => Some((object, true)),
        ("", "podtemplates", "") => object.get("template").map(|template| (template, false)),
        ("", "replicationcontrollers", "")
        | ("apps", "deployments" | "replicasets" | "daemonsets" | "statefulsets", "")
        | ("batch", "jobs", "") => object.pointer("/spec/template").map(|template| (template, false)),
        ("batch", "cronjobs", "") => {
            object.pointer("/spec/jobTemplate/spec/template").map(|template| (template, false))
        }
        _ => None,
    }
}

/// Whether an update changes what the checks read (`isSignificantPodUpdate` upstream). A pod that was admitted under
/// a laxer level can thus still be labelled and lose its finalizers.
fn is_significant(old: &Value, new: &Value) -> bool {
    let profiles = |pod: &Value| {
        let all = annotations(pod).into_iter().flatten();
        let judged = all.filter(|(name, _)| PROFILES.iter().any(|prefix| name.starts_with(prefix)));
        judged.map(|(name, value)| (name.clone(), value.clone())).collect::<Map<_, _>>()
    };
    old["spec"] != new["spec"] || profiles(old) != profiles(new)
}

/// The level that the label of a mode asks for, with its `level:version` text; `None` for `privileged` or no label.
fn level(labels: &Map<String, Value>, mode: &str) -> Option<(Level, String)> {
    let text = |name: String| labels.get(&name).and_then(Value::as_str);
    let name = text(format!("{PREFIX}/{mode}"))?;
    let version =
        text(format!("{PREFIX}/{mode}-version")).filter(|version| !version.is_empty()).unwrap_or("latest");
    let level = match name {
        "privileged" => return None,
        "baseline" => Level::Baseline,
        // An unknown level, e.g. a misspelt one, is treated as the strictest.
        _ => Level::Restricted,
    };
    let shown = if level == Level::Restricted { "restricted" } else { name };
    Some((level, format!("{shown}:{version}")))
}

/// All violations of a level in one message; `None` if there are none.
fn said(seen: &Seen<'_>, level: Level) -> Option<String> {
    let mut violations = baseline::check(seen, level == Level::Restricted);
    if level == Level::Restricted {
        violations.extend(restricted::check(seen));
    }
    // Upstream's order of the checks, so that messages are the same.
    const ORDER: [&str; 16] = [
        "allowPrivilegeEscalation != false",
        "forbidden AppArmor profile",
        "forbidden AppArmor profiles",
        "non-default capabilities",
        "unrestricted capabilities",
        "host namespaces",
        "hostPath volumes",
        "hostPort",
        "privileged",
        "procMount",
        "restricted volume types",
        "runAsNonRoot != true",
        "runAsUser=0",
        "seLinuxOptions",
        "seccompProfile",
        "forbidden sysctls",
    ];
    violations.sort_by_key(|violation| {
        ORDER.iter().position(|what| *what == violation.what).unwrap_or(ORDER.len())
    });
    let texts: Vec<String> = violations
        .into_iter()
        .map(|violation| format!("{} ({})", violation.what, violation.detail))
        .collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

/// `container "a"` or `containers "a", "b"`.
fn containers(names: &[&str]) -> String {
    plural("container", names)
}

fn plural(word: &str, names: &[&str]) -> String {
    let list = names.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ");
    if names.len() == 1 { format!("{word} {list}") } else { format!("{word}s {list}") }
}

/// A violation caused by the named containers; `None` if there are none.
fn by_containers(what: &'static str, names: &[&str], must: &str) -> Option<Violation> {
    (!names.is_empty()).then(|| Violation { what, detail: format!("{} {must}", containers(names)) })
}

/// Whether the pod declares Windows as its operating system, where the Linux-specific checks do not apply.
fn is_windows(seen: &Seen<'_>) -> bool {
    seen.spec["os"]["name"] == "windows"
}

/// The string at a dotted path in a value.
fn text<'a>(value: &'a Value, field: &str) -> Option<&'a str> {
    at(value, field).as_str()
}

fn at<'a>(value: &'a Value, field: &str) -> &'a Value {
    field.split('.').fold(value, |found, step| &found[step])
}

fn annotations(object: &Value) -> Option<&Map<String, Value>> {
    metadata::field(object, "annotations").and_then(Value::as_object)
}

#[cfg(test)]
mod tests;
