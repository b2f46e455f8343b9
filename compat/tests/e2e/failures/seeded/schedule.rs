//! The faults of a run. They depend on the seed and the layout alone, never on what the cluster does.

use std::time::Duration;

use litek8s_lab::{Direction, Member, Shape};

use super::model::{Fault, HOMES, NODE_3, Sites};
use crate::failures::{HOME, NODE_1, NODE_2};
use crate::soak::Random;

/// The rounds between two states without a fault. They end before the five minutes after which Kubernetes replaces any
/// pod of a silent node.
const ROUNDS: usize = 3;
/// The most faults at a time.
const MAX_FAULTS: usize = 3;
/// How often a flapping line returns.
const FLAPS: usize = 3;
const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Begin(Fault),
    End(Fault),
    /// An administrator deletes the single-writer pods of a machine that is off, so that they start elsewhere.
    ReplaceWriters(Member),
    /// Changes the line of a home, during its [`Fault::PoorLine`].
    Shape(Member, Direction, Shape),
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
    Paused,
    ServerDown,
    LineCut,
    Flap,
    PoorLine,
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

    /// An episode of a single fault.
    pub(super) fn silence(&mut self, fault: Fault, duration: Duration) -> Vec<Step> {
        self.blip(fault, duration);
        self.steps.push(Step::Settle);
        std::mem::take(&mut self.steps)
    }

    /// A node, a line or a switch is silent for less than 35 s.
    pub(super) fn any_silence(&mut self) -> Vec<Step> {
        let (fault, millis) = (self.silent_part(), 1000 + self.random.below(33_000));
        self.silence(fault, Duration::from_millis(millis))
    }

    fn silent_part(&mut self) -> Fault {
        let (node, home) = (self.pick(&[NODE_1, NODE_3]), self.pick(&HOMES));
        self.pick(&[Fault::Paused(node), Fault::LineCut(home), Fault::SilentSwitch(HOME)])
    }

    /// About a minute in which the delay of one line jumps, the other loses frames in one direction, and one blip occurs.
    pub(super) fn bad_minute(&mut self, with_death: bool) -> Vec<Step> {
        let [slow, lossy] = self.pick(&[[0, 1], [1, 0]]).map(|index: usize| HOMES[index].clone());
        let (direction, death) = (self.pick(&[Direction::Up, Direction::Down]), Fault::PowerOff(NODE_2));
        self.steps.extend(HOMES.map(Fault::PoorLine).map(Step::Begin));
        self.steps.push(Step::Shape(lossy, direction, Shape::default().loss_percent(20)));
        self.jump(&slow);
        self.steps.extend(with_death.then(|| Step::Begin(death.clone())));
        self.jump(&slow);
        let fault = self.silent_part();
        let seconds: u32 = self.pick(&[1, 3, 8]);
        self.blip(fault, seconds * SECOND);
        self.jump(&slow);
        self.steps.extend(HOMES.map(Fault::PoorLine).map(Step::End));
        if with_death {
            self.steps.extend([Step::Settle, Step::End(death)]);
        }
        self.steps.push(Step::Settle);
        std::mem::take(&mut self.steps)
    }

    fn blip(&mut self, fault: Fault, duration: Duration) {
        self.steps.extend([Step::Begin(fault.clone()), Step::Pause(duration), Step::End(fault)]);
    }

    /// Changes a line's delay four times in 16 s.
    fn jump(&mut self, home: &Member) {
        for _ in 0..4 {
            let shape = self.any_delay();
            self.steps.extend([Step::Shape(home.clone(), Direction::Both, shape), Step::Pause(4 * SECOND)]);
        }
    }

    /// Half of a round trip between 20 ms and 2 s.
    fn any_delay(&mut self) -> Shape {
        Shape::default().delay(Duration::from_millis(self.pick(&[10, 10, 150, 500, 1000])))
    }

    fn begin_any(&mut self) {
        use Kind::{
            AgentDown, Flap, LineCut, OneWay, Paused, PoorLine, PowerOff, Reboot, RelayBlocked, ServerDown,
            Starved,
        };
        if self.kinds.is_empty() {
            self.kinds = vec![PowerOff, PowerOff, Reboot, AgentDown, Starved, Paused];
            self.kinds.extend([ServerDown, LineCut, Flap, PoorLine, OneWay, RelayBlocked]);
        }
        let index = self.below(self.kinds.len());
        let kind = self.kinds.swap_remove(index);
        let (node, server) = (self.pick(&self.sites.nodes()), self.pick(&self.sites.servers()));
        let home = self.pick(&HOMES);
        let fault = match kind {
            PowerOff | Reboot => Fault::PowerOff(node.clone()),
            AgentDown => Fault::AgentDown(node.clone()),
            Starved => Fault::Starved(node.clone()),
            Paused => Fault::Paused(node.clone()),
            PoorLine => Fault::PoorLine(home),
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
            if let Fault::PoorLine(home) = &fault {
                let shape = self.any_delay().rate_kbit(2000).loss_percent(10);
                self.steps
                    .extend([Step::Shape(home.clone(), Direction::Both, shape), Step::Pause(2 * SECOND)]);
            }
            self.pause(3000);
            if matches!(kind, Flap | Reboot | PoorLine) {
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

    pub(super) fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }
}

#[test]
fn the_default_seed_has_every_kind_of_fault() {
    let mut schedule = Schedule::new(super::SEED, Sites::in_cloud(1));
    (0..super::MIN_EPISODES).for_each(|_| drop(schedule.episode()));
    assert!(schedule.kinds.is_empty(), "{:?}", schedule.kinds);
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
