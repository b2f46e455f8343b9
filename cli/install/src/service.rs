//! What the installer needs to know of a server, a witness or an agent: its names, directories and ports.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::Context;
use ipnet::IpNet;
use litek8s_daemon::servers::ServerUrl;
use litek8s_daemon::{host_name, serve};
use litek8s_firewall::Port;

use crate::machine::Machine;
use crate::program::Parsed;

/// Tokens and the user's configuration.
pub(crate) const CONFIG_DIR: &str = "/etc/litek8s";
/// The server's default `--data-dir`.
pub(crate) const DATA_DIR: &str = "/var/lib/litek8s";
/// The agent's default `--state-dir`.
pub(crate) const STATE_DIR: &str = "/var/lib/litek8s/agent";
/// A link to the administrator's kubeconfig.
pub(crate) const KUBECONFIG_LINK: &str = "/etc/litek8s/kubeconfig.yaml";
/// The kubeconfig with `--write-kubeconfig-mode`, since only root can enter our directories. Each start writes it.
pub(crate) const SHARED_KUBECONFIG: &str = "/run/litek8s.kubeconfig";
/// The flags whose paths the installer uses itself.
pub(crate) const PATH_FLAGS: [&str; 6] =
    ["config", "data-dir", "node-dir", "kubeconfig", "agent-token-file", "server-token-file"];
const WIREGUARD_PORT: u16 = 51820;
/// The flags of the cluster's ranges, with the server's defaults, which an agent assumes until a server tells it.
const RANGES: [(&str, &str); 2] = [("cluster-cidr", "10.42.0.0/16"), ("service-cidr", "10.43.0.0/16")];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Server,
    Agent,
    Witness,
}

impl Role {
    /// In the order of an upgrade.
    pub(crate) const ALL: [Self; 3] = [Self::Server, Self::Agent, Self::Witness];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Agent => "agent",
            Self::Witness => "witness",
        }
    }

    pub(crate) fn subcommand(self) -> &'static str {
        match self {
            Self::Server => "apiserver",
            Self::Agent => "agent",
            Self::Witness => "witness",
        }
    }

    pub(crate) fn unit(self) -> String {
        format!("litek8s-{}.service", self.name())
    }

    /// Its file in [`CONFIG_DIR`] with this ending.
    pub(crate) fn file(self, ending: &str) -> String {
        format!("{CONFIG_DIR}/{}{ending}", self.name())
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub(crate) role: Role,
    /// Its name in the cluster.
    pub(crate) name: String,
    /// An agent has none.
    pub(crate) data_dir: Option<PathBuf>,
    /// Only a server has one.
    pub(crate) kubeconfig: Option<PathBuf>,
    /// Only if a flag names it.
    pub(crate) snapshot_dir: Option<PathBuf>,
    pub(crate) snapshot_passphrase_file: Option<PathBuf>,
    /// Only a node has one.
    pub(crate) state_dir: Option<PathBuf>,
    /// The value of `--runtime`, if this machine is to run pods.
    pub(crate) runtime: Option<String>,
    /// Whether its node, if it has one, runs the Service proxy.
    pub(crate) has_service_proxy: bool,
    /// The server whose cluster it joins.
    pub(crate) join: Option<ServerUrl>,
    pub(crate) listen: Vec<SocketAddr>,
    /// Where it listens for other servers, if its flags ask for any.
    pub(crate) raft: Option<SocketAddr>,
    pub(crate) wireguard_port: Option<u16>,
    /// The address for other machines, if a flag names one.
    pub(crate) address: Option<IpAddr>,
    pub(crate) api_vip: Vec<IpAddr>,
    pub(crate) has_node_ip: bool,
    /// A server's files with the tokens for agents and for servers.
    pub(crate) token_files: Option<[PathBuf; 2]>,
    pub(crate) ranges: [Range; 2],
    /// `None` if no flag says.
    pub(crate) manages_firewall: Option<bool>,
    pub(crate) manages_sysctls: Option<bool>,
    pub(crate) open_ports: Vec<Port>,
}

/// The addresses of pods, or of Services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) flag: &'static str,
    pub(crate) networks: Vec<IpNet>,
}

