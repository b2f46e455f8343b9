//! The faults that the nemesis injects into API servers, and how each is undone.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Delay, Frozen, Member, Role};
use nix::sys::resource::{Resource, getrlimit};
use nix::sys::signal::Signal;

/// The latency added to connections between the affected server and the others, in each direction, as on an
/// intercontinental link.
const LATE: Duration = Duration::from_millis(60);

/// A fault of one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    /// `kill -9`.
    Killed,
    /// Its machine loses power, and closes no connection.
    PoweredOff,
    /// SIGTERM; it is started again once it has ended.
    Restarted,
    /// SIGSTOP: its sockets stay open, but it does not answer.
    Hanging,
    /// No traffic between it and the other servers, in either direction.
    CutOff,
    /// The other servers do not receive its packets.
    Mute,
    /// It does not receive the other servers' packets.
    Deaf,
    /// Traffic between it and the other servers is delayed by [`LATE`].
    Late,
    /// Its disk is frozen: writes block.
    Stalled,
    /// Its disk is full.
    Full,
    /// Its clock is set back by ten minutes, and later forward again.
    Jumping,
    /// Its machine is lost with all data, and a new one takes its name: two membership changes.
    Replaced,
    /// A rolling upgrade: all servers are stopped gracefully and started again one after the other, this one last.
    Upgraded,
    /// It is killed, and comes back with an older copy of its store.
    RolledBack,
    /// It is killed, and comes back without the newest segment of its log.
    SegmentLost,
    /// It can open no file and accept no connection (`EMFILE`), not even with the descriptors of its reserve.
    OutOfFiles,
    /// Its clock is so far ahead that its certificates seem due and all Leases expired, and is later set back.
    Ahead,
}

impl Fault {
    pub(crate) const ALL: [Self; 12] = [
        Self::Killed,
        Self::Restarted,
        Self::Hanging,
        Self::CutOff,
        Self::Mute,
        Self::Deaf,
        Self::Late,
        Self::Stalled,
        Self::Full,
        Self::Jumping,
        Self::Replaced,
        Self::Upgraded,
    ];

    /// The faults that the ledger adds to [`Fault::ALL`].
    pub(crate) const OF_LEDGER: [Self; 4] =
        [Self::RolledBack, Self::SegmentLost, Self::OutOfFiles, Self::Ahead];

    /// Whether servers are stopped gracefully, which clients of the load balancer must not notice.
    pub(crate) fn is_planned(self) -> bool {
        matches!(self, Self::Restarted | Self::Upgraded)
    }

    /// Injects the fault.
    pub(crate) fn happen(self, cluster: &Cluster, victim: &Member) -> Result<Blow> {
        let mut blow = Blow { fault: self, victim: victim.clone(), delay: None, frozen: None };
        let (lab, role) = (&cluster.lab, Role::Apiserver);
        match self {
            Self::Killed => lab.kill(role, victim)?,
            Self::PoweredOff => dev(cluster, &["power-off", &victim.to_string()])?,
            Self::Restarted | Self::Upgraded => {
                lab.signal(role, victim, Signal::SIGTERM)?;
                eventually("the server to end", || {
                    ensure!(!lab.process(role, victim)?.alive(), "{victim} still runs");
                    Ok(())
                })?;
            }
            Self::Hanging => lab.signal(role, victim, Signal::SIGSTOP)?,
            Self::CutOff | Self::Mute | Self::Deaf => blow.connections(cluster, "cut")?,
            Self::Late => blow.delay = Some(Delay::start(lab, victim, LATE)?),
            Self::Stalled => blow.frozen = Some(lab.disk(victim).freeze()?),
            Self::Full => lab.disk(victim).fill()?,
            Self::Jumping => lab.clock(victim).set(-600)?,
            Self::Ahead => lab.clock(victim).set(270 * 24 * 60 * 60)?,
            Self::OutOfFiles => limit_open_files(cluster, victim, 0)?,
            Self::RolledBack => {
                lab.signal(role, victim, Signal::SIGSTOP)?;
                let copied = copy(&lab.data_dir(victim).join("raft"), &older(cluster, victim));
                lab.signal(role, victim, Signal::SIGCONT)?;
                copied?;
            }
            Self::SegmentLost => {
                kill(cluster, victim)?;
                let files =
                    std::fs::read_dir(lab.data_dir(victim).join("raft"))?.flatten().map(|entry| entry.path());
                let newest = files.filter(|path| path.extension().is_some_and(|end| end == "seg")).max();
                std::fs::remove_file(newest.context("no segment")?)?;
            }
            Self::Replaced => {
                lab.kill(role, victim)?;
                remove(cluster, victim)?;
                empty(&lab.data_dir(victim))?;
            }
        }
        Ok(blow)
    }
}

/// A fault that was injected and has to be undone.
#[derive(Debug)]
pub(crate) struct Blow {
    pub(crate) fault: Fault,
    pub(crate) victim: Member,
    delay: Option<Delay>,
    frozen: Option<Frozen>,
}

