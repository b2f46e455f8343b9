//! `dev power-off` and `dev reboot`: what a machine loses with its power. It starts no process.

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

/// Stops all processes of a member and of its pods.
pub(crate) fn stop(topology: &Topology, member: &Member) -> Result<Stopped> {
    let mut processes = Machine::of(topology.name(), member).processes()?;
    processes.extend(process::in_namespace(&Path::new("/run/netns").join(topology.namespace(member)))?);
    let stopped = Stopped(processes);
    stopped.0.iter().try_for_each(|process| process.signal(Signal::SIGSTOP))?;
    Ok(stopped)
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
    state.off.insert(member.to_string());
    directory.save(state)
}

/// Connects a member that is off to its networks again.
pub(crate) async fn on(directory: &Directory, state: &mut State, member: &Member) -> Result<()> {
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
