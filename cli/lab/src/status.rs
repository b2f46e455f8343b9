//! The current state of a cluster: members, addresses, processes and the API.

use anyhow::{Context, Result};
use litek8s_command::output::columns;
use litek8s_dev::{Forwarded, Published};
use litek8s_kernel::Links;
use serde::Serialize;

use crate::state::{Directory, Phase};
use crate::{ClusterName, Member, Role, Topology, network, publish, ready};

/// The current state of a cluster.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Status {
    name: ClusterName,
    /// Whether `up` has finished once.
    up: bool,
    api_ready: bool,
    server: String,
    kubeconfig: String,
    members: Vec<MemberStatus>,
    /// The ports of Services on the host's loopback.
    published: Vec<Published>,
}

impl Status {
    /// Replaces the addresses inside a cluster's container by those on the user's machine.
    pub(crate) fn seen_from(self, outside: Option<Forwarded>) -> Self {
        let Some(Forwarded { server, kubeconfig, published, .. }) = outside else { return self };
        Self { server, kubeconfig, published, ..self }
    }
}

/// The current state of a member.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct MemberStatus {
    name: String,
    namespace: String,
    present: bool,
    powered_off: bool,
    paused: bool,
    /// Its role among the API servers, as they report it: `leader`, `voter` …
    #[serde(skip_serializing_if = "Option::is_none")]
    server: Option<String>,
    /// All addresses, as `device address/prefix`.
    addresses: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    process: Option<ProcessStatus>,
}

/// The current state of a member's process.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ProcessStatus {
    role: Role,
    pid: u32,
    alive: bool,
    log: String,
}

/// Determines the current state of a cluster.
pub(crate) async fn status(name: &ClusterName) -> Result<Status> {
    let directory = Directory::of(name);
    let state = directory.load()?.with_context(|| {
        format!("there is no dev cluster {name}: create it with `litek8s dev up --name {name}`")
    })?;
    let topology = state.topology();
    let client = ready::client(&directory.kubeconfig()).await.ok();
    let (api_ready, servers) = match &client {
        Some(client) => {
            (ready::is_ready(client).await.is_ok(), ready::servers(client).await.unwrap_or_default())
        }
        None => (false, Vec::new()),
    };
    let mut members = Vec::new();
    for member in topology.members() {
        let text = member.to_string();
        let role = match member {
            Member::Server | Member::Peer(_) => Role::Apiserver,
            Member::Witness => Role::Witness,
            Member::Outside => Role::Lb,
            Member::Node(_) | Member::Lan | Member::Home(_) | Member::Pod(_) => Role::Agent,
        };
        let process = state.process(role, &text).map(|process| ProcessStatus {
            role,
            pid: process.running.pid,
            alive: process.alive(),
            log: directory.log(role, &text).display().to_string(),
        });
        let addresses = addresses(&topology, &member).await;
        members.push(MemberStatus {
            server: servers
                .iter()
                .find(|server| server.name == topology.node_name(&member))
                .map(|server| server.role.clone()),
            powered_off: state.off.contains(&text),
            paused: state.paused.contains(&text),
            name: text,
            namespace: topology.namespace(&member),
            present: addresses.is_some(),
            addresses: addresses.unwrap_or_default(),
            process,
        });
    }
    Ok(Status {
        name: name.clone(),
        up: state.phase != Phase::Starting,
        api_ready,
        server: format!("https://127.0.0.1:{}", state.port),
        kubeconfig: directory.kubeconfig().display().to_string(),
        members,
        published: publish::list(&directory, &state),
    })
}

/// `None` when the namespace does not exist.
async fn addresses(topology: &Topology, member: &Member) -> Option<Vec<String>> {
    let namespace = network::open(topology, member).ok()?;
    let links = Links::open(&namespace).ok()?;
    let mut found = Vec::new();
    for link in links.list().await.ok()? {
        for address in links.addresses(&link.name).await.ok()? {
            if !address.addr().is_loopback() {
                found.push(format!("{} {address}", link.name));
            }
        }
    }
    Some(found)
}

/// The status as a table.
pub(crate) fn table(status: &Status) -> String {
    let api = if status.api_ready { "ready" } else { "not ready" };
    let rows = status.members.iter().map(|member| {
        let (role, pid, state) = match &member.process {
            _ if !member.present => ("-", "-".to_owned(), "no namespace"),
            _ if member.powered_off => ("-", "-".to_owned(), "off"),
            None => ("-", "-".to_owned(), "-"),
            Some(process) => {
                let role = match process.role {
                    Role::Apiserver => "apiserver",
                    Role::Agent => "agent",
                    Role::Lb => "lb",
                    Role::Witness => "witness",
                };
                let alive = if member.paused { "paused" } else { "running" };
                (role, process.pid.to_string(), if process.alive { alive } else { "dead" })
            }
        };
        let addresses = member.addresses.join(", ");
        let server = member.server.clone().unwrap_or_else(|| "-".to_owned());
        [member.name.clone(), role.to_owned(), pid, state.to_owned(), server, addresses]
    });
    let mut text = format!(
        "cluster {}: API {api} on {}, kubeconfig {}\n",
        status.name, status.server, status.kubeconfig
    );
    text += &columns(["MEMBER", "PROCESS", "PID", "STATE", "SERVER", "ADDRESSES"], rows);
    if !status.published.is_empty() {
        let rows = status
            .published
            .iter()
            .map(|it| [it.service.clone(), it.port.to_string(), it.address.to_string()]);
        text.push('\n');
        text += &columns(["SERVICE", "PORT", "PUBLISHED AT"], rows);
    }
    text
}
