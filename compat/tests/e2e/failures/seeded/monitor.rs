//! The threads that send requests and inspect the nodes from the first fault to the last. None of them uses the API.

use std::collections::BTreeMap;
use std::net::{TcpStream, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use litek8s_lab::{Lab, Member, Netns};

use super::applications::{Client, Probe, VIPS, WRITERS};
use super::checker::{Checker, one_writer_at_a_time};
use super::model::{Replica, Sites, app_of};
use crate::failures::{NODE_1, NODE_2, get};

/// The interval of VIP inspections, and of a client's requests until it is served.
const SHORT_INTERVAL: Duration = Duration::from_millis(100);
/// The interval of everything else, and the time that a forbidden connection gets.
const INTERVAL: Duration = Duration::from_millis(300);

pub(super) struct Monitor<'a> {
    pub(super) lab: &'a Lab,
    pub(super) probes: &'a [Probe],
    shared: &'a Path,
    checker: Mutex<Checker<'a>>,
    violation: OnceLock<anyhow::Error>,
    stopped: AtomicBool,
}

/// Ends the threads, also after a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl<'a> Monitor<'a> {
    pub(super) fn new(lab: &'a Lab, sites: Sites, probes: &'a [Probe], shared: &'a Path) -> Self {
        let checker = Mutex::new(Checker::new(sites, probes));
        Self { lab, probes, shared, checker, violation: OnceLock::new(), stopped: AtomicBool::new(false) }
    }

    /// Observes the cluster while `work` runs.
    pub(super) fn during(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(&self.stopped);
            scope.spawn(|| self.repeat(|| self.inspect_pods().map(|()| INTERVAL)));
            scope.spawn(|| self.repeat(|| self.inspect_vips().map(|()| SHORT_INTERVAL)));
            for (index, probe) in self.probes.iter().enumerate() {
                scope.spawn(move || {
                    self.repeat(|| {
                        let response = self.request(probe);
                        let mut checker = self.checker();
                        checker.record(index, response)?;
                        Ok(if checker.is_served(index) { INTERVAL } else { SHORT_INTERVAL })
                    });
                });
            }
            work()
        })?;
        self.no_violation()
    }

    pub(super) fn checker(&self) -> MutexGuard<'_, Checker<'a>> {
        self.checker.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails with the first violation that a thread has found.
    pub(super) fn no_violation(&self) -> Result<()> {
        self.violation.get().map_or(Ok(()), |violation| bail!("{violation:#}"))
    }

    /// Repeats a check, which returns the time until its next run.
    fn repeat(&self, check: impl Fn() -> Result<Duration>) {
        while !self.stopped.load(Ordering::Relaxed) {
            match check() {
                Ok(pause) => std::thread::sleep(pause),
                Err(error) => {
                    self.violation.get_or_init(|| error.context(format!("at {:.3}", jiff::Timestamp::now())));
                    return;
                }
            }
        }
    }

    fn request(&self, probe: &Probe) -> Result<String> {
        if let Client::Feature(client) = &probe.client {
            return client.request(self, &probe.target);
        }
        let from = self.network(&probe.client)?;
        if let Client::Guest(_) = probe.client {
            let address = probe.target.parse()?;
            from.run(|| TcpStream::connect_timeout(&address, INTERVAL))??;
            return Ok(String::new());
        }
        let body = get(&from, &probe.target)?;
        ensure!(!body.is_empty(), "the pod ended between the head and the body");
        Ok(body)
    }

    pub(super) fn network(&self, client: &Client) -> Result<Netns> {
        match client {
            Client::Pod(node) | Client::Loopback(node) => self.pod_network(node, "shop"),
            Client::Guest(node) => self.pod_network(node, "guest"),
            Client::Laptop(host) => self.lab.namespace(host),
            Client::Internet => self.lab.namespace(&Member::Outside),
            Client::Feature(client) => bail!("{client:?} has its own way"),
        }
    }

    pub(super) fn pod_network(&self, node: &Member, app: &str) -> Result<Netns> {
        let is_wanted = |pod: &Replica| pod.node == *node && app_of(&pod.name) == app;
        let process =
            self.checker().pods.iter().find_map(|(pod, process)| is_wanted(pod).then_some(*process));
        let process = process.with_context(|| format!("{app} does not run on {node}"))?;
        let network = Netns::at(Path::new(&format!("/proc/{}/ns/net", process.pid)))?;
        ensure!(process.alive(), "{app} has ended on {node}");
        Ok(network)
    }

    fn inspect_pods(&self) -> Result<()> {
        let mut pods = BTreeMap::new();
        for node in self.lab.topology().agents() {
            for (name, process) in self.lab.running_pods(&node)? {
                pods.insert(Replica { node: node.clone(), name }, process);
            }
        }
        self.checker().ever_ran.extend(pods.keys().cloned());
        self.checker().pods = pods;
        WRITERS
            .iter()
            .try_for_each(|app| one_writer_at_a_time(&std::fs::read_to_string(self.shared.join(app))?))
    }

    fn inspect_vips(&self) -> Result<()> {
        for vip in VIPS {
            let holds = |node: &Member| {
                let bind = |network: Netns| matches!(network.run(|| UdpSocket::bind((vip, 0))), Ok(Ok(_)));
                self.checker().model.is_running(node) && self.lab.namespace(node).is_ok_and(bind)
            };
            let generation = self.checker().generation;
            // The first node is asked again, because the VIP may move between two questions.
            let both = [NODE_1, NODE_2, NODE_1].iter().all(holds);
            let mut checker = self.checker();
            if checker.generation == generation {
                checker.record_holders(vip, both)?;
            }
        }
        Ok(())
    }
}
