//! The agent's flags that concern Services.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// kube-proxy's ports for health and for metrics.
const HEALTH_ADDRESSES: [SocketAddr; 2] = [loopback(10256), loopback(10249)];

const fn loopback(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

/// How this node serves Services.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "proxy")]
#[command(next_help_heading = "Services (not with --in-cluster)")]
pub struct ProxyOptions {
    /// Whether this node forwards traffic for Service addresses and node ports. Set it to false on
    /// a node that runs kube-proxy; litek8s then removes its rules
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub service_proxy: bool,
    /// Do not open the ports of LoadBalancer Services on this node
    #[arg(long)]
    pub disable_loadbalancer_ports: bool,
    /// The address on which to serve kube-proxy's /healthz, /livez and /proxyMode; port 0 turns it
    /// off
    #[arg(long, value_name = "ADDRESS:PORT,...", value_delimiter = ',', default_values_t = HEALTH_ADDRESSES)]
    pub proxy_health_listen: Vec<SocketAddr>,
}

impl Default for ProxyOptions {
    fn default() -> Self {
        Self {
            service_proxy: true,
            disable_loadbalancer_ports: false,
            proxy_health_listen: HEALTH_ADDRESSES.to_vec(),
        }
    }
}
