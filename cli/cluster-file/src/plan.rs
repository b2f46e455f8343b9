//! Decides what `apply` does, from the file and from what the machines and the cluster have said. It has no effects.

mod nodes;
#[cfg(test)]
mod tests;
mod text;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use anyhow::{Context, Result, bail, ensure};

use crate::api;
use crate::facts::{DEFAULT_PORT, Facts, api_port};
use crate::file::{ClusterFile, Machine, Role};
use crate::record::{Progress, Record};
use crate::release::{Release, is_before};
use crate::state::{Member, State};
pub(crate) use nodes::{NodeChange, RegistriesChange};

/// The oldest release whose servers and agents can run in one cluster with those of later releases.
const OLDEST_PEER: &str = "0.4.0";
/// The earliest version that no longer works with releases before [`OLDEST_PEER`].
const AFTER_OLDEST_PEER: &str = "0.5.0-0";

/// Everything that a plan depends on. Its slices have an element for each machine of the file.
#[derive(Clone, Copy)]
pub(crate) struct Situation<'a> {
    pub(crate) file: &'a ClusterFile,
    pub(crate) release: &'a Release,
    /// `None` for a machine that is unreachable or left out.
    pub(crate) facts: &'a [Option<Facts>],
    pub(crate) addresses: &'a [String],
    pub(crate) paths: &'a Paths,
    /// The checksum of the nodes' `registries.yaml`, if the file has `registries`.
    pub(crate) registries: Option<&'a str>,
    /// `None` if no server answers.
    pub(crate) state: Option<&'a State>,
    pub(crate) has_recovery_file: bool,
    pub(crate) allows_downgrade: bool,
}

/// Where the machines' probes have found other addresses than the expected ones.
#[derive(Debug, Default)]
pub(crate) struct Paths {
    /// For a machine and a server, the address at which the machine reaches the server.
    pub(crate) to_servers: BTreeMap<(usize, usize), String>,
    /// For new nodes, the address at which the others reach them.
    pub(crate) node_ips: BTreeMap<usize, Ipv4Addr>,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The registries are changed first, so that a new node can pull its first image.
    pub(crate) registries: Vec<(usize, RegistriesChange)>,
    /// What brings the API up, if it is down. These run together, because a server is not ready without a quorum.
    pub(crate) start: Vec<Install>,
    pub(crate) takes_snapshot: bool,
    /// One at a time, in this order.
    pub(crate) in_turn: Vec<Install>,
    /// New agents, which join together.
    pub(crate) together: Vec<Install>,
    pub(crate) nodes: Vec<NodeChange>,
    /// Whether volumes are restored from their backups, and the restore of the cluster is confirmed.
    pub(crate) restores_claims: bool,
    pub(crate) confirms: bool,
    /// The indexes of the file's objects that differ from the cluster's, each with its step. They come last.
    pub(crate) objects: Vec<(usize, String)>,
    pub(crate) warnings: Vec<String>,
}

/// One run of the installer on a machine.
#[derive(Debug)]
pub(crate) struct Install {
    pub(crate) machine: usize,
    pub(crate) kind: Kind,
    /// What it does, for the owner.
    pub(crate) reasons: Vec<String>,
    /// The version that it replaces with another one.
    pub(crate) replaced_version: Option<String>,
    /// Whether the machine must first be removed from the servers and witnesses.
    pub(crate) leaves_quorum: bool,
    /// Whether it has the data of a former member, which must be set aside.
    pub(crate) has_stale_data: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The first server of a new cluster.
    Create,
    /// The same, from a backup.
    Restore,
    /// A member that keeps its role.
    Update,
    Join,
    ChangeRole,
}

impl Kind {
    pub(crate) fn needs_token(self) -> bool {
        matches!(self, Self::Join | Self::ChangeRole)
    }
}