impl Service {
    pub(crate) fn of(role: Role, parsed: &Parsed<'_>) -> anyhow::Result<Self> {
        // A relative path is refused if the service's working directory is not the root.
        let path = |name: &str| parsed.value(name).map(|value| Path::new("/").join(value));
        let port = |name: &str| parsed.value(name).and_then(|value| value.parse::<u16>().ok());
        let sockets = |name: &str| -> Vec<SocketAddr> {
            parsed.values(name).iter().filter_map(|value| serve::address(value).ok()).collect()
        };
        let (data_dir, join_flag) = match role {
            Role::Server | Role::Witness => (path("data-dir"), "server"),
            Role::Agent => (None, "join"),
        };
        let in_data_dir = |name: &str, default: &str| {
            data_dir
                .as_ref()
                .filter(|_| role == Role::Server)
                .map(|dir| path(name).unwrap_or_else(|| dir.join(default)))
        };
        let join = parsed.value(join_flag).map(|url| url.parse::<ServerUrl>());
        let join = join.transpose().with_context(|| format!("--{join_flag}"))?;
        let (state_dir, listen) = (path("node-dir"), sockets("listen"));
        let clustered = role == Role::Server && (join.is_some() || parsed.is_given("cluster-init"));
        let beside_api = listen
            .first()
            .map(|api| SocketAddr::new(api.ip(), port("raft-port").unwrap_or(api.port().saturating_add(1))));
        let addresses = ["advertise-address", "node-external-ip", "node-ip"];
        let choice =
            |name: &str| parsed.value(name).filter(|_| parsed.is_given(name)).map(|value| value == "true");
        let ranges = RANGES.map(|(flag, default)| {
            let values = if parsed.is_given(flag) { parsed.values(flag) } else { vec![default.to_owned()] };
            Range { flag, networks: values.iter().filter_map(|value| value.parse().ok()).collect() }
        });
        Ok(Self {
            role,
            name: parsed.value("node-name").unwrap_or_else(host_name::current),
            ranges,
            manages_firewall: choice("manage-firewall"),
            manages_sysctls: choice("manage-sysctls"),
            open_ports: parsed.values("open-port").iter().filter_map(|port| port.parse().ok()).collect(),
            kubeconfig: in_data_dir("kubeconfig", "admin.kubeconfig"),
            snapshot_dir: path("snapshot-dir"),
            snapshot_passphrase_file: path("snapshot-passphrase-file"),
            token_files: in_data_dir("agent-token-file", "agent-token")
                .zip(in_data_dir("server-token-file", "server-token"))
                .map(<[PathBuf; 2]>::from),
            runtime: parsed.value("runtime").filter(|runtime| state_dir.is_some() && runtime != "none"),
            raft: sockets("raft-listen").first().copied().or(beside_api).filter(|_| clustered),
            wireguard_port: (state_dir.is_some() && parsed.value("mesh").is_none_or(|mesh| mesh != "false"))
                .then(|| port("wireguard-port").unwrap_or(WIREGUARD_PORT)),
            address: addresses.iter().find_map(|name| parsed.value(name)?.parse().ok()),
            api_vip: parsed
                .value("api-vip")
                .unwrap_or_default()
                .split(',')
                .filter_map(|vip| vip.trim().parse().ok())
                .collect(),
            has_service_proxy: choice("service-proxy") != Some(false),
            has_node_ip: parsed.is_given("node-ip"),
            data_dir,
            state_dir,
            join,
            listen,
        })
    }

    /// Whether it has joined a cluster, and so needs no token.
    pub(crate) fn is_member(&self, machine: &Machine) -> bool {
        let proof = match self.role {
            Role::Server => self.data_dir.as_ref().map(|dir| dir.join("pki/ca.crt")),
            Role::Agent => self.state_dir.as_ref().map(|dir| dir.join("node.crt")),
            Role::Witness => return self.witness_record(machine).is_some_and(|kept| kept["member"] == true),
        };
        proof.is_some_and(|file| machine.exists(file))
    }

    /// The credentials that a witness has stored.
    pub(crate) fn witness_record(&self, machine: &Machine) -> Option<serde_json::Value> {
        serde_json::from_str(&machine.read(self.data_dir.as_ref()?.join("witness.json"))?).ok()
    }

    /// The ports that it opens, with their protocols.
    pub(crate) fn ports(&self) -> Vec<(&'static str, SocketAddr)> {
        let tcp = self.listen.iter().chain(&self.raft).map(|address| ("tcp", *address));
        tcp.chain(self.wireguard_port.map(|port| ("udp", (Ipv4Addr::UNSPECIFIED, port).into()))).collect()
    }
}
