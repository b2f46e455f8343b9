//! Namespaces in which other people may run pods, and through which they can therefore become root on the nodes. Pure.
//!
//! # Reasons: doctor: servers
//!
//! - `SharedNamespaceUnconfined`: Somebody can become root on the nodes through a lent namespace.

use std::collections::BTreeMap;

use kube::ResourceExt;
use serde_json::Value;

use crate::{Area, Finding, Report, Severity, Snapshot};

const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
/// The label of the bindings that `litek8s kubeconfig create` makes.
const KUBECONFIG_USER: &str = "litek8s.dev/kubeconfig-user";

/// The users and groups to which a RoleBinding gives one of the built-in roles that can run pods.
fn people(binding: &Value) -> impl Iterator<Item = &str> {
    let role = &binding["roleRef"];
    let runs_pods = role["kind"] == "ClusterRole"
        && matches!(role["name"].as_str(), Some("edit" | "admin" | "cluster-admin"));
    let subjects = binding["subjects"].as_array().into_iter().flatten();
    let subjects = subjects.filter(move |subject| runs_pods && subject["kind"] != "ServiceAccount");
    subjects.filter_map(|subject| subject["name"].as_str()).filter(|name| !name.starts_with("system:"))
}

pub(crate) fn check(cluster: &Snapshot, role_bindings: &[Value], report: &mut Report) {
    let mut unconfined: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for binding in role_bindings {
        let name = binding["metadata"]["namespace"].as_str().unwrap_or_default();
        let Some(namespace) = cluster.namespaces.named("", name) else { continue };
        // An administrator who has set `privileged` and made the binding by hand means it.
        let is_ours = binding["metadata"]["labels"][KUBECONFIG_USER].is_string();
        let level = namespace.labels().get(ENFORCE);
        if level.is_none()
            || (is_ours && (name == "kube-system" || level.is_some_and(|it| it == "privileged")))
        {
            people(binding).for_each(|person| unconfined.entry(name).or_default().push(person));
        }
    }
    for (name, mut people) in unconfined {
        people.sort_unstable();
        people.dedup();
        let (reason, cure) = match name {
            "kube-system" => (
                "it holds the cluster's own state",
                "give them another namespace, with `litek8s kubeconfig create NAME --namespace OTHER --role edit`"
                    .to_owned(),
            ),
            _ => (
                "its labels do not refuse privileged pods",
                format!(
                    "run `kubectl label --overwrite namespace {name} {ENFORCE}=baseline`, and move the pods that it \
                     warns of to another namespace"
                ),
            ),
        };
        let message = format!(
            "{} can become root on the nodes through this namespace, because {reason}",
            people.join(", ")
        );
        let object = format!("Namespace {name}");
        let finding =
            Finding::new(Severity::Error, Area::Runtime, object, "SharedNamespaceUnconfined", message);
        report.add(finding.with_cure(cure));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{all, cluster, found};

    #[test]
    fn a_person_who_can_run_privileged_pods_is_an_error_unless_that_was_asked_for() {
        for (name, level, role, subject, is_ours, is_found) in [
            ("shop", None, "edit", ["User", "alice"], true, true),
            ("shop", None, "admin", ["Group", "family"], false, true),
            ("shop", Some("privileged"), "edit", ["User", "alice"], true, true),
            ("kube-system", Some("baseline"), "edit", ["User", "alice"], true, true),
            ("shop", Some("privileged"), "edit", ["User", "alice"], false, false),
            ("shop", Some("baseline"), "edit", ["User", "alice"], true, false),
            ("shop", None, "view", ["User", "alice"], true, false),
            ("shop", None, "edit", ["ServiceAccount", "ci"], false, false),
            ("shop", None, "edit", ["Group", "system:serviceaccounts:shop"], false, false),
        ] {
            let mut cluster = cluster(&[]);
            let labels = level.map(|level| json!({ENFORCE: level}));
            cluster.namespaces = all(json!([{"metadata": {"name": name, "labels": labels}}]));
            let labels = is_ours.then(|| json!({KUBECONFIG_USER: "alice"}));
            let binding = json!({"metadata": {"namespace": name, "labels": labels},
                "roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [{"kind": subject[0], "name": subject[1]}]});
            let expected = is_found.then(|| format!("error Namespace {name}: SharedNamespaceUnconfined"));
            let findings = found(|report| check(&cluster, &[binding.clone(), binding.clone()], report));
            assert_eq!(findings, Vec::from_iter(expected), "{level:?} {binding}");
        }
    }
}
