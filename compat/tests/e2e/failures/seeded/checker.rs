//! Judges what the clients and the inspections of the nodes observe. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use litek8s_lab::Running;

use super::applications::{ARCHIVE, CLOUD_ADDRESS, Client, GATEWAY, Probe, WRITERS};
use super::model::{Fault, Model, Replica, Sites, app_of};
use crate::failures::{CLOUD, NODE_1, NODE_2};

/// A client is served when this many requests in a row were answered. With one dead endpoint of four, one attempt in
/// 5,000 has them.
const STREAK: usize = 30;

/// The responses to one probe since the faults last changed.
#[derive(Debug, Default, Clone)]
struct Responses {
    streak: usize,
    /// Who answered during the streak.
    pods: BTreeSet<String>,
    failures: usize,
    last_error: String,
}

#[derive(Debug)]
pub(super) struct Checker<'a> {
    pub(super) model: Model,
    pub(super) pods: BTreeMap<Replica, Running>,
    pub(super) ever_ran: BTreeSet<Replica>,
    /// The VIPs that both nodes hold, from a fault that hides a holder until the nodes have had time to meet.
    conflicts: Option<BTreeSet<&'static str>>,
    /// Counts the changes of the faults.
    pub(super) generation: u64,
    probes: &'a [Probe],
    responses: Vec<Responses>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(sites: Sites, probes: &'a [Probe]) -> Self {
        let responses = vec![Responses::default(); probes.len()];
        Self {
            model: Model::new(sites),
            pods: BTreeMap::new(),
            ever_ran: BTreeSet::new(),
            conflicts: None,
            generation: 0,
            probes,
            responses,
        }
    }

    pub(super) fn set(&mut self, fault: &Fault, active: bool) {
        self.model.set(fault, active);
        if fault.hides_holder() {
            self.conflicts.get_or_insert_default();
        }
        self.generation += 1;
        self.responses.fill(Responses::default());
    }

    /// Counts the outcome of a probe's request. Fails for one that no fault excuses.
    pub(super) fn record(&mut self, index: usize, response: Result<String>) -> Result<()> {
        let (probe, responses) = (&self.probes[index], &mut self.responses[index]);
        match response {
            Ok(body) => {
                ensure!(!matches!(probe.client, Client::Guest(_)), "{probe:?} passed the policy");
                if let Client::Feature(client) = &probe.client {
                    client.verify(&body).with_context(|| format!("{probe:?}"))?;
                } else if probe.app == GATEWAY {
                    ensure!(body == CLOUD_ADDRESS, "{probe:?} bypassed the gateway, as {body}");
                } else {
                    ensure!(app_of(&body) == probe.app, "{probe:?} was answered by {body}");
                }
                responses.streak += 1;
                responses.pods.insert(body);
            }
            Err(error) => {
                let (failures, last_error) = (responses.failures + 1, format!("{error:#}"));
                *responses = Responses { failures, last_error, ..Responses::default() };
            }
        }
        Ok(())
    }

    /// Fails for two holders that no fault excuses.
    pub(super) fn record_holders(&mut self, vip: &'static str, both: bool) -> Result<()> {
        if both {
            self.conflicts.as_mut().with_context(|| format!("both nodes hold {vip}"))?.insert(vip);
        } else if let Some(conflicts) = &mut self.conflicts {
            conflicts.remove(vip);
        }
        Ok(())
    }

    pub(super) fn is_served(&self, index: usize) -> bool {
        self.responses[index].streak >= STREAK
    }

    /// Fails unless all clients are served that have to be, and returns their number.
    pub(super) fn settle(&mut self) -> Result<usize> {
        let due: Vec<usize> =
            (0..self.probes.len()).filter(|index| self.is_due(&self.probes[*index])).collect();
        let unserved = due.iter().filter(|index| !self.is_served(**index)).map(|&index| {
            let Responses { streak, failures, last_error, .. } = &self.responses[index];
            format!("\n{:?}: {streak} responses after {failures} failures: {last_error}", self.probes[index])
        });
        let unserved = unserved.collect::<Vec<_>>().concat();
        ensure!(unserved.is_empty(), "not served:{unserved}");
        if self.model.reaches(&NODE_1, &NODE_2) {
            ensure!(
                self.conflicts.as_ref().is_none_or(BTreeSet::is_empty),
                "both nodes hold {:?}",
                self.conflicts
            );
            self.conflicts = None;
        }
        if self.model.faults.is_empty() {
            for app in WRITERS {
                ensure!(self.replicas(app).len() == 1, "{app} runs as {:?}", self.replicas(app));
            }
            ensure!(self.replicas("guest").len() == self.replicas("shop").len(), "a pod of guest is missing");
        }
        for (probe, responses) in due.iter().map(|&index| (&self.probes[index], &self.responses[index])) {
            let Client::Pod(node) = &probe.client else { continue };
            let replicas = self.pods.keys().filter(|replica| app_of(&replica.name) == probe.app);
            for replica in replicas.filter(|it| probe.app == GATEWAY || responses.pods.contains(&it.name)) {
                self.model.used(node, replica);
            }
        }
        Ok(due.len())
    }

    fn is_due(&self, probe: &Probe) -> bool {
        let replicas = self.replicas(probe.app);
        match &probe.client {
            // Each round would otherwise wait for its start.
            _ if probe.app == ARCHIVE => self.model.faults.is_empty(),
            Client::Pod(node) => self.model.must_serve(node, &replicas),
            Client::Internet => self.model.must_serve(&CLOUD, &replicas),
            Client::Laptop(_) => self.model.must_serve_vip(&replicas),
            Client::Loopback(node) => self.model.is_healthy(node),
            Client::Guest(_) => false,
            Client::Feature(client) => client.is_due(&self.model, &replicas),
        }
    }

    fn replicas(&self, app: &str) -> Vec<&Replica> {
        self.pods.keys().filter(|replica| app_of(&replica.name) == app).collect()
    }
}