impl Plan {
    /// `None` if no server answers, and nothing in the file would change that.
    pub(crate) fn new(situation: &Situation<'_>) -> Result<Option<Self>> {
        let mut plan = Self::default();
        for (_, machine, facts) in situation.reachable() {
            nodes::check_no_node(machine, facts).with_context(|| machine.name.clone())?;
            ensure!(
                situation.allows_downgrade
                    || facts.services.is_empty()
                    || situation.release.compare(&facts.version) != Ordering::Greater,
                "{} runs {}, which is newer than {}. {}, or pass --allow-downgrade",
                machine.name,
                facts.version,
                situation.release.version,
                if situation.release.is_this_program() {
                    "Run a newer litek8s command"
                } else {
                    "Correct `release`"
                }
            );
        }
        situation.check_no_release_is_skipped()?;
        let has_cluster = situation.reachable().any(|(_, _, facts)| facts.data.contains(&Role::Server));
        if situation.state.is_none() && has_cluster {
            plan.start = situation.stopped_voters();
            return Ok(Some(plan).filter(|plan| !plan.start.is_empty()));
        }
        if situation.state.is_none() {
            plan.start.push(situation.first_server()?);
        }
        let others =
            situation.reachable().filter(|(index, ..)| plan.start.iter().all(|it| it.machine != *index));
        let mut installs: Vec<Install> =
            others.filter_map(|(index, _, facts)| situation.install(index, facts)).collect();
        installs.sort_by_key(|install| situation.rank(install));
        let is_new_agent =
            |it: &Install| it.kind == Kind::Join && !situation.role(it).votes() && !it.leaves_quorum;
        (plan.together, plan.in_turn) = installs.into_iter().partition(is_new_agent);
        plan.takes_snapshot = situation.upgrades_all_servers(&plan.in_turn);
        plan.nodes = nodes::changes(situation);
        plan.registries = nodes::registries(situation);
        let is_restored = plan.start.iter().any(|it| it.kind == Kind::Restore);
        plan.confirms = is_restored
            || (situation.has_recovery_file && situation.state.is_some_and(|it| it.is_unconfirmed));
        plan.restores_claims =
            plan.confirms || (situation.has_recovery_file && plan.installs().any(|it| it.kind == Kind::Join));
        situation.check_a_server_stays(&plan)?;
        plan.warnings = text::warnings(situation, &plan);
        Ok(Some(plan))
    }

    pub(crate) fn installs(&self) -> impl Iterator<Item = &Install> {
        self.start.iter().chain(&self.in_turn).chain(&self.together)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.installs().next().is_none()
            && self.registries.is_empty()
            && self.nodes.is_empty()
            && self.objects.is_empty()
            && !self.restores_claims
    }

    /// Whether it only starts servers. The rest can be planned when they answer.
    pub(crate) fn only_starts(&self) -> bool {
        self.start.iter().any(|install| install.kind == Kind::Update)
    }
}

