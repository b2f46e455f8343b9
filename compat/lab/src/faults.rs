//! `dev kill`, `dev start` and `dev reboot`: failures of machines. Those of the network are in `cut`.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use crate::machine::Machine;
use crate::progress::Progress;
use crate::state::{Directory, State};
use crate::up::Wanted;
use crate::{ClusterName, Member, Role, down, network, start};

/// Kills a member's process (SIGKILL).
pub(crate) fn kill(name: &ClusterName, member: &Member) -> Result<()> {
    let (_, state) = load(name)?;
    let role = role(member)?;
    let process = state.process(role, &member.to_string());
    down::kill(process.with_context(|| format!("nothing was started in {member}"))?.running)
}

/// Starts a member's process again, without waiting until it is ready: it may need other members that are still dead.
pub(crate) fn start(name: &ClusterName, member: &Member, program: &Path) -> Result<()> {
    let (directory, _) = load(name)?;
    let _lock = directory.lock()?;
    let (_, mut state) = load(name)?;
    let wanted = as_started(&state, program);
    if !wanted.topology.members().contains(member) {
        bail!("cluster {name} has no {member}");
    }
    match role(member)? {
        Role::Agent => start::start_agent(&wanted, &directory, &mut state, member),
        Role::Witness => start::start_witness(&wanted, &directory, &mut state),
        Role::Apiserver | Role::Lb => start::start_server(&wanted, &directory, &mut state, member),
    }
}

/// Resets a node as a power cut does, and starts its processes again without waiting until they are ready. Only its
/// files stay.
pub(crate) async fn reboot(name: &ClusterName, node: &Member, program: &Path) -> Result<()> {
    let (directory, _) = load(name)?;
    let _lock = directory.lock()?;
    let (_, mut state) = load(name)?;
    let wanted = as_started(&state, program);
    ensure!(wanted.topology.agents().contains(node), "{node} is no node of cluster {name}");
    Machine::of(name, node).power_off()?;
    down::kill_inside(&wanted.topology.namespace(node))?;
    network::rebuild(&wanted.topology, node)
        .await
        .with_context(|| format!("rebuild the network of {node}"))?;
    if role(node)? == Role::Apiserver {
        start::start_server(&wanted, &directory, &mut state, node)?;
    }
    if state.suite { start::start_agent(&wanted, &directory, &mut state, node) } else { Ok(()) }
}

/// The options with which a cluster was started.
fn as_started(state: &State, program: &Path) -> Wanted {
    Wanted {
        suite: state.suite,
        runtime: state.runtime,
        topology: state.topology(),
        program: program.to_owned(),
        kubeconfig_copy: None,
        private_registry: None,
        // Existing disks stay in use.
        disks: None,
        progress: Progress::new(),
    }
}

/// The role of the process in a member.
fn role(member: &Member) -> Result<Role> {
    match member {
        Member::Server | Member::Peer(_) => Ok(Role::Apiserver),
        Member::Witness => Ok(Role::Witness),
        Member::Node(_) => Ok(Role::Agent),
        Member::Lan | Member::Outside | Member::Home(_) | Member::Pod(_) => {
            bail!("{member} has no process of the cluster")
        }
    }
}

pub(crate) fn load(name: &ClusterName) -> Result<(Directory, State)> {
    let directory = Directory::of(name);
    let state = directory.load()?;
    let state =
        state.with_context(|| format!("there is no dev cluster {name}: litek8s dev up --name {name}"))?;
    Ok((directory, state))
}
