//! `litek8s apiserver`: runs the API server and, while it is the leader, the controllers in the same process; with
//! `--node-dir` also the agent of this machine.

mod node;
mod written_flags;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use litek8s_api_vip::{Candidacy, OpenPorts};
use litek8s_apiserver::options::{
    ApiVips, ControllerOptions, GivenFlags, HardeningOptions, OidcOptions, Options,
};
use litek8s_apiserver::run::{Access, CredentialOptions, OnLeader, Server};
use litek8s_controllers::mesh::PodNetworks;
use litek8s_controllers::{ControllerMetrics, Handler, InProcess, PolicyOptions, Settings};
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::serve::Readiness;
use litek8s_manifests::Manifests;
use litek8s_node_agent as agent;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::in_cluster_port::InClusterPort;
use node::Node;
pub(crate) use node::node_flags;
use written_flags::WrittenFlags;

/// The flags of the subcommand.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    written: WrittenFlags,
    #[command(flatten)]
    given: GivenFlags,
    #[command(flatten)]
    pub(crate) options: Options,
    #[command(flatten)]
    credentials: CredentialOptions,
    #[command(flatten)]
    built_in: ControllerOptions,
    /// Run the controllers in this process while this server is the leader
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub(crate) controllers: bool,
    /// Turn off scheduled and pre-upgrade cluster snapshots, unless --snapshot-passphrase-file is
    /// given
    #[arg(long, help_heading = None)]
    disable_snapshots: bool,
    /// Apply the manifests in this directory at startup and whenever they change; DIR/manifests by
    /// default
    #[arg(long, value_name = "DIR", help_heading = None)]
    manifests_dir: Option<PathBuf>,
    #[command(flatten)]
    monitoring: litek8s_monitoring::Options,
    #[command(flatten)]
    oidc: OidcOptions,
    #[command(flatten)]
    hardening: HardeningOptions,
    #[command(flatten)]
    in_cluster_port: InClusterPort,
    #[command(flatten)]
    node: Node,
}

impl Arguments {
    /// Whether this server is a node too.
    pub(crate) fn has_node(&self) -> bool {
        self.node.dir.is_some()
    }
}

/// The ports of the API and of Raft.
fn ports(listeners: &[SocketAddr], options: &Options) -> Vec<u16> {
    let api = listeners.iter().filter(|address| !address.ip().is_loopback()).map(SocketAddr::port);
    let beside_api = options.listen.first().and_then(|address| address.port().checked_add(1));
    api.chain(options.raft_listen.map(|address| address.port()).or(options.raft_port).or(beside_api))
        .collect()
}

/// What this process serves at `--api-vip`. `node` has the options of its agent.
fn ports_at_vip(server: &Server, node: Option<&agent::Options>) -> OpenPorts {
    let (vips, servers) = (server.options().1.api_vip, &server.api().servers);
    let covers = |ip: IpAddr| ip.is_unspecified() || vips.addresses().any(|vip| vip == ip);
    let raft = servers.raft_address().parse::<SocketAddr>().ok();
    OpenPorts {
        api: server.addresses().iter().filter(|at| covers(at.ip())).map(SocketAddr::port).collect(),
        raft: raft.map(|address| address.port()),
        wireguard: match node {
            Some(node) => (node.mesh != Some(false)).then_some(node.wireguard_port),
            // The machine's agent may be a process of its own.
            None => Some(litek8s_plan::mesh::DEFAULT_PORT),
        },
    }
}

