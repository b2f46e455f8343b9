//! Command line flags of the controllers, and the settings that result from them.

use std::net::SocketAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use litek8s_crds::names;

use crate::mesh::PodNetworks;

/// Flags of `litek8s controllers`.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The kubeconfig to use; KUBECONFIG, ~/.kube/config or the pod's ServiceAccount by default.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The namespace of the Lease for leader election.
    #[arg(long, value_name = "NAME", env = "POD_NAMESPACE", default_value = "kube-system")]
    pub namespace: String,
    /// The value of the label netwrangler.dev/managed-by on the objects that the controllers create.
    #[arg(long, value_name = "NAME", env = "NETWRANGLER_MANAGER_NAME", default_value = names::DEFAULT_MANAGER)]
    pub manager_name: String,
    /// The namespace of the agents' own Leases; the agents need the same value.
    #[arg(long, value_name = "NAME", default_value = names::AGENT_LEASE_NAMESPACE)]
    pub agent_namespace: String,
    /// Run the controller that assigns virtual IPs to nodes.
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub vips: bool,
    /// Remove the taint netwrangler.dev/agent-not-ready from Nodes whose agent is ready; needs permission to patch
    /// Nodes.
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub startup_taint: bool,
    /// Create the VipRoutes of VipGateways.
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub gateways: bool,
    /// Run the mesh controller, which assigns pod CIDRs and relays. Use it only if litek8s provides
    /// the pod network.
    #[arg(long, value_name = "BOOL", default_value_t = false, action = clap::ArgAction::Set)]
    pub mesh: bool,
    /// With --mesh, the networks that pod CIDRs are assigned from, at most one per family.
    #[arg(long, value_name = "CIDR", default_value = "10.42.0.0/16", value_delimiter = ',')]
    pub cluster_cidr: Vec<IpNet>,
    /// With --mesh, assign pod CIDRs to Nodes; set it to false if kube-controller-manager does that.
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub allocate_node_cidrs: bool,
    /// Serve /healthz, /readyz and /metrics on this address, over plain HTTP without authentication.
    #[arg(long = "metrics-listen", visible_alias = "listen", value_name = "ADDRESS:PORT", value_parser = litek8s_daemon::serve::address)]
    pub listen: Option<SocketAddr>,
    /// Do not install the CustomResourceDefinitions; wait until they exist.
    #[arg(long)]
    pub no_definitions: bool,
}

/// The flag of the policy controller.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::Args)]
pub struct PolicyOptions {
    /// Compile NetworkPolicies and ClusterNetworkPolicies for the agents, which need --policy true as well.
    #[arg(long, value_name = "BOOL", default_value_t = false, action = clap::ArgAction::Set)]
    pub policy: bool,
}

impl PolicyOptions {
    /// The options with the policy controller on or off.
    pub fn new(policy: bool) -> Self {
        Self { policy }
    }
}

/// The flag of the election among replicas.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct ElectionOptions {
    /// The Node that this replica runs on. With this flag, another replica takes over 3 seconds
    /// after the node fails, instead of 15.
    #[arg(long, value_name = "NAME", env = "NODE_NAME", value_parser = node_name)]
    pub node_name: Option<String>,
}

fn node_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    if text.is_empty() || text.len() > 253 || !text.bytes().all(is_allowed) {
        return Err(
            "a Node's name has 1 to 253 lowercase letters, digits, '-' and '.'; see `kubectl get nodes`",
        );
    }
    Ok(text.to_owned())
}

impl Options {
    /// The settings that these flags select.
    pub fn settings(&self) -> Settings {
        Settings {
            manager: self.manager_name.clone(),
            definitions: !self.no_definitions,
            agent_namespace: self.agent_namespace.clone(),
            vips: self.vips,
            startup_taint: self.startup_taint,
            gateways: self.gateways,
            mesh: self.mesh,
            pod_networks: PodNetworks::of(if self.allocate_node_cidrs { &self.cluster_cidr } else { &[] }),
        }
    }
}

/// Settings of the controllers, whether they run as a process of their own or within an API server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The manager name: objects with this value in the label `netwrangler.dev/managed-by` belong to these controllers.
    pub manager: String,
    /// Whether to apply the custom resource definitions.
    pub definitions: bool,
    /// The namespace of the agents' own Leases.
    pub agent_namespace: String,
    /// Whether to place virtual IPs.
    pub vips: bool,
    /// Whether to remove the startup taint from Nodes whose agent is ready, so that pods can start there.
    pub startup_taint: bool,
    /// Whether to create the routes of VipGateways.
    pub gateways: bool,
    /// Whether to assign pod networks and mesh routes to Nodes.
    pub mesh: bool,
    /// The networks that pod networks are allocated from.
    pub pod_networks: PodNetworks,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            manager: names::DEFAULT_MANAGER.to_owned(),
            definitions: true,
            agent_namespace: names::AGENT_LEASE_NAMESPACE.to_owned(),
            vips: true,
            startup_taint: true,
            gateways: true,
            mesh: true,
            pod_networks: PodNetworks::default(),
        }
    }
}
