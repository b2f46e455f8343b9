//! Parts of the commands for other crates, so that `litek8s ui` and `litek8s doctor` answer in the same words.

use futures::future::BoxFuture;
use kube::Client;
use litek8s_command::ClientArgs;
use litek8s_policy_compiler::model::Side;

use super::snapshot::vips::VipSnapshot;
use super::snapshot::{Scope, Snapshot};
use super::{explain, policy};

/// A client for the cluster that `args` choose. A `namespace` that is not empty replaces that of the context.
///
/// # Errors
/// When there is no usable kubeconfig.
pub fn client<'a>(args: &'a ClientArgs, namespace: Option<&'a str>) -> BoxFuture<'a, anyhow::Result<Client>> {
    Box::pin(async move {
        let mut config = args.config().await?;
        if let Some(namespace) = namespace.filter(|name| !name.is_empty()) {
            namespace.clone_into(&mut config.default_namespace);
        }
        litek8s_client::transport::command_client(config)
    })
}

/// What `litek8s vip explain -o json` prints for all Services.
///
/// # Errors
/// When the API does not answer, or refuses to list a kind.
pub fn vip_explanation(client: Client) -> BoxFuture<'static, anyhow::Result<serde_json::Value>> {
    Box::pin(async move {
        let snapshot = Snapshot::read(&client, Scope::Network, None).await;
        Ok(serde_json::to_value(explain::explain(&VipSnapshot::of(&snapshot)?))?)
    })
}

/// Why one end allows or denies a connection, as `litek8s policy explain` says it. `direction` is `ingress` or `egress`.
pub fn policy_reason(side: &Side, direction: &str) -> String {
    policy::answer::reason(side, direction)
}
