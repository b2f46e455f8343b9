//! `litek8s policy explain`: what network policies say about one connection, and which path it takes.
//!
//! The answer comes from the objects in the API and the compiler's model, so it needs no agent and sends no packet.

pub(super) mod answer;
mod resolve;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::{Client, ResourceExt};
use litek8s_client::{Object, Selector, list};
use litek8s_crds::policy::NetworkPolicyStatus;
use litek8s_policy_compiler::Cluster;

use super::{Format, print};
use crate::connect;
use crate::requests::Requests;

/// Flags of `litek8s policy explain`.
#[derive(Debug, Clone, Args)]
#[non_exhaustive]
pub struct ExplainPolicy {
    /// The client: a pod as [NAMESPACE/]NAME, node/NAME, or an address
    pub from: String,
    /// The server: the same, or a Service as svc/[NAMESPACE/]NAME
    pub to: String,
    /// A number or a port's name, with /tcp (the default), /udp or /sctp; or icmp
    pub port: String,
    /// The namespace of names without one; that of the kubeconfig by default
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// The kubeconfig to use; KUBECONFIG, ~/.kube/config or the pod's ServiceAccount by default
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "text")]
    pub output: Format,
}

/// The objects that an answer depends on.
#[derive(Debug, Default)]
struct Objects {
    cluster: Cluster,
    services: Vec<Service>,
    slices: Vec<EndpointSlice>,
    /// `None` in a cluster where our compiler has never run.
    statuses: Option<Vec<NetworkPolicyStatus>>,
}

/// `litek8s policy explain`: whether a connection is allowed, by which rule at each end, and over which path.
///
/// # Errors
/// When the API does not answer, or a name or port does not exist. A connection that is denied is no error.
pub fn explain_policy(options: ExplainPolicy) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let port = options.port.parse()?;
        let client = connect::from_kubeconfig(options.kubeconfig.as_deref(), &Requests::default()).await?;
        let objects = read(&client).await?;
        let namespace = options.namespace.as_deref().unwrap_or(client.default_namespace());
        let flows = resolve::flows(&objects, namespace, &options.from, &options.to, &port)?;
        print(options.output, &answer::answer(&objects, &flows))
    })
}

async fn read(client: &Client) -> anyhow::Result<Objects> {
    let services: Vec<Service> = all(client).await?.unwrap_or_default();
    let is_dns = |service: &&Service| {
        service.name_any() == "kube-dns" && service.metadata.namespace.as_deref() == Some("kube-system")
    };
    let cluster = Cluster {
        namespaces: all(client).await?.unwrap_or_default(),
        nodes: all(client).await?.unwrap_or_default(),
        pods: all(client).await?.unwrap_or_default(),
        policies: all(client).await?.unwrap_or_default(),
        cluster_policies: all(client).await?.unwrap_or_default(),
        dns_service: services.iter().find(is_dns).cloned(),
    };
    let slices = all(client).await?.unwrap_or_default();
    // The verdict does not depend on statuses, so the right to read them is not needed.
    let statuses = all(client).await.unwrap_or_else(|_| Some(Vec::new()));
    Ok(Objects { cluster, services, slices, statuses })
}

/// All objects of a kind; `None` if the cluster does not have the kind.
async fn all<K: Object>(client: &Client) -> anyhow::Result<Option<Vec<K>>> {
    match list(client, Selector::all()).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(None),
        listed => listed.map(Some).with_context(|| format!("failed to list {}", K::plural(&()))),
    }
}
