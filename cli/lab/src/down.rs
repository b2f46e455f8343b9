//! Removes a cluster, complete or half-built: processes, namespaces, cgroups and files. It continues after a failure
//! and reports all of them.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use litek8s_dev::Progress;
use litek8s_kernel::Netns;
use nix::sys::signal::Signal;

use crate::machine::Machine;
use crate::state::{Directory, Phase, State};
use crate::topology::namespace_prefix;
use crate::{ClusterName, Disk, Running, clock, kubeconfig_copy, process};

/// How long processes may take to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);
/// How long killed processes may take to disappear: one that waits for a busy disk ends only after that.
const GONE: Duration = Duration::from_secs(20);
/// How often the processes of a namespace are listed: one may start another before it ends.
const ROUNDS: usize = 5;
/// The interval at which a condition is checked.
const LOOK: Duration = Duration::from_millis(10);

/// Removes everything of the cluster. A missing cluster is no error.
pub(crate) fn down(name: &ClusterName, progress: &Progress) -> Result<()> {
    let directory = Directory::of(name);
    let lock = directory.path().exists().then(|| directory.lock()).transpose()?;
    let found = lock.is_some();
    let swept = sweep(name, &directory);
    // Also after a failure: the next `down` finds namespaces and processes by their names.
    let removed = directory.remove();
    drop(lock);
    let removed_things = swept?;
    removed?;
    if found || removed_things > 0 {
        progress.say(format!("cluster {name} is gone"));
    } else {
        progress.say(format!("there is no cluster {name}"));
    }
    Ok(())
}

/// Ends the processes, and removes the namespaces and copied files. The directory stays. Returns how many things were
/// removed.
pub(crate) fn sweep(name: &ClusterName, directory: &Directory) -> Result<usize> {
    let mut failures = Vec::new();
    // An unreadable state must not keep processes alive: namespaces are found by their names.
    let state = directory.load().unwrap_or_else(|error| {
        failures.push(format!("{error:#}"));
        None
    });
    note(&mut failures, crate::context::remove(name, directory));
    if let Some(state) = &state {
        note(&mut failures, kubeconfig_copy::remove(directory, state));
    }
    let count = release(name, directory, state.as_ref(), &mut failures);
    note(&mut failures, Machine::remove_disks(name));
    if failures.is_empty() { Ok(count) } else { bail!("{}", failures.join("\n")) }
}

/// Shuts a cluster down and keeps its files, so that `up` can start it again. All processes first get SIGTERM, as at the
/// shutdown of a machine.
pub(crate) fn halt(directory: &Directory, state: &mut State) -> Result<()> {
    // The next `up` starts a cluster that was never complete from scratch.
    if state.phase == Phase::Up {
        state.phase = Phase::Stopped;
        directory.save(state)?;
    }
    // The agents end first, or they would restart the containers.
    end_processes(&state.running())?;
    let machines = Machine::all(&state.name).into_iter().map(|machine| machine.processes());
    end_processes(&machines.collect::<Result<Vec<_>>>()?.concat())?;
    let mut failures = Vec::new();
    release(&state.name, directory, Some(&*state), &mut failures);
    note(&mut failures, Disk::remove_all(&Machine::disks(&state.name)));
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    state.processes.clear();
    state.off.clear();
    state.paused.clear();
    (state.proxy, state.publisher, state.slirp) = (None, None, None);
    directory.save(state)
}

/// Ends the processes, and removes the cgroups and namespaces. Returns how many processes and namespaces there were.
fn release(
    name: &ClusterName,
    directory: &Directory,
    state: Option<&State>,
    failures: &mut Vec<String>,
) -> usize {
    let mut count = 0;
    for machine in Machine::all(name) {
        note(failures, machine.power_off());
    }
    if let Some(state) = state {
        count += state.processes.iter().filter(|process| process.alive()).count();
        let on_host = state.proxy.into_iter().chain(state.publisher).chain(state.slirp).collect();
        note(failures, end_processes(&[state.running(), on_host].concat()));
        state.processes.iter().for_each(|process| clock::remove_shared_memory(directory, process));
    }
    let prefix = namespace_prefix(name);
    let names = Netns::list().unwrap_or_else(|error| {
        failures.push(error.to_string());
        Vec::new()
    });
    let ours: Vec<&String> = names.iter().filter(|found| found.starts_with(&prefix)).collect();
    for namespace in &ours {
        note(failures, end_inside(namespace));
    }
    note(failures, Disk::remove_all(directory.path()));
    for namespace in &ours {
        note(failures, Netns::delete(namespace).map_err(Into::into));
    }
    count + ours.len()
}

/// Sends SIGTERM to the processes, waits, and kills those that are still running.
pub(crate) fn end_processes(processes: &[Running]) -> Result<()> {
    for (signal, patience) in [(Signal::SIGTERM, GRACE), (Signal::SIGKILL, GONE)] {
        if ended_by(signal, processes, patience)? {
            return Ok(());
        }
    }
    let left: Vec<String> = processes.iter().filter(|p| p.alive()).map(|p| p.pid.to_string()).collect();
    if left.is_empty() { Ok(()) } else { bail!("processes {} did not exit", left.join(", ")) }
}

/// Kills a process and waits until it is gone. `kill` returns when the signal is sent, so that a dying process could
/// otherwise be mistaken for a running one.
pub(crate) fn kill(process: Running) -> Result<()> {
    if ended_by(Signal::SIGKILL, &[process], GONE)? {
        Ok(())
    } else {
        bail!("process {} did not exit", process.pid)
    }
}

/// Sends a signal, and returns whether all processes ended in time.
fn ended_by(signal: Signal, processes: &[Running], patience: Duration) -> Result<bool> {
    for process in processes {
        process.signal(signal)?;
        // A stopped process handles no signal.
        process.signal(Signal::SIGCONT)?;
    }
    let deadline = Instant::now() + patience;
    while Instant::now() < deadline {
        if !processes.iter().any(Running::alive) {
            return Ok(true);
        }
        std::thread::sleep(LOOK);
    }
    Ok(false)
}

/// Ends the processes in a namespace, and removes it.
pub(crate) fn remove_namespace(namespace: &str) -> Result<()> {
    end_inside(namespace)?;
    Ok(Netns::delete(namespace)?)
}

/// Kills all processes in a namespace without warning.
pub(crate) fn kill_inside(namespace: &str) -> Result<()> {
    process::in_namespace(&Path::new("/run/netns").join(namespace))?.into_iter().try_for_each(kill)
}

/// Ends all other processes in a namespace, such as responders and shells.
fn end_inside(namespace: &str) -> Result<()> {
    let path = Path::new("/run/netns").join(namespace);
    for _ in 0..ROUNDS {
        let found = process::in_namespace(&path)?;
        if found.is_empty() {
            return Ok(());
        }
        end_processes(&found)?;
    }
    bail!("processes keep appearing in {namespace}")
}

fn note(failures: &mut Vec<String>, done: Result<()>) {
    if let Err(error) = done {
        failures.push(format!("{error:#}"));
    }
}
