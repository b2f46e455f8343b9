//! `dev kill`, `dev start`, `dev power-off`, `dev reboot` and `dev pause`: failures of machines. Those of the network
//! are in `cut` and `shape`.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use litek8s_dev::Progress;

use crate::state::{Directory, State};
use crate::up::Wanted;
use crate::{ClusterName, Member, Role, down, power, start};

/// Kills a member's process (SIGKILL).
pub(crate) fn kill(name: &ClusterName, member: &Member) -> Result<()> {
    let (_, state) = load(name)?;
    let role = role(member)?;
    let process = state.process(role, &member.to_string());
    down::kill(process.with_context(|| format!("nothing was started in {member}"))?.running)
}

/// Switches a member on and starts its dead processes, without waiting until they are ready: they may need other
/// members that are still dead.
pub(crate) async fn start(name: &ClusterName, member: &Member, program: &Path) -> Result<()> {
    let (directory, _) = load(name)?;
    let _lock = directory.lock()?;
    let (_, mut state) = load(name)?;
    let wanted = as_started(&state, program);
    if !wanted.topology.members().contains(member) {
        bail!("cluster {name} has no {member}");
    }
    let was_off = state.off.contains(&member.to_string());
    power::on(&directory, &mut state, member).await?;
    match role(member)? {
        Role::Agent if !was_off => return start::start_agent(&wanted, &directory, &mut state, member),
        Role::Agent => {}
        Role::Witness => start::start_witness(&wanted, &directory, &mut state)?,
        Role::Apiserver | Role::Lb => start::start_server(&wanted, &directory, &mut state, member)?,
    }
    if state.suite && wanted.topology.agents().contains(member) {
        start::start_agent(&wanted, &directory, &mut state, member)?;
    }
    Ok(())
}

/// Cuts the power of a node, a server or the witness. Only its files stay.
pub(crate) async fn power_off(name: &ClusterName, member: &Member) -> Result<()> {
    let (directory, _) = load(name)?;
    let _lock = directory.lock()?;
    let (_, mut state) = load(name)?;
    expect_machine(&state, member)?;
    power::off(&directory, &mut state, member).await
}

/// Pauses or resumes a node, a server or the witness.
pub(crate) async fn set_paused(name: &ClusterName, member: &Member, paused: bool) -> Result<()> {
    let (directory, _) = load(name)?;
    let _lock = directory.lock()?;
    let (_, mut state) = load(name)?;
    expect_machine(&state, member)?;
    ensure!(
        !state.off.contains(&member.to_string()),
        "{member} is off: start it with `litek8s dev start --name {name} {member}`"
    );
    if paused {
        power::pause(&directory, &mut state, member).await
    } else {
        power::resume(&directory, &mut state, member).await
    }
}

fn expect_machine(state: &State, member: &Member) -> Result<()> {
    let exists = role(member).is_ok() && state.topology().members().contains(member);
    ensure!(exists, "{member} is not a node or server of cluster {}", state.name);
    Ok(())
}

/// Cuts a member's power, and switches it on again.
pub(crate) async fn reboot(name: &ClusterName, member: &Member, program: &Path) -> Result<()> {
    if !load(name)?.1.off.contains(&member.to_string()) {
        power_off(name, member).await?;
    }
    start(name, member, program).await
}

/// The options with which a cluster was started.
pub(crate) fn as_started(state: &State, program: &Path) -> Wanted {
    Wanted {
        suite: state.suite,
        runtime: state.runtime,
        topology: state.topology(),
        program: program.to_owned(),
        kubeconfig_copy: None,
        private_registry: None,
        // Existing disks stay in use.
        disks: None,
        api_vip: state.api_vip.clone(),
        lossy_disks: state.lossy_disks,
        egress: state.egress,
        reach: state.reach,
        agent_programs: state.agent_programs.clone(),
        progress: Progress::start(),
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
    let state = state.with_context(|| {
        format!("there is no dev cluster {name}: create it with `litek8s dev up --name {name}`")
    })?;
    Ok((directory, state))
}
