//! The flags of `litek8s dev up`.

use std::net::IpAddr;
use std::path::PathBuf;

use clap::Args;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::engine::Engine;
use crate::layout::{Choice, MOST_NODES, MOST_SERVERS};
use crate::member::Member;
use crate::runtime::Runtime;

#[derive(Debug, Args)]
pub struct UpOptions {
    /// The network layout: lan (nodes with public addresses), homes (a server, and two nodes
    /// that are each behind a NAT), sites (like homes, with a server in each home too), or a
    /// topology file
    #[arg(long, value_name = "lan|homes|sites|FILE", default_value = "lan")]
    pub topology: Choice,
    /// Number of nodes, with --topology lan [default: 3]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=i64::from(MOST_NODES)))]
    pub nodes: Option<u8>,
    /// Number of API servers: 1, 3 or 5, or 2 with --witness [default: 1]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=i64::from(MOST_SERVERS)))]
    pub servers: Option<u8>,
    /// Start a witness, which is the third voter in a cluster with two servers
    #[arg(long)]
    pub witness: bool,
    #[command(flatten)]
    pub naming: Naming,
    #[command(flatten)]
    pub setup: Setup,
    /// The nodes' container runtime
    #[arg(long, value_enum, default_value_t)]
    pub runtime: Runtime,
    /// Give each machine a disk that loses its unsynced writes at `power-off` and `reboot`; needs loop devices
    #[arg(long)]
    pub lossy_disks: bool,
    /// The servers' --api-vip, such as 192.0.2.200
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub api_vip: Vec<IpAddr>,
    /// The registries.yaml for the nodes. In that file, host.litek8s.internal means this
    /// machine [default: this machine's, unless the cluster runs in a container]
    #[arg(long, value_name = "FILE")]
    pub private_registry: Option<PathBuf>,
    /// Let pods use this machine's network, and reach this machine as host.litek8s.internal; needs
    /// slirp4netns, unless the cluster runs in a container
    #[arg(long)]
    pub egress: bool,
    #[command(flatten)]
    pub cluster: Cluster,
    /// Also write the kubeconfig to this file; `down` removes it. Under sudo, the calling user
    /// owns the file
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Add the context litek8s-dev (with --name, litek8s-NAME) to KUBECONFIG or ~/.kube/config; `down` removes it
    #[arg(long)]
    pub merge_kubeconfig: bool,
    #[command(flatten)]
    pub reach: Reach,
    /// Keep running, and stop the cluster at Ctrl-C or SIGTERM; its data is kept for the next `up`
    #[arg(long)]
    pub foreground: bool,
    /// Run the cluster in a container of this engine [default: no container for root on Linux;
    /// otherwise the first engine that works]
    #[arg(long, value_enum, env = "LITEK8S_DEV_ENGINE")]
    pub(crate) engine: Option<Engine>,
    /// The image of that container [default: the node image of this version]
    #[arg(long, env = "LITEK8S_DEV_IMAGE", value_parser = image)]
    pub(crate) image: Option<String>,
}

fn image(text: &str) -> Result<String, &'static str> {
    crate::image::is_name(text).then(|| text.to_owned()).ok_or("not the name of an image")
}

/// Where a cluster listens.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[serde(rename_all = "camelCase")]
pub struct Reach {
    /// The port of the API on this machine [default: the first free port from 26443]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub api_port: Option<u16>,
    /// Publish the API and the ports of Services on all of this machine's IPv4 addresses instead of
    /// only on loopback, for example for `docker run -p`
    #[arg(long)]
    pub listen_all: bool,
    /// Serve the `litek8s` that has created this container
    #[arg(long, hide = true)]
    pub in_container: bool,
}

/// How servers and agents are run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[serde(rename_all = "camelCase")]
pub struct Setup {
    /// Use the same setup as `litek8s install`: each server is also a node, in one process, and
    /// pods and Services are IPv4-only
    #[arg(long)]
    pub like_installer: bool,
    /// With --like-installer, give pods and Services IPv6 addresses too; other dev clusters always have both families
    #[arg(long, requires = "like_installer")]
    pub dual_stack: bool,
    /// With --like-installer, do not make the servers nodes, like `litek8s install server --no-node`
    #[arg(long, requires = "like_installer")]
    pub no_node: bool,
}

impl Setup {
    /// The servers' flags for the ranges of Services and pods. Without them a server uses its IPv4 defaults.
    pub fn range_flags(self) -> &'static [&'static str] {
        if self.like_installer && !self.dual_stack {
            return &[];
        }
        &["--service-cidr", "10.43.0.0/16,fd43::/112", "--cluster-cidr", "10.42.0.0/16,fd42::/56"]
    }

    /// Whether each server runs the agent of its machine in its own process.
    pub fn servers_run_agents(self) -> bool {
        self.like_installer && !self.no_node
    }

    /// The flags of `dev up` that choose this setup, for an error message.
    pub fn describe(self) -> String {
        if !self.like_installer {
            return "without --like-installer".to_owned();
        }
        let dual_stack = if self.dual_stack { " --dual-stack" } else { "" };
        let no_node = if self.no_node { " --no-node" } else { "" };
        format!("with --like-installer{dual_stack}{no_node}")
    }
}

/// Addresses and names in place of the default ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[serde(rename_all = "camelCase")]
pub struct Naming {
    /// The private /24 behind each home's NAT [default: 10.99.0.0/24]
    #[arg(long, value_name = "CIDR", value_parser = home_network)]
    pub home_network: Option<Ipv4Net>,
    /// Give a member's Node a different name, such as server=cloud-vm. `dev` commands still use the
    /// member name
    #[arg(long = "node-name", value_name = "MEMBER=NAME", value_delimiter = ',', value_parser = node_name)]
    pub node_names: Vec<(String, String)>,
}

fn home_network(text: &str) -> Result<Ipv4Net, &'static str> {
    let network = text.parse::<Ipv4Net>().ok().filter(|it| it.prefix_len() == 24 && it.addr().is_private());
    let network = network.ok_or("not a private /24, such as 192.168.1.0/24")?;
    match network.addr().octets() {
        [10, 42..=44, ..] => Err("10.42.0.0 to 10.44.255.255 is reserved for pods and Services"),
        _ => Ok(network.trunc()),
    }
}

fn node_name(text: &str) -> Result<(String, String), String> {
    let (member, name) =
        text.split_once('=').filter(|(_, name)| !name.is_empty()).ok_or("not MEMBER=NAME")?;
    Ok((member.parse::<Member>().map_err(|error| error.to_string())?.to_string(), name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_network_is_a_private_24_that_pods_do_not_use() {
        assert_eq!(home_network("192.168.1.7/24").unwrap().to_string(), "192.168.1.0/24");
        for network in ["192.168.0.0/16", "192.0.2.0/24", "10.42.1.0/24", "home"] {
            assert!(home_network(network).is_err(), "{network}");
        }
    }
}
