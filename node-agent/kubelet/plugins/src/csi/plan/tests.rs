//! Seeded histories of one volume: pods come and go, calls fail with and without effect, the agent and the machine restart.

use std::collections::BTreeSet;

use super::*;
use crate::csi::record::{Mount, State};

const STAGING: &str = "staging";

#[derive(Default)]
struct Model {
    seed: u64,
    random: u64,
    faults: bool,
    record: Record,
    goals: BTreeMap<PathBuf, Goal>,
    /// The kernel's mounts.
    mounted: BTreeSet<PathBuf>,
}

impl Model {
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(self.random >> 33).unwrap() % bound
    }

    /// Whether a call has its effect, and whether the agent learns of a success.
    fn call(&mut self) -> (bool, bool) {
        let fault = if self.faults { self.below(4) } else { 2 };
        (fault > 0, fault > 1)
    }

    fn mount(&mut self, path: &Path) -> bool {
        let pod_uid = (path != Path::new(STAGING)).then(|| path.display().to_string());
        assert!(
            pod_uid.is_none() || self.mounted.contains(Path::new(STAGING)),
            "seed {}: not staged",
            self.seed
        );
        self.record.mounts.insert(
            path.to_owned(),
            Mount { pod_uid, name: String::new(), block: false, state: State::Uncertain },
        );
        let (effect, success) = self.call();
        self.mounted.extend(effect.then(|| path.to_owned()));
        if success {
            self.record.set(path, State::Mounted);
        }
        success
    }

    fn undo(&mut self, path: &Path) {
        let is_free = match path == Path::new(STAGING) {
            true => self.mounted.iter().all(|other| other == path),
            false => self.goals[path] == Goal::Unpublished,
        };
        assert!(is_free, "seed {}: {path:?} is in use", self.seed);
        self.record.set(path, State::Uncertain);
        let (effect, success) = self.call();
        if effect {
            self.mounted.remove(path);
        }
        if success {
            self.record.mounts.remove(path);
        }
    }

    /// Takes any of the steps, as the backoff of the others would cause.
    fn step(&mut self) -> bool {
        self.record.verify(|path| self.mounted.contains(path));
        let steps = steps(&self.record, &self.goals);
        let index = self.below(steps.len().max(1));
        match steps.get(index) {
            Some(Step::Undo(path)) => self.undo(path),
            Some(Step::Publish(path)) => {
                if self.record.is_ready(Path::new(STAGING)) || self.mount(Path::new(STAGING)) {
                    self.mount(path);
                }
            }
            Some(Step::Expand) | None => return false,
        }
        true
    }

    fn restart(&mut self) {
        self.goals = self.record.targets().map(|(path, _)| (path.to_owned(), Goal::Unknown)).collect();
    }

    fn converge(&mut self, pods: &[PathBuf], goal: Goal) {
        self.goals.extend(pods.iter().map(|pod| (pod.clone(), goal)));
        assert!((0..10).any(|_| !self.step()), "seed {}: no end", self.seed);
    }
}

#[test]
fn no_history_unmounts_what_is_used_or_leaves_a_mount() {
    let pods = ["a", "b", "c"].map(PathBuf::from);
    for seed in 0..500 {
        let exclusive = seed % 2 == 0;
        let most = if exclusive { 1 } else { pods.len() };
        let mut model = Model { seed, random: seed, faults: true, ..Model::default() };
        for _ in 0..200 {
            let pod = pods[model.below(pods.len())].clone();
            match model.below(20) {
                0..3 => _ = model.goals.insert(pod, Goal::Published { exclusive }),
                3..7 => _ = model.goals.insert(pod, Goal::Unpublished),
                7 => model.restart(),
                8 => {
                    model.mounted.clear();
                    model.record.rebooted();
                    model.restart();
                }
                9 => _ = model.mounted.pop_last(),
                _ => _ = model.step(),
            }
            assert!(pods.iter().filter(|pod| model.mounted.contains(*pod)).count() <= most, "seed {seed}");
        }
        model.faults = false;
        if seed % 4 < 2 {
            model.converge(&pods, Goal::Published { exclusive });
            assert_eq!(pods.iter().filter(|pod| model.mounted.contains(*pod)).count(), most, "seed {seed}");
        }
        model.converge(&pods, Goal::Unpublished);
        assert!(model.mounted.is_empty() && model.record.mounts.is_empty(), "seed {seed}");
    }
}