/// Fails if a writer's line follows one of its successor.
pub(super) fn one_writer_at_a_time(file: &str) -> Result<()> {
    let mut writers: Vec<&str> = file.lines().collect();
    writers.dedup();
    for (index, writer) in writers.iter().enumerate() {
        ensure!(!writers[..index].contains(writer), "{writer} wrote again after {}", writers[index - 1]);
    }
    Ok(())
}

#[test]
fn two_holders_are_excused_only_until_clients_are_served_after_a_pause() {
    let mut checker = Checker::new(Sites::in_cloud(1), &[]);
    checker.set(&Fault::ServerDown(CLOUD), true);
    assert!(checker.record_holders("vip", true).is_err());
    checker.set(&Fault::Paused(NODE_1), true);
    checker.set(&Fault::Paused(NODE_1), false);
    for both in [true, false] {
        checker.record_holders("vip", both).unwrap();
        assert_eq!(checker.settle().is_err(), both);
    }
    assert!(checker.record_holders("vip", true).is_err());
}

#[test]
fn each_kind_of_violation_is_found() {
    let probes = [(Client::Internet, "shop"), (Client::Guest(CLOUD), "vault"), (Client::Pod(CLOUD), GATEWAY)]
        .map(|(client, app)| Probe { client, app, target: String::new() });
    let mut checker = Checker::new(Sites::in_cloud(1), &probes);
    for (index, body) in ["wiki-a", "vault-a", "192.0.2.101"].into_iter().enumerate() {
        assert!(checker.record(index, Ok(body.to_owned())).is_err(), "{body}");
    }
    assert!(one_writer_at_a_time("a\na\nb\nb\n").is_ok());
    assert!(one_writer_at_a_time("a\nb\na\n").is_err());

    checker.set(&Fault::PowerOff(NODE_1), true);
    checker.pods.insert(Replica { node: CLOUD, name: "shop-a".to_owned() }, Running { pid: 0, started: 0 });
    for _ in 0..STREAK {
        assert!(checker.settle().is_err());
        checker.record(0, Ok("shop-a".to_owned())).unwrap();
    }
    assert_eq!(checker.settle().unwrap(), 1);
    checker.record(0, Err(anyhow::anyhow!("timed out"))).unwrap();
    assert!(checker.settle().is_err());
}
