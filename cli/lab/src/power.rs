//! `dev power-off`, `dev reboot` and `dev pause`: what a machine loses with its power, or for a while. It starts no process.

use std::path::Path;

use anyhow::{Context, Result};
use nix::sys::signal::Signal;

use crate::machine::Machine;
use crate::state::{Directory, State};
use crate::{Cable, Disk, Member, Running, Topology, down, network, process};

/// The stopped processes of a machine, whose kernel still answers. They continue when this value is dropped.
#[derive(Debug)]
pub struct Stopped(Vec<Running>);

impl Drop for Stopped {
    fn drop(&mut self) {
        for process in &self.0 {
            // It could be stopped, so this fails for no process that still exists.
            let _ = process.signal(Signal::SIGCONT);
        }
    }
}

/// All processes of a member and of its pods.
fn processes(topology: &Topology, member: &Member) -> Result<Vec<Running>> {
    let mut processes = Machine::of(topology.name(), member).processes()?;
    processes.extend(process::in_namespace(&Path::new("/run/netns").join(topology.namespace(member)))?);
    Ok(processes)
}

/// Stops all processes of a member and of its pods.
pub(crate) fn stop(topology: &Topology, member: &Member) -> Result<Stopped> {
    let stopped = Stopped(processes(topology, member)?);
    stopped.0.iter().try_for_each(|process| process.signal(Signal::SIGSTOP))?;
    Ok(stopped)
}

/// Stops a member as a hypervisor does: no process runs, and its kernel answers nobody.
pub(crate) async fn pause(directory: &Directory, state: &mut State, member: &Member) -> Result<()> {
    state.paused.insert(member.to_string());
    directory.save(state)?;
    let topology = state.topology();
    signal(&topology, member, Signal::SIGSTOP)?;
    for cable in cables(&topology, member) {
        network::cut(&topology, &cable).await?;
    }
    // A process may have forked just before it was stopped.
    signal(&topology, member, Signal::SIGSTOP)
}

/// Undoes [`pause`]. Does nothing to a member that is not paused.
pub(crate) async fn resume(directory: &Directory, state: &mut State, member: &Member) -> Result<()> {
    if !state.paused.remove(&member.to_string()) {
        return Ok(());
    }
    let topology = state.topology();
    for cable in cables(&topology, member) {
        network::heal(&topology, &cable).await?;
    }
    signal(&topology, member, Signal::SIGCONT)?;
    directory.save(state)
}

fn signal(topology: &Topology, member: &Member, signal: Signal) -> Result<()> {
    Ok(processes(topology, member)?.iter().try_for_each(|process| process.signal(signal))?)
}

/// Cuts a member's power. Afterwards it has no process, and a new network namespace without a carrier.
pub(crate) async fn off(directory: &Directory, state: &mut State, member: &Member) -> Result<()> {
    let topology = state.topology();
    let machine = Machine::of(&state.name, member);
    let disks = [machine.lossy_disk(), Disk::of(directory, member)];
    let disks: Vec<Disk> = disks.into_iter().filter(|disk| state.lossy_disks && disk.exists()).collect();

    // No process sees what follows. Cables and disks go before the processes do: the end of a process sends a FIN for
    // each of its connections, and the end of a container's overlay mount syncs the file system below it.
    let stopped = stop(&topology, member)?;
    for cable in cables(&topology, member) {
        network::set_carrier(&topology, &cable, false).await?;
    }
    disks.iter().try_for_each(Disk::shut_down)?;
    machine.power_off()?;
    down::kill_inside(&topology.namespace(member))?;
    drop(stopped);

    disks.iter().try_for_each(Disk::recover)?;
    network::rebuild(&topology, member).await.with_context(|| format!("rebuild the network of {member}"))?;
    state.paused.remove(&member.to_string());
    state.off.insert(member.to_string());
    directory.save(state)
}

/// Connects a member that is off to its networks again, and resumes one that is paused.
pub(crate) async fn on(directory: &Directory, state: &mut State, member: &Member) -> Result<()> {
    resume(directory, state, member).await?;
    if !state.off.remove(&member.to_string()) {
        return Ok(());
    }
    let topology = state.topology();
    for cable in cables(&topology, member) {
        network::heal(&topology, &cable).await?;
    }
    directory.save(state)
}

fn cables(topology: &Topology, member: &Member) -> Vec<Cable> {
    topology.cables().into_iter().filter(|cable| cable.member == *member).collect()
}
