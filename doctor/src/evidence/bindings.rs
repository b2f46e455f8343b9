//! Lists the RoleBindings and ClusterRoleBindings, and which ServiceAccounts they name. It reads no role.

use crate::inspect::request;
use kube::Client;
use serde_json::Value;

use super::TIMEOUT;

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

async fn list(client: &Client, kind: &str) -> Option<Value> {
    let path = format!("/apis/rbac.authorization.k8s.io/v1/{}s?limit={MAX_BINDINGS}", kind.to_lowercase());
    tokio::time::timeout(TIMEOUT, request::json::<Value>(client, &path)).await.ok()?.ok()
}

/// None for a user who may not list them in all namespaces.
pub(crate) async fn role_bindings(client: &Client) -> Vec<Value> {
    let list = list(client, "RoleBinding").await;
    list.and_then(|mut list| serde_json::from_value(list.get_mut("items")?.take()).ok()).unwrap_or_default()
}

/// `None` unless all bindings were read.
pub(crate) async fn read(client: &Client) -> Option<Vec<BoundAccount>> {
    let list = |kind: &'static str| async move {
        let list = list(client, kind).await?;
        let bindings = list["items"].as_array().into_iter().flatten();
        let all = Vec::from_iter(bindings.flat_map(|binding| accounts(kind, binding)));
        list["metadata"]["continue"].as_str().is_none_or(str::is_empty).then_some(all)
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
