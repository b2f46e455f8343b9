//! Read-only questions of an operator: why a VIP is on its node, what draining a node would move, what is wrong, which
//! pods run where.
//!
//! Each command reads one [`Snapshot`] and runs the controllers' own decision code on it; it never writes.

mod backups;
mod doctor;
mod drain;
mod embed;
mod explain;
mod finding;
mod links;
mod members;
mod network;
mod node_state;
pub mod objects;
mod path_kinds;
mod paths;
mod policy;
mod public_ports;
mod quotation;
pub mod request;
mod snapshot;
mod standbys;
mod tree;
mod wrap;

use anyhow::{Context, bail, ensure};
use clap::Args;
use futures::future::BoxFuture;
use litek8s_command::{AllNamespaces, ClientArgs};
use litek8s_crds::names;
use serde::Serialize;

pub use backups::LastBackup;
pub use doctor::{MeshDiagnosis, Reported, VipDiagnosis};
pub use embed::{client, policy_reason, vip_explanation};
pub use finding::{Area, Finding, Severity};
pub use links::{MeshLink, mesh_links};
pub use litek8s_command::output::{Format, printable};
pub use members::Members;
pub use network::Network;
pub use node_state::{NodeHealth, NodeState, NodeStates, out_of_service_fix, stand_in_for};
pub use path_kinds::{DirectPath, direct_paths};
pub(crate) use paths::ASK_NODES;
pub use policy::{ExplainPolicy, explain_policy};
pub use public_ports::{PublicPorts, is_public};
pub use quotation::Quotation;
pub(crate) use quotation::first_line;
use snapshot::vips::VipSnapshot;
pub use snapshot::{Access, Listed, Scope, Snapshot, Update};
pub use standbys::{Divergence, Failover, FailoverMember, Standby, bound_claim, current_status};
pub use wrap::print_wrapped;

/// Flags of every question.
#[derive(Debug, Clone, Args)]
pub struct Asking {
    /// Which cluster to ask.
    #[command(flatten)]
    pub client: ClientArgs,
    /// The namespace of the agents' Leases; by default all namespaces are searched
    #[arg(long, value_name = "NAME")]
    pub agent_namespace: Option<String>,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "text")]
    pub output: Format,
}

/// Flags of `litek8s vip explain`.
#[derive(Debug, Clone, Args)]
pub struct Explain {
    /// The Service, as NAME, svc/NAME, NAMESPACE/NAME or one of its addresses; by default all Services with virtual IPs
    #[arg(conflicts_with = "all_namespaces")]
    pub service: Option<String>,
    /// The Service's namespace; by default the context's namespace, or all namespaces if no Service
    /// is named
    #[arg(long, short, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub namespace: String,
    /// The flag `-A`.
    #[command(flatten)]
    pub all_namespaces: AllNamespaces,
    /// How to ask
    #[command(flatten)]
    pub asking: Asking,
}

/// Flags of `litek8s vip drain`.
#[derive(Debug, Clone, Args)]
pub struct Drain {
    /// The node
    #[arg(value_parser = litek8s_command::name_of("Node"))]
    pub node: String,
    /// Show what would move, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// How to ask
    #[command(flatten)]
    pub asking: Asking,
}

/// Flags of `litek8s vip doctor`.
#[derive(Debug, Clone, Args)]
pub struct Doctor {
    /// How to ask
    #[command(flatten)]
    pub asking: Asking,
}

/// `litek8s vip explain`: where each address of a Service is and why.
///
/// # Errors
/// When the API does not answer, or the Service does not exist or asks for no VIP.
pub fn explain(options: Explain) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(print_explanation(options))
}

async fn print_explanation(options: Explain) -> anyhow::Result<()> {
    let client = client(&options.asking.client, Some(&options.namespace)).await?;
    let mut cluster =
        Snapshot::read(&client, Scope::Network, options.asking.agent_namespace.as_deref()).await;
    let mut answer = match VipSnapshot::of(&cluster).map(|snapshot| explain::explain(&snapshot)) {
        Err(failure) if failure.code == Some(403) => {
            let given = Some(options.namespace.as_str()).filter(|given| !given.is_empty());
            let namespace = given.unwrap_or(client.default_namespace());
            cluster.relist_in(&client, namespace).await;
            cluster.services.require(namespace)?;
            explain::recorded::explain(&cluster, namespace)
        }
        answer => answer.map_err(read_failed)?,
    };
    let Some(asked) = &options.service else {
        answer
            .services
            .retain(|service| options.namespace.is_empty() || service.namespace == options.namespace);
        return print(options.asking.output, &answer);
    };
    if let Some(vip) = answer.api_vips.iter().find(|vip| vip.name == *asked) {
        return print(options.asking.output, vip);
    }
    let namespace = match options.namespace.as_str() {
        // Scripts name a Service of `default` without `-n`, whatever their context.
        "" => [client.default_namespace(), "default"]
            .into_iter()
            .find(|namespace| cluster.services.named(namespace, asked).is_some())
            .unwrap_or(client.default_namespace()),
        given => given,
    };
    print(options.asking.output, answer.find(&cluster, namespace, asked)?)
}

