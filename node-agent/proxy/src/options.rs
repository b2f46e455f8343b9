//! The agent's flags that concern Services.

/// How this node serves Services.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "proxy")]
#[command(next_help_heading = "Services (not with --in-cluster)")]
#[non_exhaustive]
pub struct ProxyOptions {
    /// Whether this node forwards the addresses and node ports of Services; false removes its rules, for a node that
    /// runs kube-proxy
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub service_proxy: bool,
    /// Do not open the ports of LoadBalancer Services on this node
    #[arg(long)]
    pub disable_loadbalancer_ports: bool,
}

impl Default for ProxyOptions {
    fn default() -> Self {
        Self { service_proxy: true, disable_loadbalancer_ports: false }
    }
}
