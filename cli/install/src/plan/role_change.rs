//! `--change-role`: replaces the machine's services by one of another role. The node's directory and the pods' unit are
//! not touched, and the data of a former server or witness is only moved aside.
//!
//! The new unit is written before the former one is stopped, and the former one is removed last. So an interrupted change
//! leaves both units, and the same command completes it.

pub(crate) mod inherit;

use anyhow::{Context, bail, ensure};
use litek8s_daemon::println;

use crate::flags::{self, Flags};
use crate::installed::Installed;
use crate::machine::Machine;
use crate::options::Options;
use crate::plan::{EMPTY_CONFIG, Plan, Request};
use crate::program::Program;
use crate::service::{KUBECONFIG_LINK, Role, SHARED_KUBECONFIG, Service};
use crate::{binary, unit};

/// How an installation relates to the machine's services of other roles.
pub(crate) struct RoleChange {
    is_requested: bool,
    /// Those services; a node's comes first.
    others: Vec<(Installed, Service)>,
    /// The ones that the new service replaces.
    pub(crate) retired: Vec<Service>,
    /// Whether the machine takes a role for which it has no unit yet.
    pub(crate) is_fresh: bool,
    pub(crate) notes: Vec<String>,
}

/// What to do about a machine that has the role `from`.
pub(crate) fn advice(from: Role, to: Role) -> String {
    let removal = match from {
        Role::Agent => "",
        Role::Server | Role::Witness => "remove it from the cluster with `litek8s server remove NAME`, and ",
    };
    format!(
        "To change its role from {} to {}, {removal}run this command again with --change-role",
        from.name(),
        to.name()
    )
}

impl RoleChange {
    pub(crate) fn new(
        machine: &Machine,
        program: &Program,
        request: &Request<'_>,
        is_installed: bool,
    ) -> anyhow::Result<Self> {
        let (role, is_requested) = (request.role, request.options.change_role);
        let (mut others, mut retired, mut notes) = (Vec::new(), Vec::new(), Vec::new());
        for other in [Role::Agent, Role::Server, Role::Witness] {
            if other == role || !(is_requested || unit::is_managed(machine, other)) {
                continue;
            }
            let Some(installed) = Installed::find(machine, program, other)? else { continue };
            let service = installed.service(program, other)?;
            match (other, role) {
                // A witness is not a node, so the agent stays beside it.
                (Role::Agent, Role::Witness) => {}
                _ if is_requested => retired.push(service.clone()),
                (Role::Server, Role::Witness) | (Role::Witness, Role::Server) => bail!(
                    "this machine is already a {}, and can have only one vote. {}",
                    other.name(),
                    advice(other, role)
                ),
                (Role::Agent, Role::Server) if !is_installed => notes.push(format!(
                    "the server will run beside this machine's agent, as a separate service. {}",
                    advice(other, role)
                )),
                _ => {}
            }
            others.push((installed, service));
        }
        let is_fresh = is_requested && !is_installed && !others.is_empty();
        Ok(Self { is_requested, others, retired, is_fresh, notes })
    }

    /// The services whose settings the new one inherits.
    fn sources(&self) -> impl Iterator<Item = &(Installed, Service)> {
        self.others.iter().filter(|_| self.is_requested)
    }

    /// The unit of the former role.
    pub(crate) fn former(&self) -> Option<&Installed> {
        self.sources().next().map(|(installed, _)| installed)
    }

    /// The service that has been running the node which is to continue.
    pub(crate) fn node(&self) -> Option<&Service> {
        self.sources().map(|(_, service)| service).find(|service| service.state_dir.is_some())
    }

    pub(crate) fn has_node(&self) -> bool {
        self.node().is_some()
    }

    /// The role of another service that runs the machine's node, and goes on doing so.
    pub(crate) fn other_node(&self) -> Option<Role> {
        let node = self.others.iter().map(|(_, service)| service).find(|service| service.state_dir.is_some());
        node.filter(|_| !self.is_requested).map(|service| service.role)
    }

    /// Refuses a new service that would leave the cluster or the node behind.
    pub(crate) fn check(&self, machine: &Machine, service: &Service) -> anyhow::Result<()> {
        ensure!(
            service.join.is_some() || !self.is_fresh,
            "--change-role needs --server with the URL of another server of the cluster"
        );
        ensure!(
            service.role != Role::Witness || service.join.is_some() || service.is_member(machine),
            "a new witness needs --server with the URL of a server, and that server's server-token"
        );
        let Some(node) = self.node().filter(|_| service.role != Role::Witness) else { return Ok(()) };
        ensure!(
            service.name == node.name,
            "this node is named {}, and a change of role cannot rename it to {}: its pods and volumes \
             belong to that name",
            node.name,
            service.name
        );
        ensure!(
            service.state_dir == node.state_dir,
            "the node's directory is {}, and a change of role cannot change it",
            node.state_dir.clone().unwrap_or_default().display()
        );
        Ok(())
    }

