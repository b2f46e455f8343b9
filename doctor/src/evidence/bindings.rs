//! Lists the RoleBindings and ClusterRoleBindings, and which ServiceAccounts they name. It reads no role.

use crate::inspect::request::Failure;
use kube::Client;
use serde_json::Value;

use super::{gap, json};
use crate::{Area, Finding};

/// Of each of the two kinds.
const MAX_BINDINGS: usize = 2000;

/// One ServiceAccount among the subjects of a binding.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct BoundAccount {
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// The titles of the two.
    pub(crate) binding: String,
    pub(crate) role: String,
}

/// The bindings that were read, and why these are not all.
async fn list(client: &Client, kind: &str) -> (Vec<Value>, Option<Failure>) {
    let path = format!("/apis/rbac.authorization.k8s.io/v1/{}s?limit={MAX_BINDINGS}", kind.to_lowercase());
    let list = match json(client, &path).await {
        Ok(list) => list,
        Err(failure) => return (Vec::new(), Some(failure)),
    };
    let is_cut = list["metadata"]["continue"].as_str().is_some_and(|token| !token.is_empty());
    let limit = is_cut.then(|| Failure::new(None, format!("only the first {MAX_BINDINGS} are read")));
    (list["items"].as_array().cloned().unwrap_or_default(), limit)
}

/// With a finding if some were not read.
pub(crate) async fn role_bindings(client: &Client) -> (Vec<Value>, Option<Finding>) {
    let (bindings, failure) = list(client, "RoleBinding").await;
    (bindings, failure.map(|failure| gap(&failure, Area::Runtime, "the RoleBindings")))
}

/// `None` unless all bindings were read.
pub(crate) async fn read(client: &Client) -> Option<Vec<BoundAccount>> {
    let list = |kind: &'static str| async move {
        let (bindings, failure) = list(client, kind).await;
        failure.is_none().then(|| Vec::from_iter(bindings.iter().flat_map(|binding| accounts(kind, binding))))
    };
    let (namespaced, cluster) = tokio::join!(list("RoleBinding"), list("ClusterRoleBinding"));
    Some(namespaced?.into_iter().chain(cluster?).collect())
}

pub(crate) fn accounts(kind: &str, binding: &Value) -> Vec<BoundAccount> {
    let (metadata, role) = (&binding["metadata"], &binding["roleRef"]);
    let home = metadata["namespace"].as_str();
    let account = |subject: &Value| {
        let (namespace, name) = match (subject["kind"].as_str()?, subject["name"].as_str()?) {
            ("ServiceAccount", name) => {
                (subject["namespace"].as_str().filter(|own| !own.is_empty()).or(home)?, name)
            }
            ("User", user) => user.strip_prefix("system:serviceaccount:")?.split_once(':')?,
            _ => return None,
        };
        let prefix = home.map(|home| format!("{home}/")).unwrap_or_default();
        Some(BoundAccount {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            binding: format!("{kind} {prefix}{}", metadata["name"].as_str()?),
            role: format!("{} {}", role["kind"].as_str()?, role["name"].as_str()?),
        })
    };
    binding["subjects"].as_array().into_iter().flatten().filter_map(account).collect()
}