impl<'a> Situation<'a> {
    pub(crate) fn reachable(&self) -> impl Iterator<Item = (usize, &'a Machine, &'a Facts)> + use<'a> {
        let machines = self.file.machines.iter().zip(self.facts).enumerate();
        machines.filter_map(|(index, (machine, facts))| Some((index, machine, facts.as_ref()?)))
    }

    pub(crate) fn role(&self, install: &Install) -> Role {
        self.file.machines[install.machine].role
    }

    fn member(&self, index: usize) -> Option<&'a Member> {
        self.state?.members.get(&self.file.machines[index].name)
    }

    /// The API's port, which is the same on all servers.
    pub(crate) fn port(&self) -> u16 {
        let wanted =
            self.file.servers().find_map(|index| api_port(|key| self.file.machines[index].setting(key)));
        let by_hand = self.reachable().find_map(|(_, _, facts)| {
            let is_ours =
                |key: &str| facts.record.as_ref().is_some_and(|(it, _)| it.settings.contains_key(key));
            api_port(|key| facts.server_setting(key).filter(|_| !is_ours(key)))
        });
        wanted.or(by_hand).unwrap_or(DEFAULT_PORT)
    }

    pub(crate) fn url(&self, server: usize) -> String {
        api::url(&self.addresses[server], self.port())
    }

    /// The URL at which one machine reaches a server.
    pub(crate) fn url_from(&self, machine: usize, server: usize) -> String {
        api::url(
            self.paths.to_servers.get(&(machine, server)).unwrap_or(&self.addresses[server]),
            self.port(),
        )
    }

    /// The server whose URL an installation passes to the machine, if any. `entry` is the server that lets machines join.
    pub(crate) fn server_of(&self, install: &Install, entry: usize) -> Option<usize> {
        if install.kind.needs_token() {
            return Some(entry);
        }
        let first = self.file.servers().next()?;
        let (record, _) = self.facts[install.machine].as_ref()?.record.as_ref()?;
        let is_agent = self.role(install) == Role::Agent && record.role == Role::Agent;
        (is_agent && record.address != Some(self.url(first))).then_some(first)
    }

    /// The record that a machine has once it matches the file.
    pub(crate) fn record(&self, index: usize, facts: &Facts) -> Record {
        let machine = &self.file.machines[index];
        let earlier = facts.record.iter().filter(|(record, _)| record.role == machine.role);
        let found = self.paths.to_servers.iter().filter(|((_, server), _)| *server == index);
        let others = earlier.flat_map(|(record, _)| &record.other_addresses).chain(found.map(|(_, it)| it));
        Record {
            role: machine.role,
            archive: self.release.sum(facts.architecture).unwrap_or_default().to_owned(),
            settings: machine.settings.clone(),
            skip_checks: machine.skip_checks.clone(),
            address: match machine.role {
                Role::Server => Some(self.addresses[index].clone()),
                Role::Agent => self.file.servers().next().map(|first| self.url(first)),
                Role::Witness => None,
            },
            other_addresses: others.cloned().collect(),
            changes_role: false,
        }
    }

    /// The public address of a new server, if its provider translates it, as AWS does.
    pub(crate) fn external_address(&self, install: &Install, facts: &Facts) -> Option<Ipv4Addr> {
        let (machine, text) = (&self.file.machines[install.machine], &self.addresses[install.machine]);
        let address: Ipv4Addr = text.parse().ok()?;
        let is_public = litek8s_doctor::inspect::is_public(address.into());
        let is_new = machine.role == Role::Server && !facts.services.contains_key(&Role::Server);
        let is_chosen =
            ["node-external-ip", "advertise-address"].iter().any(|key| machine.setting(key).is_some());
        let is_elsewhere = !facts.addresses.is_empty() && !facts.addresses.contains(text);
        (is_public && is_new && is_elsewhere && !is_chosen).then_some(address)
    }

    /// Whether a server that began its cluster must be told to let others join.
    pub(crate) fn needs_cluster_init(&self, index: usize, facts: &Facts) -> bool {
        self.file.machines[index].role == Role::Server
            && self.file.voters() > 1
            && self.state.is_none_or(|state| state.members.len() < 2)
            && facts.server_setting("cluster-init") != Some("true")
            && facts.server_setting("server").is_none()
    }

    fn first_server(&self) -> Result<Install> {
        // A minority cannot run the cluster, so a rebuild does not wait for it. It joins again when it returns.
        let machines = self.file.machines.iter().zip(self.facts);
        let absent_voters =
            machines.filter(|(machine, facts)| machine.role.votes() && facts.is_none()).count();
        let may_be_absent = self.has_recovery_file && 2 * absent_voters < self.file.voters();
        let first = self.file.servers().find(|&index| self.facts[index].is_some());
        let absent = self.file.servers().find(|&index| self.facts[index].is_none());
        if let Some(index) = absent.filter(|_| !may_be_absent || first.is_none()) {
            bail!(
                "the server {} is unreachable, and no other one has the cluster. Try again when it is up, or take \
                 it out of the file if it is gone for good",
                self.file.machines[index].name
            );
        }
        let members = self.reachable().filter(|(_, _, facts)| !facts.data.is_empty());
        let members: Vec<&str> = members.map(|(_, machine, _)| machine.name.as_str()).collect();
        ensure!(
            members.is_empty() || self.has_recovery_file,
            "no server has a cluster's data, but these machines belong to a cluster: {}. If the server has lost its \
             disk, add --recovery-file to restore it. If they belong to another cluster, correct their `ssh`, or \
             take them out of the file",
            members.join(", ")
        );
        let index = first.context("the file has no server")?;
        let (kind, reason) = match self.has_recovery_file {
            true => {
                (Kind::Restore, "restore the cluster from its newest backup, with this machine as its server")
            }
            false => (Kind::Create, "create a new cluster, with this machine as its server"),
        };
        Ok(Install::new(index, kind, vec![reason.to_owned()]))
    }

    fn stopped_voters(&self) -> Vec<Install> {
        let stopped = self.reachable().filter(|(_, machine, facts)| {
            let is_active = facts.services.get(&machine.role).is_some_and(|service| service.is_active);
            machine.role.votes() && facts.data.contains(&machine.role) && !is_active
        });
        stopped.filter_map(|(index, _, facts)| self.update(index, facts)).collect()
    }

    fn install(&self, index: usize, facts: &Facts) -> Option<Install> {
        let Machine { name, role, .. } = &self.file.machines[index];
        let (role, member) = (*role, self.member(index));
        let has = |role: Role| facts.services.contains_key(&role);
        let has_data = facts.data.contains(&role);
        let has_other_vote =
            [Role::Server, Role::Witness].into_iter().any(|other| other != role && has(other));
        let was_changing = facts.record.as_ref().is_some_and(|(it, _)| it.changes_role && it.role == role);
        let is_known = match role {
            Role::Server | Role::Witness => member.is_some(),
            // After a restore, the nodes that survived reconnect by themselves.
            Role::Agent => has(role) && self.state.is_none_or(|state| state.nodes.contains_key(name)),
        };
        let mut install = match facts.role() {
            Some(former) if !has(role) || has_other_vote || was_changing => {
                let reason = match former == role {
                    true => format!("finish making it {}", role.with_article()),
                    false => format!("change it from {} to {}", former.with_article(), role.with_article()),
                };
                Install::new(index, Kind::ChangeRole, vec![reason])
            }
            _ if has_data && is_known => return self.update(index, facts),
            _ => {
                let is_reinstalled =
                    member.is_some() || self.state.is_some_and(|it| it.nodes.contains_key(name));
                let place = if is_reinstalled && facts.data.is_empty() {
                    " in place of its lost installation"
                } else {
                    ""
                };
                let mut reasons = vec![format!("join the cluster as {}{place}", role.with_article())];
                let has_stale_data = role.votes() && has_data;
                reasons.extend(has_stale_data.then(|| format!("set aside the data of its former {role}")));
                Install { has_stale_data, ..Install::new(index, Kind::Join, reasons) }
            }
        };
        install.leaves_quorum = member.is_some_and(|member| match role {
            Role::Agent => true,
            Role::Witness => !member.witness && has(Role::Server),
            Role::Server => member.witness,
        });
        Some(install)
    }

    /// `None` if the machine matches the file.
    fn update(&self, index: usize, facts: &Facts) -> Option<Install> {
        let mut reasons = text::differences(self, index, facts);
        let is_another = !facts.version.is_empty() && facts.version != self.release.version;
        if is_another {
            let verb = if self.release.compare(&facts.version).is_gt() { "downgrade" } else { "upgrade" };
            reasons.insert(0, format!("{verb} from {} to {}", facts.version, self.release.version));
        }
        let replaced_version = is_another.then(|| facts.version.clone());
        (!reasons.is_empty())
            .then(|| Install { replaced_version, ..Install::new(index, Kind::Update, reasons) })
    }

    /// Servers and witnesses come first, and new ones join before old ones leave. Within a group, a machine that is
    /// broken comes first, so that a repeated run stops at the same place, and the leader last, to cause one election.
    /// Only a downgrade begins with the agents, because an agent must not be newer than the servers.
    fn rank(&self, install: &Install) -> (u8, bool, bool, Role) {
        let (role, member) = (self.role(install), self.member(install.machine));
        let is_downgrade =
            install.replaced_version.as_ref().is_some_and(|it| self.release.compare(it).is_gt());
        let group = match (install.kind, role.votes()) {
            (Kind::Update, false) if is_downgrade => 0,
            (Kind::Update, true) => 1,
            (_, true) => 2,
            (Kind::Update, false) => 3,
            (_, false) => 4,
        };
        let facts = self.facts[install.machine].as_ref();
        let is_unfinished =
            facts.and_then(|it| it.record.as_ref()).is_some_and(|it| it.1 == Progress::Unfinished);
        let is_sound =
            install.kind != Kind::Update || (!is_unfinished && member.is_none_or(Member::is_healthy));
        (group, is_sound, member.is_some_and(|member| member.role == "leader"), role)
    }

    /// Once a server has the new version, a snapshot would no longer be one from before the upgrade.
    fn upgrades_all_servers(&self, installs: &[Install]) -> bool {
        let mut servers = self
            .reachable()
            .filter(|(index, _, facts)| facts.data.contains(&Role::Server) && self.member(*index).is_some());
        installs.iter().any(|it| self.role(it) == Role::Server && it.replaced_version.is_some())
            && servers.all(|(_, _, facts)| self.release.compare(&facts.version).is_lt())
    }

    /// Machines change their version one at a time, so the old and the new one must work together. A single machine may
    /// skip releases, because every release opens what earlier ones have stored.
    fn check_no_release_is_skipped(&self) -> Result<()> {
        let nodes = self.state.into_iter().flat_map(|state| &state.nodes);
        let members = self.state.into_iter().flat_map(|state| state.members.keys());
        let in_file = self.file.machines.iter().map(|machine| &machine.name);
        let names: BTreeSet<&String> =
            in_file.chain(members).chain(nodes.clone().map(|(name, _)| name)).collect();
        if names.len() < 2 {
            return Ok(());
        }
        // Only its Node tells the version of a machine that is unreachable, or not in the file.
        let mut versions: BTreeMap<&String, &str> =
            nodes.filter_map(|(name, node)| Some((name, node.release()?))).collect();
        for (_, machine, facts) in self.reachable() {
            if facts.services.is_empty() || facts.version.is_empty() {
                versions.remove(&machine.name);
            } else {
                versions.insert(&machine.name, &facts.version);
            }
        }
        let wanted = &self.release.version;
        let skips = |old: &str, new: &str| is_before(old, OLDEST_PEER) && !is_before(new, AFTER_OLDEST_PEER);
        let apart = versions.iter().filter(|(_, version)| skips(version, wanted) || skips(wanted, version));
        let apart: Vec<String> = apart.map(|(name, version)| format!("{name} runs {version}")).collect();
        ensure!(
            apart.is_empty(),
            "a cluster with several machines cannot skip release {OLDEST_PEER} on the way to {wanted}: {}. First set \
             `release` to {OLDEST_PEER} and apply the file, and then do the same with {wanted}. If one of these \
             machines is gone for good, remove it with `litek8s cluster remove`",
            apart.join(", ")
        );
        Ok(())
    }

    fn check_a_server_stays(&self, plan: &Plan) -> Result<()> {
        let stays = |index: usize| self.member(index).is_some_and(|member| !member.witness);
        ensure!(
            self.state.is_none() || self.file.servers().any(stays) || plan.installs().next().is_none(),
            "none of the cluster's present servers is a server in the file. To move the server, first apply a file \
             in which both the old and the new machine are servers"
        );
        Ok(())
    }
}

impl Install {
    fn new(machine: usize, kind: Kind, reasons: Vec<String>) -> Self {
        Self { machine, kind, reasons, replaced_version: None, leaves_quorum: false, has_stale_data: false }
    }
}
