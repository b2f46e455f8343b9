//! The bindings of a pod's ServiceAccount, when its log has a refusal of the API. It never advises granting a right. Pure.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::Reference;
use crate::evidence::bindings::BoundAccount;

/// The most bindings that are named.
const MAX_NAMED: usize = 3;

/// The namespace and name of the pod's account, if the log says that it may not do something.
pub(super) fn refused<'a>(pod: &'a Pod, log: &str) -> Option<(String, &'a str)> {
    let name = pod.spec.as_ref()?.service_account_name.as_deref().unwrap_or("default");
    let namespace = pod.namespace()?;
    let user = format!("system:serviceaccount:{namespace}:{name}");
    // A log in JSON escapes the quotes around the user.
    let is_refusal = |rest: &str| rest.trim_start_matches(['\\', '"']).starts_with(" cannot ");
    log.split(&user).skip(1).any(is_refusal).then_some((namespace, name))
}

pub(super) fn find(pod: &Pod, bindings: &[BoundAccount], log: &str) -> Option<Reference> {
    let (namespace, name) = refused(pod, log)?;
    let own = bindings.iter().filter(|one| one.namespace == namespace && one.name == name);
    let own = list(own.map(|one| format!("{} ({})", one.binding, one.role)));
    let namesakes = bindings.iter().filter(|one| one.name == name);
    let similar = namesakes.chain(bindings.iter().filter(|one| one.namespace == namespace));
    let similar = list(similar.map(|one| format!("{} names {}/{}", one.binding, one.namespace, one.name)));
    let fact = match (own, similar) {
        (Some(own), _) => format!("the pod's ServiceAccount {namespace}/{name} is bound by {own}"),
        (None, Some(similar)) => {
            format!(
                "no RoleBinding or ClusterRoleBinding names the pod's ServiceAccount {namespace}/{name}, \
                 but {similar}"
            )
        }
        (None, None) => {
            format!("no RoleBinding or ClusterRoleBinding names the pod's ServiceAccount {namespace}/{name}")
        }
    };
    Some(Reference { fact, fix: None })
}

/// `None` if there is no item.
fn list(mut items: impl Iterator<Item = String>) -> Option<String> {
    let first = Vec::from_iter(items.by_ref().take(MAX_NAMED));
    let more = if items.next().is_some() { " (and more)" } else { "" };
    (!first.is_empty()).then(|| format!("{}{more}", first.join(", ")))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::evidence::bindings::accounts;

    #[test]
    fn a_refused_account_is_shown_with_its_bindings_or_with_similar_ones() {
        let pod = json!({"metadata": {"namespace": "n"}, "spec": {"serviceAccountName": "app"}});
        let pod: Pod = from_value(pod).unwrap();
        let log = r#"{"error": "User \"system:serviceaccount:n:app\" cannot list resource"}"#;
        let account = |namespace: &str, name: &str| json!({"kind": "ServiceAccount", "namespace": namespace, "name": name});
        let (named, unnamed) = (
            "is bound by RoleBinding n/read (Role pods)",
            "no RoleBinding or ClusterRoleBinding names the pod's ServiceAccount n/app",
        );
        for (subject, expected) in [
            (account("n", "app"), named),
            (account("", "app"), named),
            (json!({"kind": "User", "name": "system:serviceaccount:n:app"}), named),
            (account("default", "app"), "n/app, but RoleBinding n/read names default/app"),
            (account("n", "reader"), "n/app, but RoleBinding n/read names n/reader"),
            (account("default", "reader"), unnamed),
        ] {
            let binding = json!({"metadata": {"namespace": "n", "name": "read"},
                "roleRef": {"kind": "Role", "name": "pods"}, "subjects": [subject]});
            let fact = find(&pod, &accounts("RoleBinding", &binding), log).unwrap().fact;
            assert!(fact.ends_with(expected), "{fact}");
        }
        assert_eq!(find(&pod, &[], &log.replace(":app", ":app-2")), None);
        assert_eq!(find(&pod, &[], "running as system:serviceaccount:n:app"), None);
    }
}