impl Blow {
    /// Undoes the fault.
    pub(crate) fn end(mut self, cluster: &Cluster) -> Result<()> {
        let lab = &cluster.lab;
        match self.fault {
            Fault::Killed
            | Fault::PoweredOff
            | Fault::Restarted
            | Fault::Upgraded
            | Fault::Replaced
            | Fault::SegmentLost => dev(cluster, &["start", &self.victim.to_string()]),
            Fault::RolledBack => {
                kill(cluster, &self.victim)?;
                let (store, older) = (lab.data_dir(&self.victim).join("raft"), older(cluster, &self.victim));
                std::fs::remove_dir_all(&store)?;
                copy(&older, &store)?;
                std::fs::remove_dir_all(&older)?;
                dev(cluster, &["start", &self.victim.to_string()])
            }
            Fault::Hanging => lab.signal(Role::Apiserver, &self.victim, Signal::SIGCONT),
            Fault::CutOff | Fault::Mute | Fault::Deaf => self.connections(cluster, "heal"),
            Fault::Late => {
                drop(self.delay.take());
                Ok(())
            }
            Fault::Stalled => {
                drop(self.frozen.take());
                Ok(())
            }
            Fault::Full => lab.disk(&self.victim).free(),
            Fault::Jumping | Fault::Ahead => lab.clock(&self.victim).set(0),
            // A daemon's soft limit is the hard one, which it has inherited from this process.
            Fault::OutOfFiles => {
                limit_open_files(cluster, &self.victim, getrlimit(Resource::RLIMIT_NOFILE)?.1)
            }
        }
    }

    /// Cuts or heals the connections that the fault affects.
    fn connections(&self, cluster: &Cluster, verb: &str) -> Result<()> {
        let one_way: &[&str] = if self.fault == Fault::CutOff { &[] } else { &["--one-way"] };
        for other in cluster.lab.topology().servers().filter(|other| *other != self.victim) {
            let (mut from, mut to) = (self.victim.to_string(), other.to_string());
            if self.fault == Fault::Deaf {
                std::mem::swap(&mut from, &mut to);
            }
            dev(cluster, &[&[verb, &from, &to], one_way].concat())?;
        }
        Ok(())
    }
}

/// Removes the store that a server has set aside, as its operator would. It takes up to half of the disk.
pub(super) fn remove_damaged_store(cluster: &Cluster, victim: &Member) -> Result<()> {
    let aside = cluster.lab.data_dir(victim).join("raft.damaged");
    if aside.exists() {
        std::fs::remove_dir_all(aside)?;
    }
    Ok(())
}

/// Kills a server, and waits until it has ended.
fn kill(cluster: &Cluster, victim: &Member) -> Result<()> {
    cluster.lab.kill(Role::Apiserver, victim)?;
    eventually("the server to end", || {
        ensure!(!cluster.lab.process(Role::Apiserver, victim)?.alive(), "{victim} still runs");
        Ok(())
    })
}

/// Sets the soft limit of a running server. Files that are open stay so.
fn limit_open_files(cluster: &Cluster, victim: &Member, limit: u64) -> Result<()> {
    let pid = cluster.lab.process(Role::Apiserver, victim)?.running.pid;
    let output =
        Command::new("prlimit").args([format!("--pid={pid}"), format!("--nofile={limit}:")]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Where the copy of a server's store is kept, beside its disk.
fn older(cluster: &Cluster, victim: &Member) -> PathBuf {
    cluster.lab.data_dir(victim).with_extension("older")
}

/// Copies a directory. A file that the server renames or removes while it comes to a stop fails one attempt.
fn copy(from: &Path, to: &Path) -> Result<()> {
    eventually("the store to be copied", || {
        let output = Command::new("cp").arg("-aT").args([from, to]).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    })
}

/// Runs `litek8s server remove` until there is a leader that carries it out.
fn remove(cluster: &Cluster, victim: &Member) -> Result<()> {
    eventually("the server to be removed", || {
        let mut command = Command::new(cluster.program());
        command.args(["server", "remove", &victim.to_string(), "--kubeconfig"]).arg(cluster.lab.kubeconfig());
        let output = command.output()?;
        // An earlier attempt may have been carried out without an answer.
        let gone = String::from_utf8_lossy(&output.stderr).contains("has no server named");
        ensure!(output.status.success() || gone, "{output:?}");
        Ok(())
    })
}

/// Empties a directory, except for the file system's own `lost+found`.
fn empty(directory: &Path) -> Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            _ if entry.file_name() == "lost+found" => {}
            true => std::fs::remove_dir_all(entry.path())?,
            false => std::fs::remove_file(entry.path())?,
        }
    }
    Ok(())
}

/// Runs `litek8s dev VERB`.
pub(super) fn dev(cluster: &Cluster, arguments: &[&str]) -> Result<()> {
    let (verb, rest) = arguments.split_first().context("no verb")?;
    let name = cluster.lab.topology().name().to_string();
    let output = Command::new(cluster.program()).args(["dev", verb, "--name", &name]).args(rest).output()?;
    ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(())
}
