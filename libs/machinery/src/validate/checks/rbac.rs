//! Roles and their bindings.

use super::Checks;
use crate::resource::NameRule;
use crate::validate::Field;

pub(super) const CHECKS: Checks = &[("policy-rule", rule), ("role-ref", role_ref), ("subject", subject)];

const GROUP: &str = "rbac.authorization.k8s.io";

fn is_namespaced(field: Field) -> bool {
    field.root()["kind"].as_str().is_some_and(|kind| !kind.starts_with("Cluster"))
}

fn rule(rule: Field) {
    let urls = rule.get("nonResourceURLs");
    if urls.is_empty() {
        for (field, noun) in [("apiGroups", "api group"), ("resources", "resource")] {
            if rule.get(field).is_empty() {
                rule.get(field).required(format!("resource rules must supply at least one {noun}"));
            }
        }
        return;
    }
    if is_namespaced(rule) {
        urls.invalid("namespaced rules cannot apply to non-resource URLs");
    }
    if ["apiGroups", "resources", "resourceNames"].iter().any(|field| !rule.get(field).is_empty()) {
        urls.invalid("rules cannot apply to both regular resources and non-resource URLs");
    }
}

fn role_ref(role: Field) {
    role.get("apiGroup").among(&[GROUP]);
    let kinds: &[&str] = if is_namespaced(role) { &["Role", "ClusterRole"] } else { &["ClusterRole"] };
    role.get("kind").among(kinds);
    if role.get("name").require() {
        role.get("name").name(NameRule::PathSegment);
    }
    if role.changed() {
        role.invalid("cannot change roleRef");
    }
}

fn subject(subject: Field) {
    let (name, kind) = (subject.get("name"), subject.get("kind"));
    let is_named = name.require();
    if kind.str() == "ServiceAccount" {
        if is_named {
            name.name(NameRule::Subdomain);
        }
        subject.get("apiGroup").among(&[""]);
        if !is_namespaced(subject) {
            subject.get("namespace").require();
        }
    } else if kind.among(&["ServiceAccount", "User", "Group"]) {
        subject.get("apiGroup").among(&[GROUP]);
    }
}
