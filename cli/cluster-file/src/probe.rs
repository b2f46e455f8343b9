//! Before anything changes, the machines try each other's addresses. It finds out where a new machine reaches its server,
//! and whether the others reach a new node at the address that it would take.

mod choice;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::timeout;

use crate::facts::Facts;
use crate::file::Role;
use crate::host::Host;
use crate::plan::{Paths, Plan, Situation};
use crate::survey::Survey;
use choice::{Answer, Answers};

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How many machines try the addresses of a new node.
const MAX_PEERS: usize = 3;

struct Probes<'a> {
    survey: &'a Survey<'a>,
    situation: &'a Situation<'a>,
    plan: &'a Plan,
    port: String,
}

/// What answers at a machine's port.
enum Listener {
    /// The script, with this word.
    Word(String),
    /// The running server.
    Api,
    /// Nothing yet, so a probe shows only whether a name resolves.
    Closed,
}

/// `entry` is the server that lets machines join.
pub(crate) async fn paths(
    survey: &Survey<'_>,
    situation: &Situation<'_>,
    plan: &Plan,
    entry: usize,
) -> Result<Paths> {
    let probes = Probes { survey, situation, plan, port: situation.port().to_string() };
    let mut clients = BTreeMap::<usize, Vec<usize>>::new();
    for install in plan.installs() {
        let is_skipped = situation.file.machines[install.machine].skip_checks.iter().any(|it| it == "server");
        let server =
            situation.server_of(install, entry).filter(|it| situation.facts[*it].is_some() && !is_skipped);
        server.into_iter().for_each(|server| clients.entry(server).or_default().push(install.machine));
    }
    let (mut paths, mut server_ips) = (Paths::default(), Vec::new());
    for (&server, clients) in &clients {
        let resolved = resolve(&situation.addresses[server]).await;
        probes.find_server(server, clients, &resolved, &mut paths).await?;
        server_ips.extend(resolved);
    }
    server_ips.extend(paths.to_servers.values().filter_map(|address| address.parse::<IpAddr>().ok()));
    let new = plan.installs().map(|install| install.machine);
    let new = Vec::from_iter(new.filter(|index| probes.facts(*index).is_ok_and(|it| it.services.is_empty())));
    let node_ips =
        survey.on_each(&new, async |index, _| probes.find_node_ip(index, &server_ips).await).await?;
    paths.node_ips = new.into_iter().zip(node_ips).filter_map(|(index, ip)| Some((index, ip?))).collect();
    Ok(paths)
}

/// The addresses that this computer knows for a name.
async fn resolve(host: &str) -> Vec<IpAddr> {
    let found = timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((host, 0))).await.ok().and_then(Result::ok);
    BTreeSet::from_iter(found.into_iter().flatten().map(|it| it.ip())).into_iter().collect()
}

