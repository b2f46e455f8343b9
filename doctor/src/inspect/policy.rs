//! `litek8s policy explain`: what network policies say about one connection, and which path it takes.
//!
//! The answer comes from the objects in the API and the compiler's model, so it needs no agent and sends no packet.

pub(super) mod answer;
mod api_service;
mod attachments;
mod flow;
mod frontend;
mod port;
mod resolve;
#[cfg(test)]
pub(super) mod tests;

use std::net::IpAddr;

use clap::Args;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Pod, Service};
use litek8s_command::ClientArgs;
use litek8s_crds::policy::Port;
use litek8s_policy_compiler::model::Model;
use litek8s_policy_compiler::{Cluster, dns_addresses};

use super::request::Failure;
use super::snapshot::{Scope, Snapshot};
use super::{Format, client, print, read_failed};

/// Flags of `litek8s policy explain`.
#[derive(Debug, Clone, Args)]
pub struct ExplainPolicy {
    /// The source: a pod as [NAMESPACE/]NAME, a workload such as deploy/NAME, node/NAME,
    /// meshpeer/NAME, or an IP address
    pub from: String,
    /// The destination: any form that the source can have, a Service as svc/[NAMESPACE/]NAME, or a domain name
    pub to: String,
    /// A port number or name, optionally followed by /tcp (the default), /udp or /sctp; or icmp
    pub port: String,
    /// The namespace for names that do not include one; the context's namespace by default
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Which cluster to ask.
    #[command(flatten)]
    pub client: ClientArgs,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "text")]
    pub output: Format,
}

/// `litek8s policy explain`: whether a connection is allowed, by which rule at each end, and over which path.
///
/// # Errors
/// When the API does not answer, or a name or port does not exist. A connection that is denied is no error.
pub fn explain_policy(options: ExplainPolicy) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let port = options.port.parse()?;
        let client = client(&options.client, options.namespace.as_deref()).await?;
        let namespace = options.namespace.as_deref().unwrap_or(client.default_namespace());
        let mut snapshot = Snapshot::read(&client, Scope::Workloads, None).await;
        let cluster = match snapshot.policy_input() {
            Err(failure) if failure.code == Some(403) => {
                snapshot.relist_in(&client, namespace).await;
                snapshot.get_namespace(&client, namespace).await;
                resolve::require(&snapshot, namespace)?;
                snapshot.policy_input_for(snapshot.pods.iter().cloned().collect())
            }
            input => input.map_err(read_failed)?,
        };
        let mut model = Model::new(&cluster);
        let to = resolve::look_up(&snapshot, &mut model, namespace, &options.to);
        let flows = resolve::flows(&snapshot, &model, namespace, [&options.from, &to], &port)?;
        print(options.output, &answer::answer(&snapshot, &model, &flows))
    })
}

impl Snapshot {
    /// The input of the policies' model, unless a kind is missing on which a verdict depends.
    pub fn policy_input(&self) -> Result<Cluster, Failure> {
        self.services.complete()?;
        self.slices.complete()?;
        self.namespaces.complete()?;
        self.nodes.complete()?;
        self.pods.complete()?;
        self.policies.complete()?;
        self.cluster_policies.complete()?;
        Ok(self.policy_input_for(self.pods.iter().cloned().collect()))
    }

    /// The same for these pods only, from whatever is known.
    pub fn policy_input_for(&self, pods: Vec<Pod>) -> Cluster {
        Cluster {
            namespaces: self.namespaces.sorted().cloned().collect(),
            nodes: self.nodes.sorted().cloned().collect(),
            pods,
            policies: self.policies.sorted().cloned().collect(),
            cluster_policies: self.cluster_policies.sorted().cloned().collect(),
            dns_service: self.services.named("kube-system", "kube-dns").cloned(),
        }
    }

    /// The Service that answers at an address: a cluster, external or load balancer address, or a node port.
    pub fn service_at(&self, address: IpAddr, port: Port) -> Option<&Service> {
        Some(frontend::Frontend::at(self, &[address], &port::WantedPort::Number(port))?.service)
    }

    /// The addresses at which the nodes answer DNS themselves.
    pub fn dns_addresses(&self) -> Vec<IpAddr> {
        dns_addresses(self.services.named("kube-system", "kube-dns"))
    }
}