    /// Moves aside what an earlier server or witness has left in the directory of the new one, which would resume it.
    pub(crate) fn clear_leftovers(&self, machine: &Machine, service: &Service) -> anyhow::Result<()> {
        if self.is_fresh { set_data_aside(machine, service) } else { Ok(()) }
    }

    /// Stops and removes the former services.
    pub(crate) fn retire(&self, machine: &Machine) -> anyhow::Result<()> {
        for service in &self.retired {
            let (role, name) = (service.role, service.role.unit());
            if !machine.exists(unit::path(&name)) {
                continue;
            }
            println!("stopping {name}; pods keep running");
            machine.run("systemctl", &["disable", "--quiet", "--now", &name])?;
            set_data_aside(machine, service)?;
            machine.remove(role.file("-token"))?;
            if role == Role::Server {
                if machine.path(KUBECONFIG_LINK).is_symlink() {
                    machine.remove(KUBECONFIG_LINK)?;
                }
                machine.remove(SHARED_KUBECONFIG)?;
            }
            // It fails for a unit that is not loaded, which has nothing to reset.
            let _ = machine.run("systemctl", &["reset-failed", &name]);
            machine.remove(unit::path(&name))?;
            // After the unit, whose flags cannot be read without its configuration file.
            if machine.read(role.file(".yaml")).as_deref() == Some(EMPTY_CONFIG) {
                machine.remove(role.file(".yaml"))?;
            }
            for ending in [".yaml", ".yaml.d", ".env"] {
                rename_to_former(machine, &role.file(ending))?;
            }
        }
        Ok(())
    }

    /// For the error of a new service that does not start.
    pub(crate) fn way_back(&self) -> String {
        match self.retired.first() {
            Some(former) => format!(
                ". To return to the former role, run `litek8s install {} --change-role --server URL \
                 --token-file FILE`",
                former.role.name()
            ),
            None => String::new(),
        }
    }
}

/// The agent that takes over the node of a server which becomes a witness.
pub(crate) fn remaining_node(
    machine: &Machine,
    program: &Program,
    plan: &Plan,
    options: &Options,
) -> anyhow::Result<Option<Plan>> {
    let is_witness = plan.service.role == Role::Witness;
    let has_server = plan.change.retired.iter().any(|service| service.role == Role::Server);
    let (true, Some(url)) = (is_witness && has_server && plan.change.has_node(), &plan.service.join) else {
        return Ok(None);
    };
    let mut given = Flags::default();
    given.set(flags::primary(program.daemon(Role::Agent)?, "join"), &url.to_string());
    // The agent gets the token that it has been using inside the server, rather than the witness's.
    let files = plan.change.retired.iter().filter_map(|service| service.token_files.as_ref());
    if let Some(token) = files.filter_map(|[for_agents, _]| machine.read(for_agents)).next() {
        given.set("token", token.trim());
    }
    let mut options = options.clone();
    options.unset.clear();
    let request = Request { role: Role::Agent, options: &options, flags: given, token_in_environment: false };
    let mut agent =
        Plan::new(machine, program, &request).context("failed to plan the agent for this node")?;
    agent.change.retired.retain(|service| service.role != Role::Witness);
    Ok(Some(agent))
}

fn set_data_aside(machine: &Machine, service: &Service) -> anyhow::Result<()> {
    let Some(directory) = service.data_dir.as_ref().filter(|directory| machine.exists(directory)) else {
        return Ok(());
    };
    let (had_keys, flag) =
        (machine.exists(directory.join("pki")), format!("--data-dir={}", directory.display()));
    machine.run(binary::RUNNING, &["server", "reset", "--yes", &flag])?;
    if had_keys {
        println!(
            "moved the former server's data into {}. It contains the cluster's keys, so delete it once you \
             no longer need it",
            directory.join("replaced").display()
        );
    }
    Ok(())
}

/// Keeps a file of the former role, under a name that a later return to that role does not read.
fn rename_to_former(machine: &Machine, path: &str) -> anyhow::Result<()> {
    if !machine.exists(path) {
        return Ok(());
    }
    let mut target = format!("{path}.former");
    for number in 2.. {
        if !machine.exists(&target) {
            break;
        }
        target = format!("{path}.former.{number}");
    }
    std::fs::rename(machine.path(path), machine.path(&target))
        .with_context(|| format!("failed to rename {path}"))?;
    println!("kept {path} as {target}");
    Ok(())
}

#[cfg(test)]
mod tests;
