//! Publishes what aggregated API servers need to authenticate requests: the CA of client certificates, and the CA and
//! header names of this server as the front proxy.

use serde_json::{Value, json};

use super::{Merge, Wanted};
use crate::api::Api;
use crate::backends::FRONT_PROXY;
use crate::egress::headers::{REMOTE_EXTRA, REMOTE_GROUP, REMOTE_UID, REMOTE_USER};

const NAME: &str = "extension-apiserver-authentication";
const READER: &str = "extension-apiserver-authentication-reader";
const RBAC: &str = "rbac.authorization.k8s.io";

/// The ConfigMap `extension-apiserver-authentication`, and the Role that allows reading it.
pub(super) fn extension_authentication(api: &Api) -> Vec<Wanted> {
    let list = |names: &[&str]| json!(names).to_string();
    let data = json!({
        "client-ca-file": &*api.pki.trust().bundle,
        "requestheader-allowed-names": list(&[FRONT_PROXY]),
        "requestheader-client-ca-file": api.aggregation.front_proxy().ca(),
        "requestheader-extra-headers-prefix": list(&[REMOTE_EXTRA]),
        "requestheader-group-headers": list(&[REMOTE_GROUP]),
        "requestheader-uid-headers": list(&[REMOTE_UID]),
        "requestheader-username-headers": list(&[REMOTE_USER]),
    });
    let rule = json!({"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [NAME], "verbs": ["get", "list", "watch"]});
    let user = |name: &str| json!({"apiGroup": RBAC, "kind": "User", "name": name});
    let binding = json!({
        "metadata": metadata(&format!("system::{READER}")),
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": READER},
        "subjects": [user("system:kube-controller-manager"), user("system:kube-scheduler")],
    });
    let wanted = |group, plural, object, merge| Wanted { group, version: "v1", plural, object, merge };
    vec![
        wanted(
            "",
            "configmaps",
            json!({"metadata": {"name": NAME, "namespace": "kube-system"}, "data": data}),
            Merge::Replace(&["data"]),
        ),
        wanted(RBAC, "roles", json!({"metadata": metadata(READER), "rules": [rule]}), Merge::AddTo("rules")),
        wanted(RBAC, "rolebindings", binding, Merge::AddTo("subjects")),
    ]
}

fn metadata(name: &str) -> Value {
    json!({
        "name": name, "namespace": "kube-system",
        "labels": {"kubernetes.io/bootstrapping": "rbac-defaults"},
        "annotations": {"rbac.authorization.kubernetes.io/autoupdate": "true"},
    })
}
