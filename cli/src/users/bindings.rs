//! The RoleBindings and ClusterRoleBindings of a user. Those that somebody else has made are reported, never changed.

use std::collections::BTreeSet;

use anyhow::Context;
use k8s_openapi::api::rbac::v1::{RoleBinding, Subject};
use kube::api::{ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use serde_json::json;

use crate::users::record::{LABEL, Role, Scope};

const GROUP: &str = "rbac.authorization.k8s.io";

/// All bindings of the cluster. A ClusterRoleBinding has the same fields as a RoleBinding, but no namespace.
pub(crate) struct Bindings(Vec<RoleBinding>);

fn kind(namespace: Option<&str>) -> &'static str {
    if namespace.is_some() { "RoleBinding" } else { "ClusterRoleBinding" }
}

fn resource(kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, "v1", kind))
}

fn api(client: &Client, namespace: Option<&str>) -> Api<DynamicObject> {
    let resource = resource(kind(namespace));
    match namespace {
        Some(namespace) => Api::namespaced_with(client.clone(), namespace, &resource),
        None => Api::all_with(client.clone(), &resource),
    }
}

fn is_ours(binding: &RoleBinding, user: &str) -> bool {
    binding.labels().get(LABEL).is_some_and(|name| name == user)
        && binding.name_any().starts_with(&format!("litek8s:user:{user}:"))
}

fn describe(binding: &RoleBinding) -> String {
    let namespace = binding.metadata.namespace.as_deref();
    let prefix = namespace.map(|namespace| format!("{namespace}/")).unwrap_or_default();
    format!("{} {prefix}{}", kind(namespace), binding.name_any())
}

impl Bindings {
    pub(crate) async fn list(client: &Client) -> anyhow::Result<Self> {
        let mut all = Vec::new();
        for kind in ["RoleBinding", "ClusterRoleBinding"] {
            let api = Api::<DynamicObject>::all_with(client.clone(), &resource(kind));
            let list = api.list(&ListParams::default()).await;
            for binding in list.with_context(|| format!("failed to list the {kind}s"))? {
                all.push(DynamicObject { types: None, ..binding }.try_parse()?);
            }
        }
        Ok(Self(all))
    }

    /// Gives `user` this role in `scope`, in place of what an earlier call gave. What is no longer wanted goes first.
    pub(crate) async fn set(
        &self,
        client: &Client,
        user: &str,
        role: Role,
        scope: &Scope,
    ) -> anyhow::Result<()> {
        // The role of a binding cannot be changed, so it is a part of the name.
        let name = format!("litek8s:user:{user}:{}", role.name());
        let mut wanted: Vec<Option<&str>> = scope.namespaces.iter().map(|name| Some(name.as_str())).collect();
        wanted.extend(scope.all_namespaces.then_some(None));
        for binding in self.0.iter().filter(|binding| is_ours(binding, user)) {
            let namespace = binding.metadata.namespace.as_deref();
            if binding.name_any() == name && wanted.contains(&namespace) {
                continue;
            }
            match api(client, namespace).delete(&binding.name_any(), &DeleteParams::default()).await {
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                result => {
                    drop(result.with_context(|| format!("failed to delete the {}", describe(binding)))?)
                }
            }
        }
        for namespace in wanted {
            let binding = json!({
                "apiVersion": format!("{GROUP}/v1"),
                "kind": kind(namespace),
                "metadata": {"name": name, "labels": {LABEL: user}},
                "roleRef": {"apiGroup": GROUP, "kind": "ClusterRole", "name": role.name()},
                "subjects": [{"apiGroup": GROUP, "kind": "User", "name": user}],
            });
            let params = PatchParams::apply("litek8s-kubeconfig").force();
            let applied = api(client, namespace).patch(&name, &params, &Patch::Apply(binding)).await;
            applied.with_context(|| format!("failed to create the {} {name}", kind(namespace)))?;
        }
        Ok(())
    }

    /// The bindings that name `user`, and that somebody else has made.
    pub(crate) fn of_others(&self, user: &str) -> Vec<String> {
        let names_user = |binding: &&RoleBinding| {
            binding.subjects.iter().flatten().any(|subject| subject.kind == "User" && subject.name == user)
        };
        let others = self.0.iter().filter(names_user).filter(|binding| !is_ours(binding, user));
        others.map(|binding| format!("{} ({})", describe(binding), binding.role_ref.name)).collect()
    }

    /// The namespaces with a RoleBinding for one or all ServiceAccounts of `home`.
    pub(crate) fn namespaces_for_accounts_of(&self, home: &str) -> BTreeSet<String> {
        let is_of_home = |subject: &Subject| match subject.kind.as_str() {
            "ServiceAccount" => subject.namespace.as_deref() == Some(home),
            "User" => subject.name.starts_with(&format!("system:serviceaccount:{home}:")),
            _ => ["system:serviceaccounts", &format!("system:serviceaccounts:{home}")]
                .contains(&&*subject.name),
        };
        let bindings = self.0.iter().filter(|binding| binding.subjects.iter().flatten().any(is_of_home));
        bindings.filter_map(|binding| binding.metadata.namespace.clone()).collect()
    }

    /// The ServiceAccounts of these namespaces that a binding names, as `NAMESPACE/NAME`.
    pub(crate) fn service_accounts(&self, namespaces: &BTreeSet<String>) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for binding in &self.0 {
            for subject in binding.subjects.iter().flatten() {
                let named = subject.namespace.as_deref().filter(|name| !name.is_empty());
                let account = match subject.kind.as_str() {
                    "ServiceAccount" => {
                        named.or(binding.metadata.namespace.as_deref()).zip(Some(&*subject.name))
                    }
                    "User" => {
                        subject.name.strip_prefix("system:serviceaccount:").and_then(|it| it.split_once(':'))
                    }
                    _ => None,
                };
                let account = account.filter(|(namespace, _)| namespaces.contains(*namespace));
                found.extend(account.map(|(namespace, name)| format!("{namespace}/{name}")));
            }
        }
        found
    }
}
