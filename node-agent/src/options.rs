//! Command line flags of the agent.

mod node;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use litek8s_client::{Credentials, Source};
use litek8s_command::ClientArgs;
use litek8s_command::output::Output;
use litek8s_crds::{Endpoint, names};
use litek8s_daemon::join_token::TokenSource;

use crate::component::Mode;
use crate::{DnsOptions, PodOptions, PolicyOptions, ProxyOptions};

/// How an agent finds its API server, who it is, and where it keeps what it must not lose.
#[derive(Debug, Clone, clap::Args)]
#[command(group(clap::ArgGroup::new("server").required(true).args(["join", "kubeconfig", "in_cluster", "cleanup"])))]
pub struct Options {
    /// Any server of the cluster, as https://HOST:PORT; the other servers are discovered
    /// automatically. The first start also needs a token, such as one from `litek8s token create`
    #[arg(long = "server", visible_alias = "join", value_name = "URL")]
    pub join: Option<String>,
    /// The token for `join`
    #[command(flatten)]
    pub token: TokenSource,
    /// Use this kubeconfig instead of joining
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Authenticate with the ServiceAccount of the agent's pod. The kubelet then manages the Node
    /// and its Lease, and the agent only reads them
    #[arg(long)]
    pub in_cluster: bool,
    /// The namespace of the agents' own Leases; the controllers need the same value
    #[arg(long, value_name = "NAMESPACE", default_value = names::AGENT_LEASE_NAMESPACE)]
    pub agent_namespace: String,
    /// The name of this node; the hostname by default
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// The address at which other nodes reach this node, or one per IP family (ADDRESS,ADDRESS).
    /// The default is the source address of the default routes, and follows DHCP changes
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub node_ip: Vec<IpAddr>,
    /// This node's public address, if it is not on any interface, as in many clouds (one per IP
    /// family)
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub node_external_ip: Vec<IpAddr>,
    /// The UDP port for WireGuard. If the machine has a public address, open this port in its
    /// firewall
    #[arg(long, value_name = "PORT", default_value_t = litek8s_plan::mesh::DEFAULT_PORT)]
    pub wireguard_port: u16,
    /// The WireGuard endpoint at which other nodes reach this node. Use it if the router forwards a
    /// different port, or has a dynamic DNS name
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub wireguard_endpoint: Vec<Endpoint>,
    /// Whether to ask this node's router to forward the WireGuard port, using PCP, NAT-PMP or UPnP,
    /// while a peer is outside the LAN. Agents with --in-cluster never ask
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub port_mapping: bool,
    /// Whether this node's pods are reached through the WireGuard mesh; by default true if the agent registers the Node
    /// itself
    #[arg(long, value_name = "BOOL")]
    pub mesh: Option<bool>,
    /// With --in-cluster and --mesh, the CNI configuration directory of the node's container runtime (/etc/cni/net.d).
    /// The agent writes a configuration there that uses the plugins `bridge`, `host-local` and `portmap`
    #[arg(long, value_name = "DIR")]
    pub cni_config_dir: Option<PathBuf>,
    /// Where the certificate and the last known state are kept
    #[arg(
        long = "data-dir",
        visible_alias = "state-dir",
        alias = "node-dir",
        value_name = "DIR",
        default_value = "/var/lib/litek8s/agent"
    )]
    pub state_dir: PathBuf,
    /// Serve /healthz, /readyz and /metrics on this address, over plain HTTP without authentication
    #[arg(long = "metrics-listen", visible_alias = "listen", value_name = "ADDRESS:PORT", value_parser = litek8s_daemon::serve::address)]
    pub listen: Option<SocketAddr>,
    /// Stop the pods as at a shutdown, remove the agent's configuration from the kernel, and exit.
    /// With --metrics-listen, keep running and report ready once cleanup is complete
    #[arg(long)]
    pub cleanup: bool,
}

/// The flags of the components that a node can do without.
#[derive(Debug, Clone, clap::Args)]
pub struct ComponentOptions {
    /// If the machine was off for longer than this, such as 72h, pods, Services and VIPs wait for a
    /// server instead of starting from the saved state [default: never]
    #[arg(long, value_name = "DURATION", value_parser = saved_state_expiry)]
    pub(crate) saved_state_expiry: Option<Duration>,
    #[command(flatten)]
    pub(crate) node: node::NodeOptions,
    /// How pods are run
    #[command(flatten)]
    pub pods: PodOptions,
    /// How Services are served
    #[command(flatten)]
    pub proxy: ProxyOptions,
    /// How DNS is answered
    #[command(flatten)]
    pub dns: DnsOptions,
    /// Whether network policies are enforced
    #[command(flatten)]
    pub policy: PolicyOptions,
    /// Which settings of the machine are the agent's
    #[command(flatten)]
    pub host: HostOptions,
}

/// What the agent may change on the machine besides its own links and tables.
#[derive(Debug, Clone, Default, clap::Args)]
#[command(next_help_heading = "The machine (not with --in-cluster)")]
pub struct HostOptions {
    /// Whether to add chains to the host's firewall that allow pod and Service traffic; false
    /// removes them. The installer sets it to true on new installations
    #[arg(long, value_name = "BOOL", default_value_t = false, action = clap::ArgAction::Set)]
    pub manage_firewall: bool,
    /// With --manage-firewall true, also open these ports on the host to all sources, such as
    /// 6443/tcp,51820/udp
    #[arg(long, value_name = "PORT/PROTOCOL", value_delimiter = ',')]
    pub open_port: Vec<litek8s_firewall::Port>,
    /// Has no effect. Units of 0.4.0 may contain it
    #[arg(long, value_name = "BOOL", hide = true)]
    strict_firewall: Option<bool>,
    /// The TCP ports of the server in this process, which pods and other nodes must reach
    #[arg(skip)]
    pub server_ports: Vec<u16>,
    /// Whether to set the machine-wide sysctls that kube-proxy (connection tracking) and the
    /// kubelet would set. The installer sets it to true on new installations
    #[arg(long, value_name = "BOOL", default_value_t = false, action = clap::ArgAction::Set)]
    pub manage_sysctls: bool,
}

