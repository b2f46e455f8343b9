//! What changes on the machines themselves from 0.5.0 on, and the facts that tell. Only `read` and `permanent_tokens`
//! have effects.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use anyhow::{Context, Result, bail};
use litek8s_crds::{Port, PortProtocol};

use super::Present;
use super::notice::{Notice, list};
use crate::api::Api;
use crate::facts::Facts;
use crate::host::{Host, parse_facts};

/// It runs in the shell of `machine.sh`. A checkout on Windows may have other line endings.
fn script(call: &str) -> String {
    format!("{}\n{call}", include_str!("machines.sh").replace('\r', ""))
}

/// The links of these programs have no neighbours of the machine, or their traffic is translated.
const VIRTUAL_LINKS: [&str; 11] =
    ["litek8s", "docker", "br-", "podman", "cni", "virbr", "lxcbr", "lxdbr", "tailscale", "wg", "tun"];

/// How `ip address` shows the API's VIP.
const API_VIP_MARK: &str = " metric 1106443 ";
const SSH_SERVERS: [&str; 2] = ["sshd", "dropbear"];

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Machine {
    name: String,
    /// Whether it has a firewall that drops by default, which the agent has opened to all pods and nodes.
    is_opened: bool,
    /// The ports of programs other than litek8s that are not limited to loopback, with their names.
    listeners: BTreeMap<Port, String>,
    /// Whether its own configuration turns IP forwarding on.
    is_router: bool,
    /// Its links that have an address and neighbours.
    links: BTreeSet<String>,
    has_permanent_token: bool,
    /// The API's VIPs that it holds, or that its flags name.
    api_vips: BTreeSet<IpAddr>,
    /// Its addresses at which SSH connections are open, including those of this run.
    ssh_addresses: BTreeSet<IpAddr>,
}

/// The digests of the cluster's permanent join tokens.
pub(super) async fn permanent_tokens(api: &Api) -> Result<Vec<String>> {
    let files =
        ["agent-token", "server-token"].map(|name| api.facts.server_file(&format!("{name}-file"), name));
    let call = format!("token_digests {}", crate::session::join(&files)?);
    let digests = api.host.call(&["eval", script(&call).as_str()]).await.context("the join tokens")?;
    Ok(digests.lines().map(str::to_owned).collect())
}

impl Machine {
    pub(super) async fn read(host: &Host, facts: &Facts, permanent_tokens: &[String]) -> Result<Self> {
        let output = host.call(&["eval", script("describe_defaults").as_str()]).await;
        let described = BTreeMap::from_iter(parse_facts(&output.with_context(|| host.name.clone())?));
        Ok(Self::new(&host.name, facts, &described, permanent_tokens))
    }

    /// `described` has the facts of `machines.sh`.
    pub(super) fn new(
        name: &str,
        facts: &Facts,
        described: &BTreeMap<String, String>,
        tokens: &[String],
    ) -> Self {
        let fact = |key: &str| described.get(key).map_or("", |value| value.trim());
        let is_strict =
            facts.services.values().any(|service| service.value("strict-firewall") == Some("true"));
        let links = fact("addresses").lines().filter_map(|line| line.split_whitespace().nth(1));
        let links =
            links.filter(|link| *link != "lo" && !VIRTUAL_LINKS.iter().any(|it| link.starts_with(it)));
        let held = fact("addresses").lines().filter(|line| line.contains(API_VIP_MARK));
        let held = held.filter_map(|line| line.split_whitespace().nth(3)?.split('/').next());
        let given = facts.server_setting("api-vip").into_iter().flat_map(|vips| vips.split(','));
        Self {
            name: name.to_owned(),
            api_vips: held.chain(given).filter_map(|address| address.parse().ok()).collect(),
            ssh_addresses: fact("connections").lines().filter_map(ssh_address).collect(),
            is_opened: !fact("firewall").is_empty() && !is_strict,
            listeners: fact("listeners").lines().filter_map(listener).collect(),
            is_router: !fact("forwarding").is_empty(),
            links: links.map(str::to_owned).collect(),
            has_permanent_token: fact("tokens").lines().any(|digest| tokens.iter().any(|it| it == digest)),
        }
    }
}