impl Probes<'_> {
    fn facts(&self, index: usize) -> Result<&Facts> {
        self.situation.facts[index].as_ref().context("it is unreachable")
    }

    async fn find_server(
        &self,
        server: usize,
        clients: &[usize],
        resolved: &[IpAddr],
        paths: &mut Paths,
    ) -> Result<()> {
        let (machine, expected) = (&self.situation.file.machines[server], &self.situation.addresses[server]);
        let candidates = choice::candidates(machine, self.facts(server)?, expected, resolved);
        let listener = self.listen(server).await.with_context(|| machine.name.clone())?;
        let is_conclusive = match listener {
            // An `address` may be a VIP or a load balancer, which leads to the server only once that runs.
            Listener::Word(_) => machine.address.is_none(),
            Listener::Api => true,
            Listener::Closed => false,
        };
        let find = async |client: usize, host: &Host| {
            let (first, others) = candidates.split_at(1);
            let mut answers = self.ask(host, &listener, first).await?;
            if choice::choose(&answers, is_conclusive).is_none() {
                // At one of its own addresses, the machine would find itself.
                let own = &self.facts(client)?.addresses;
                let others = Vec::from_iter(others.iter().filter(|it| !own.contains(it)).cloned());
                answers.extend(self.ask(host, &listener, &others).await?);
            }
            let chosen = choice::choose(&answers, is_conclusive).cloned();
            chosen.with_context(|| choice::advice(&machine.name, &self.port, &answers))
        };
        let found = self.survey.on_each(clients, find).await;
        self.survey.host(server)?.call(&["stop_answering"]).await?;
        for (&client, (address, answer)) in clients.iter().zip(found?) {
            if answer == Answer::Silent && matches!(listener, Listener::Word(_)) {
                let (client, server) = (&self.situation.file.machines[client].name, &machine.name);
                paths.warnings.push(format!(
                    "{client} does not reach {server} at {address} yet, and can join only if that changes with the \
                     installation"
                ));
            }
            if address != *expected {
                paths.to_servers.insert((client, server), address);
            }
        }
        Ok(())
    }

    /// Another address for a new node, if its neighbours reach that one, and not the one of its default route.
    async fn find_node_ip(&self, index: usize, server_ips: &[IpAddr]) -> Result<Option<Ipv4Addr>> {
        let (machine, facts) = (&self.situation.file.machines[index], self.facts(index)?);
        let Some(lan) = choice::other_lan(machine, facts, server_ips) else { return Ok(None) };
        let peers = self.situation.reachable().filter(|(peer, _, facts)| {
            *peer != index && facts.lans.iter().any(|it| it.trunc() == lan.trunc() && *it != lan)
        });
        let peers = Vec::from_iter(peers.map(|(peer, ..)| peer).take(MAX_PEERS));
        let addresses =
            Vec::from_iter(facts.default_source.into_iter().chain([lan.addr()]).map(|it| it.to_string()));
        let listener = self.listen(index).await?;
        let answers = match listener {
            Listener::Word(_) => {
                self.survey.on_each(&peers, async |_, host| self.ask(host, &listener, &addresses).await).await
            }
            Listener::Api | Listener::Closed => Ok(Vec::new()),
        };
        self.survey.host(index)?.call(&["stop_answering"]).await?;
        Ok(choice::is_only_one_reached(&answers?.concat(), lan.addr()).then_some(lan.addr()))
    }

    async fn listen(&self, index: usize) -> Result<Listener> {
        let (machine, facts) = (&self.situation.file.machines[index], self.facts(index)?);
        let service = facts.services.get(&machine.role);
        // Such a setting opens or moves the port only when the plan has applied it.
        let is_pending = ["open-port", "listen", "https-listen-port", "api-vip"].iter().any(|key| {
            let (wanted, present) = (machine.settings.get(*key), service.and_then(|it| it.flags.get(*key)));
            wanted.is_some() && wanted != present && (service.is_some() || *key == "open-port")
        });
        if is_pending && self.plan.installs().any(|install| install.machine == index) {
            return Ok(Listener::Closed);
        }
        if let Some(server) = facts.services.get(&Role::Server) {
            let is_at_port = crate::api::local_address(facts).port() == self.situation.port();
            return Ok(if server.is_active && is_at_port { Listener::Api } else { Listener::Closed });
        }
        let word = uuid::Uuid::new_v4().simple().to_string();
        let state = self.survey.host(index)?.call(&["answer_probes", &self.port, &word]).await?;
        Ok(if state.trim() == "answering" { Listener::Word(word) } else { Listener::Closed })
    }

    async fn ask(&self, host: &Host, listener: &Listener, addresses: &[String]) -> Result<Answers> {
        let (port, word) = match listener {
            Listener::Word(word) => (self.port.as_str(), word.as_str()),
            Listener::Api => (self.port.as_str(), ""),
            Listener::Closed => ("", ""),
        };
        let words =
            Vec::from_iter(["probe", port, word].into_iter().chain(addresses.iter().map(String::as_str)));
        Ok(choice::parse(addresses, &host.call(&words).await?))
    }
}