/// `litek8s vip drain --dry-run`: what would move.
///
/// # Errors
/// Without `--dry-run`, when the API does not answer, or when there is no such node.
pub fn drain(options: Drain) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(print_drain(options))
}

async fn print_drain(options: Drain) -> anyhow::Result<()> {
    let node = &options.node;
    ensure!(
        options.dry_run,
        "this command only previews a drain, so add --dry-run; to drain the node, run `kubectl annotate \
         node {node} {}=true`",
        names::ANNOTATION_DRAIN
    );
    let cluster = read(&options.asking, Scope::Network).await?;
    let snapshot = VipSnapshot::of(&cluster).map_err(read_failed)?;
    let answer = drain::drain(&snapshot.inputs, &options.node)
        .with_context(|| format!("there is no Node {}: see `kubectl get nodes`", options.node))?;
    print(options.asking.output, &answer)
}

/// `litek8s vip doctor`: what is wrong or worth a look.
///
/// # Errors
/// When the API does not answer, or something is wrong.
pub fn doctor(options: Doctor) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(print_findings(options))
}

async fn print_findings(options: Doctor) -> anyhow::Result<()> {
    let cluster = read(&options.asking, Scope::Workloads).await?;
    let answer = doctor::doctor(&VipSnapshot::of(&cluster).map_err(read_failed)?);
    print_wrapped(options.asking.output, &answer)?;
    match answer.errors() {
        0 => Ok(()),
        1 => bail!("found 1 problem"),
        count => bail!("found {count} problems"),
    }
}

/// Flags of `litek8s tree`.
#[derive(Debug, Clone, Args)]
pub struct Tree {
    /// Show only the workloads and pods of this namespace
    #[arg(long, short, value_name = "NAME")]
    pub namespace: Option<String>,
    /// The flag `-A`.
    #[command(flatten)]
    pub all_namespaces: AllNamespaces,
    /// Which cluster to ask.
    #[command(flatten)]
    pub client: ClientArgs,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "text")]
    pub output: Format,
}

/// `litek8s tree`: the nodes with their mesh routes that are not direct, and the workloads with their pods.
///
/// # Errors
/// When the API does not answer.
pub fn tree(options: Tree) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(print_tree(options))
}

async fn print_tree(options: Tree) -> anyhow::Result<()> {
    let asked = options.namespace.as_deref().filter(|name| !name.is_empty());
    let client = client(&options.client, asked).await?;
    let mut snapshot = Snapshot::read(&client, Scope::Workloads, None).await;
    // First, because the pods of one namespace would pass for all clients of a gateway.
    let network = Network::of(&snapshot);
    let is_narrow = asked.is_some() || snapshot.pods.forbidden().is_some();
    let namespace = client.default_namespace();
    if is_narrow {
        snapshot.relist_in(&client, namespace).await;
    }
    let mut tree = tree::tree(&snapshot, network).map_err(read_failed)?;
    if is_narrow {
        ensure!(
            !snapshot.lacks_namespace(namespace),
            "there is no namespace {namespace:?}: see `kubectl get namespaces`"
        );
        tree.narrow(namespace);
    }
    print(options.output, &tree)
}

async fn read(asking: &Asking, scope: Scope) -> anyhow::Result<Snapshot> {
    Ok(Snapshot::read(&client(&asking.client, None).await?, scope, asking.agent_namespace.as_deref()).await)
}

fn read_failed(request::Failure { code, message }: request::Failure) -> anyhow::Error {
    litek8s_command::failure(code, format!("failed to list the cluster's objects: {message}"))
}

fn print<T: Serialize + std::fmt::Display>(format: Format, answer: &T) -> anyhow::Result<()> {
    Ok(format.print(answer, answer)?)
}