/// From a line such as `tcp LISTEN 0 128 0.0.0.0:22 0.0.0.0:* users:(("sshd",pid=1,fd=3))`. A socket of the kernel, such as
/// WireGuard's, has no program.
fn listener(line: &str) -> Option<(Port, String)> {
    let mut words = line.split_whitespace();
    let protocol = PortProtocol::parse(&words.next()?.to_uppercase())?;
    let (address, number) = words.nth(3)?.rsplit_once(':')?;
    let address = address.split('%').next()?.trim_matches(['[', ']']);
    let is_local = address.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback());
    let program = line.split('"').nth(1).filter(|program| !is_local && !program.starts_with("litek8s"))?;
    Some((Port { number: number.parse().ok()?, protocol }, program.to_owned()))
}

/// The local address in a line such as `0 0 192.0.2.9:22 192.0.2.7:50000 users:(("sshd",pid=1,fd=4))`.
fn ssh_address(line: &str) -> Option<IpAddr> {
    let local: SocketAddr = line.split_whitespace().nth(2)?.parse().ok()?;
    let program = line.split('"').nth(1).unwrap_or_default();
    let is_ssh = local.port() == 22 || SSH_SERVERS.iter().any(|server| program.starts_with(server));
    is_ssh.then(|| local.ip().to_canonical())
}

/// Fails if SSH is in use at the API's VIP. The machine's own connections tell that, so it does not matter whether a name,
/// a jump host or a router's port leads there.
pub(super) fn check_ssh(machines: &[Machine]) -> Result<()> {
    for Machine { name, api_vips, ssh_addresses, .. } in machines {
        if let Some(vip) = api_vips.intersection(ssh_addresses).next() {
            bail!(
                "{name} has an SSH connection at {vip}, which is the API's VIP, and SSH no longer answers there after \
                 this upgrade. Use the machine's own address in `ssh` and `jump` of the cluster file, in your SSH \
                 configuration and in any port that your router forwards. Then close the connections to {vip}, and \
                 run this command again"
            );
        }
    }
    Ok(())
}

pub(super) fn api_vips(present: &Present<'_>) -> Notice {
    let vips = BTreeSet::from_iter(present.machines.iter().flat_map(|machine| &machine.api_vips));
    Notice::new(
        "The API's VIP answers only at the ports of the API, Raft and WireGuard. SSH, other programs, node ports, host \
         ports and LoadBalancers on all nodes no longer answer there.",
        vips.into_iter().map(|vip| format!("--api-vip {vip}")),
        "No setting keeps them open. Use a server's own address for its programs, and give a Service a VIP of its own.",
    )
}

pub(super) fn firewalls(present: &Present<'_>) -> Notice {
    let subjects = present.machines.iter().filter(|machine| machine.is_opened).map(|machine| {
        let specs = present.cluster.active_pods().filter_map(|pod| pod.spec.as_ref());
        let on_host =
            specs.filter(|it| it.host_network == Some(true) && it.node_name.as_ref() == Some(&machine.name));
        let declared = Vec::from_iter(on_host.flat_map(litek8s_podspec::host_ports));
        let undeclared = machine.listeners.iter().filter(|(port, _)| {
            !declared.iter().any(|it| it.port == port.number && it.protocol == port.protocol.as_str())
        });
        match list(undeclared.map(|(port, program)| format!("{port} ({program})"))) {
            Some(ports) => format!("{}, with {ports}", machine.name),
            None => machine.name.clone(),
        }
    });
    Notice::new(
        "A machine's firewall also applies to pods and other nodes. They still reach the cluster's own ports and those \
         that pods with hostNetwork declare, and servers reach SSH if the firewall allows it from anywhere.",
        subjects,
        "To keep a port open to them, allow it in the firewall for the interfaces litek8s+, as with `ufw \
         allow in on litek8s+ to any port 5432`. The machine's setting `open-port` opens it to everybody.",
    )
}

pub(super) fn forwarding(present: &Present<'_>) -> Notice {
    let between = present.machines.iter().filter(|machine| !machine.is_router && machine.links.len() > 1);
    Notice::new(
        "From its next boot, a node no longer routes between its networks, unless another program has turned forwarding on.",
        between.filter_map(|machine| Some(format!("{} ({})", machine.name, list(&machine.links)?))),
        "To keep routing, set net.ipv4.ip_forward=1, and for IPv6 net.ipv6.conf.all.forwarding=1, in /etc/sysctl.d.",
    )
}

pub(super) fn tokens(present: &Present<'_>) -> Notice {
    Notice::new(
        "A machine erases the permanent token with which it has joined, so it no longer joins again by itself after \
         it was removed or reset.",
        present
            .machines
            .iter()
            .filter(|machine| machine.has_permanent_token)
            .map(|machine| machine.name.clone()),
        "No setting keeps the token. `litek8s cluster apply` lets such a machine join again.",
    )
}
