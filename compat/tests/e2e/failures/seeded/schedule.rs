//! The faults of a run. They depend on the seed and the layout alone, never on what the cluster does.

use std::time::Duration;

use litek8s_lab::Member;

use super::model::{Fault, HOMES, Sites};
use crate::soak::Random;

/// The rounds between two states without a fault. They end before the five minutes after which Kubernetes replaces any
/// pod of a silent node.
const ROUNDS: usize = 4;
/// The most faults at a time.
const MAX_FAULTS: usize = 3;
/// How often a flapping line returns.
const FLAPS: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Begin(Fault),
    End(Fault),
    /// An administrator deletes the single-writer pods of a machine that is off, so that they start elsewhere.
    ReplaceWriters(Member),
    Pause(Duration),
    /// Nothing changes until all clients are served that have to be.
    Settle,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    PowerOff,
    Reboot,
    AgentDown,
    Starved,
    ServerDown,
    LineCut,
    Flap,
    OneWay,
    RelayBlocked,
}

pub(super) struct Schedule {
    random: Random,
    sites: Sites,
    /// Kinds are drawn without replacement, so that a short run has all of them.
    kinds: Vec<Kind>,
    active: Vec<Fault>,
    steps: Vec<Step>,
}

impl Schedule {
    pub(super) fn new(seed: u64, sites: Sites) -> Self {
        Self { random: Random(seed), sites, kinds: Vec::new(), active: Vec::new(), steps: Vec::new() }
    }

    /// The steps from one state without a fault to the next.
    pub(super) fn episode(&mut self) -> Vec<Step> {
        for _ in 0..ROUNDS {
            // A second fault meets a cluster that is still reacting to the first.
            for _ in 0..=self.below(2) {
                if self.active.len() == MAX_FAULTS {
                    self.end_any();
                }
                self.begin_any();
            }
            self.pause(8000);
            self.steps.push(Step::Settle);
        }
        while !self.active.is_empty() {
            self.end_any();
        }
        self.steps.push(Step::Settle);
        std::mem::take(&mut self.steps)
    }

    fn begin_any(&mut self) {
        use Kind::{AgentDown, Flap, LineCut, OneWay, PowerOff, Reboot, RelayBlocked, ServerDown, Starved};
        if self.kinds.is_empty() {
            self.kinds = vec![PowerOff, PowerOff, Reboot, AgentDown, Starved];
            self.kinds.extend([ServerDown, LineCut, Flap, OneWay, RelayBlocked]);
        }
        let index = self.below(self.kinds.len());
        let kind = self.kinds.swap_remove(index);
        let (node, server) = (self.pick(&self.sites.nodes()), self.pick(&self.sites.servers()));
        let home = self.pick(&HOMES);
        let fault = match kind {
            PowerOff | Reboot => Fault::PowerOff(node.clone()),
            AgentDown => Fault::AgentDown(node.clone()),
            Starved => Fault::Starved(node.clone()),
            ServerDown => Fault::ServerDown(server),
            LineCut | Flap => Fault::LineCut(home),
            OneWay => self.pick(&[Fault::InboundLost(home.clone()), Fault::OutboundLost(home)]),
            RelayBlocked => Fault::RelayBlocked(server),
        };
        if let Some(index) = self.active.iter().position(|other| other.excludes(&fault)) {
            self.end(index);
        }
        for _ in 0..if kind == Flap { FLAPS } else { 1 } {
            self.active.push(fault.clone());
            self.steps.push(Step::Begin(fault.clone()));
            self.pause(3000);
            if matches!(kind, Flap | Reboot) {
                self.end(self.active.len() - 1);
            }
        }
        if kind == PowerOff && self.below(2) == 0 {
            self.steps.push(Step::ReplaceWriters(node));
        }
    }

    fn end_any(&mut self) {
        let index = self.below(self.active.len());
        self.end(index);
    }

    fn end(&mut self, index: usize) {
        self.steps.push(Step::End(self.active.remove(index)));
        self.pause(1500);
    }

    fn pause(&mut self, max_millis: u64) {
        self.steps.push(Step::Pause(Duration::from_millis(self.random.below(max_millis))));
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.random.below(bound as u64)).unwrap_or_default()
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }
}

#[test]
fn a_seed_repeats_its_faults_and_all_of_them_end() {
    let episode = |seed| Schedule::new(seed, Sites::in_cloud(3)).episode();
    for seed in 0..100 {
        let steps = episode(seed);
        assert_eq!(steps, episode(seed));
        assert_ne!(steps, episode(seed + 1));
        for (index, step) in steps.iter().enumerate() {
            let Step::Begin(fault) = step else { continue };
            assert!(steps[index..].contains(&Step::End(fault.clone())), "seed {seed}: {fault:?}");
        }
    }
}