/// Serves until `shutdown` is cancelled.
pub(crate) async fn run(arguments: Arguments, shutdown: CancellationToken) -> anyhow::Result<()> {
    let Arguments { written, given, mut options, mut built_in, node, .. } = arguments;
    options.written_flags = written.0;
    options.node_name = options.node_name.or_else(|| agent::kept_name(node.dir.as_deref()?));
    arguments.in_cluster_port.add_to(&mut options.listen, !node.components.proxy.disable_loadbalancer_ports);
    options.tls_san.push(format!("kubernetes.default.svc.{}", node.components.dns.cluster_domain));
    (built_in.given, built_in.disable_suite) = (given, !arguments.controllers);
    built_in.backups = true;
    let builder = Server::builder(options)
        .controllers(built_in)
        .default_snapshots(!arguments.disable_snapshots)
        .oidc(arguments.oidc)
        .hardening(arguments.hardening)
        .credentials(arguments.credentials);
    let Some(server) = shutdown.run_until_cancelled(builder.open()).await else {
        return Ok(());
    };
    let server = with_notifier(server?);
    let (options, suite) = (server.options().0.clone(), !server.options().1.disable_suite);
    let settings = Settings { pod_networks: PodNetworks::of(&options.cluster_cidr), ..Settings::default() };
    // The metrics of the controllers are part of the server's registry.
    let registry = server.api().metrics.registry.clone();
    let policy = PolicyOptions::new(!server.options().1.disable_network_policy);
    let api_vip = server.options().1.api_vip;
    let beside =
        suite.then(|| controllers(settings, policy, api_vip, ControllerMetrics::new(&registry), &server));
    let manifests = Manifests {
        directory: arguments.manifests_dir.unwrap_or_else(|| options.data_dir.join("manifests")),
        kubeconfig: options.kubeconfig(),
        url: server.invitation().0.to_owned(),
    };
    let _manifests = AbortOnDropHandle::new(tokio::spawn(manifests.run()));
    crate::monitoring::start(&arguments.monitoring, server.api());
    let mut components = node.components.clone();
    components.host.server_ports = ports(&server.addresses(), &options);
    let (server_is_ready, node_readiness) = (server.readiness(), Readiness::new("the agent is starting"));
    let awaited = node.dir.is_some().then(|| node_readiness.clone());
    let is_ready =
        move || server_is_ready().and_then(|()| awaited.as_ref().map_or(Ok(()), Readiness::result));
    let _notify = AbortOnDropHandle::new(tokio::spawn(litek8s_install::report_readiness(is_ready)));
    let (url, token) = server.invitation();
    let node = node.agent(url, TokenSource::file(token), options)?;
    let (readiness, reports) = (server.readiness(), server.api().servers.api_vips());
    let open = ports_at_vip(&server, node.as_ref());
    let _api_vip = Candidacy::start(api_vip, open, move || readiness().is_ok(), reports, &registry)
        .context("failed to start the threads of --api-vip")?;
    let Some(node) = node else {
        return server.run(beside, shutdown).await;
    };

    // Each ends the other. The agent stops first, because it may have VIPs to hand over through the API.
    let agent_ended = CancellationToken::new();
    let server_key = server.api().node_key();
    let keeping = async {
        let _then = agent_ended.clone().drop_guard();
        agent::Builder::new(node)
            .components(components)
            .readiness(node_readiness)
            .server_key(server_key)
            .run(shutdown.clone())
            .await
            .context("the agent of --node-dir failed")
    };
    let serving = async {
        let _then = shutdown.clone().drop_guard();
        server.run(beside, agent_ended.clone()).await
    };
    let (served, kept) = tokio::join!(serving, keeping);
    served.and(kept)
}

/// Joins the notifier and the API server, which do not know each other.
fn with_notifier(server: Server) -> Server {
    let handler: Handler = Arc::new(server.handler());
    server.with_notifier(Arc::new(move |access: Access, over| {
        litek8s_notify::run(handler.clone(), access.token, over)
    }))
}

/// The controllers, with a client whose writes are bound to the leader's Raft term.
fn controllers(
    settings: Settings,
    policy: PolicyOptions,
    api_vip: ApiVips,
    metrics: ControllerMetrics,
    server: &Server,
) -> OnLeader {
    let (handler, heartbeats): (Handler, _) = (Arc::new(server.handler()), server.api().heartbeats());
    let privileged = server.api().privileged_namespaces();
    Arc::new(move |access: Access, over| {
        let access = InProcess { url: access.url, ca_pem: access.ca_pem, token: access.token };
        litek8s_controllers::Builder::in_process(access, settings.clone(), metrics.clone())
            .handler(handler.clone())
            .policy(policy)
            .api_vips(api_vip.addresses())
            .heartbeats(heartbeats.clone())
            .privileged_namespaces(privileged.clone())
            .run(over)
    })
}