impl ComponentOptions {
    /// These pods, with every other component switched off.
    pub fn only(pods: PodOptions) -> Self {
        let proxy = ProxyOptions { service_proxy: false, ..ProxyOptions::default() };
        let dns = DnsOptions { dns: false, ..DnsOptions::default() };
        let policy = PolicyOptions { policy: Some(false) };
        Self {
            saved_state_expiry: None,
            node: node::NodeOptions::default(),
            pods,
            dns,
            proxy,
            policy,
            host: HostOptions::default(),
        }
    }
}

/// The files' last use is known to an hour, so with less than two a mere reboot could expire them.
fn saved_state_expiry(text: &str) -> Result<Duration, &'static str> {
    let expiry = litek8s_daemon::duration::seconds(text).ok().map(Duration::from_secs);
    expiry.filter(|expiry| *expiry >= Duration::from_hours(2)).ok_or("expected at least 2h, as in 72h")
}

/// Flags of `litek8s vip diff`.
#[derive(Debug, Clone, clap::Args)]
#[command(group(clap::ArgGroup::new("server").args(["join", "kubeconfig"])))]
#[command(mut_arg("kubeconfig", |flag| flag.help("Use this kubeconfig instead")))]
pub struct DiffOptions {
    /// The name of this machine's Node
    #[arg(value_parser = litek8s_command::name_of("Node"))]
    pub node: String,
    /// The API server. By default, the server that this machine's agent uses, or else the one from
    /// KUBECONFIG, ~/.kube/config or the pod's ServiceAccount
    #[arg(long = "server", visible_alias = "join", value_name = "URL", conflicts_with = "context")]
    pub join: Option<String>,
    /// The token for `join`
    #[command(flatten)]
    pub token: TokenSource,
    /// The cluster to ask instead
    #[command(flatten)]
    pub client: ClientArgs,
    /// Where the agent keeps its certificate and the list of servers
    #[arg(
        long = "data-dir",
        visible_alias = "state-dir",
        value_name = "DIR",
        default_value = "/var/lib/litek8s/agent"
    )]
    pub state_dir: PathBuf,
    /// How to print
    #[command(flatten)]
    pub output: Output,
}

impl DiffOptions {
    /// The credentials of the agent that runs on this machine.
    pub(crate) fn source(&self) -> anyhow::Result<Source> {
        // Joining as the node that was asked about would replace the agent's certificate, or take a free name.
        let node = self.joined_as().unwrap_or_else(|| self.node.clone());
        Ok(match (&self.join, &self.client.kubeconfig) {
            (Some(server), _) => {
                Source::Joined(Credentials::new(server, self.token.clone(), &node, &self.state_dir)?)
            }
            (_, Some(file)) => Source::Kubeconfig(file.clone()),
            _ => Credentials::kept(&node, &self.state_dir).map_or(Source::Inferred, Source::Joined),
        })
    }

    /// The node whose certificate is in the state directory.
    fn joined_as(&self) -> Option<String> {
        let pem = std::fs::read_to_string(self.state_dir.join("node.crt")).ok()?;
        let user = litek8s_daemon::pki::inspect(&pem).ok()?.common_name;
        user.strip_prefix("system:node:").map(str::to_owned)
    }
}

impl Options {
    pub(crate) fn mode(&self) -> Mode {
        if self.in_cluster { Mode::BesideKubelet } else { Mode::Standalone }
    }

    /// Where the credentials of `node` come from.
    pub(crate) fn source(&self, node: &str) -> anyhow::Result<Source> {
        match (&self.join, &self.kubeconfig) {
            (Some(server), _) => {
                Ok(Source::Joined(Credentials::new(server, self.token.clone(), node, &self.state_dir)?))
            }
            (_, Some(file)) => Ok(Source::Kubeconfig(file.clone())),
            _ if self.in_cluster => Ok(Source::InCluster),
            _ => anyhow::bail!("give --server, --kubeconfig, or --in-cluster"),
        }
    }

    /// The node's name: as given, or the one that it keeps in a new container, or the host's in lower case.
    ///
    /// # Errors
    /// When neither is a name.
    pub(crate) fn node_name(&self) -> anyhow::Result<String> {
        let name = self.node_name.clone().or_else(|| crate::renaming::kept_name(&self.state_dir));
        let name = name.unwrap_or_else(litek8s_daemon::host_name::current);
        anyhow::ensure!(!name.is_empty(), "the host has no name: give --node-name");
        Ok(name)
    }

    /// The addresses of `--node-ip`.
    ///
    /// # Errors
    /// When two of one family are given.
    pub(crate) fn node_ips(&self) -> anyhow::Result<&[IpAddr]> {
        if let [first, rest @ ..] = self.node_ip.as_slice() {
            let apart = rest.len() <= 1 && rest.iter().all(|other| other.is_ipv4() != first.is_ipv4());
            anyhow::ensure!(apart, "--node-ip takes at most one address of each family");
        }
        Ok(&self.node_ip)
    }
}
