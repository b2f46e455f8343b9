//! Decides which of the nodes that want a layer downloads it. Pure.
//!
//! A node marks the layer as wanted, asks its contacts, and decides. A question also tells the asked node that the asking one
//! wants the layer. So of any two nodes, one learns the other's decision, or both know of each other and the lower name wins.
//!
//! A node follows only a node that has or downloads the layer, or a waiting node with a lower name, so no circle forms.

use std::collections::{BTreeMap, BTreeSet};

use litek8s_image::Digest;
use serde::{Deserialize, Serialize};

/// How far a node is with a layer, the best source first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Stage {
    Complete,
    /// It gets the layer from the registry.
    Downloading,
    /// It has not decided yet, or follows another node.
    Waiting,
    Absent,
}

/// What one pull knows of the other nodes.
#[derive(Debug, Default)]
pub(super) struct Election {
    /// The nodes that have or pull something from the repository.
    contacts: BTreeSet<String>,
    /// The nodes that this pull no longer asks.
    failed: BTreeSet<String>,
    layers: BTreeMap<Digest, Layer>,
}

#[derive(Debug, Default)]
struct Layer {
    is_downloading: bool,
    /// The nodes that have asked for the layer since this node began to ask.
    rivals: BTreeSet<String>,
}

impl Election {
    pub(super) fn meet(&mut self, node: &str) {
        self.contacts.insert(node.to_owned());
    }

    /// Stops asking `node`. Returns whether that is new.
    pub(super) fn exclude(&mut self, node: &str) -> bool {
        self.failed.insert(node.to_owned())
    }

    pub(super) fn failures(&self) -> usize {
        self.failed.len()
    }

    /// Marks a layer as wanted, and returns the nodes to ask.
    pub(super) fn want(&mut self, digest: Digest) -> Vec<String> {
        self.layers.insert(digest, Layer::default());
        self.contacts.difference(&self.failed).cloned().collect()
    }

    pub(super) fn is_wanted(&self, digest: Digest) -> bool {
        self.layers.contains_key(&digest)
    }

    /// Answers a node that wants the layer.
    pub(super) fn answer(&mut self, node: &str, digest: Digest) -> Stage {
        self.meet(node);
        let Some(layer) = self.layers.get_mut(&digest) else { return Stage::Absent };
        layer.rivals.insert(node.to_owned());
        if layer.is_downloading { Stage::Downloading } else { Stage::Waiting }
    }

    /// The nodes to take the layer from, the best first. If there is none, this node now counts as downloading it.
    pub(super) fn decide(
        &mut self,
        own: &str,
        digest: Digest,
        mut answers: BTreeMap<String, Stage>,
    ) -> Vec<(String, Stage)> {
        let layer = self.layers.entry(digest).or_default();
        for rival in &layer.rivals {
            let stage = answers.entry(rival.clone()).or_insert(Stage::Waiting);
            *stage = Stage::Waiting.min(*stage);
        }
        answers.retain(|node, stage| {
            !self.failed.contains(node)
                && (*stage < Stage::Waiting || (*stage == Stage::Waiting && node.as_str() < own))
        });
        layer.is_downloading = answers.is_empty();
        let mut sources = Vec::from_iter(answers);
        // The hash spreads the load over the nodes that have the layer. The others stay in the order of their names.
        let spread = |node: &str| Digest::of(format!("{own} {node} {digest}").as_bytes());
        sources
            .sort_by_cached_key(|(node, stage)| (*stage, (*stage == Stage::Complete).then(|| spread(node))));
        sources
    }

    /// Records that this node turns to the registry.
    pub(super) fn download(&mut self, digest: Digest) {
        self.layers.entry(digest).or_default().is_downloading = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 4] = ["a", "b", "c", "d"];

    /// One node's pull of one layer, in the steps between which another node can act.
    #[derive(Default)]
    struct Pull {
        election: Election,
        /// The number of neighbours that it has told of its pull.
        told: Option<usize>,
        to_ask: Option<Vec<String>>,
        answers: BTreeMap<String, Stage>,
        sources: Option<Vec<(String, Stage)>>,
    }

    fn index(name: &str) -> usize {
        NAMES.iter().position(|it| *it == name).unwrap()
    }

    fn step(pulls: &mut [Pull], own: usize, digest: Digest) {
        let name = NAMES[own];
        match pulls[own].told {
            None => pulls[own].told = Some(0),
            Some(other) if other < NAMES.len() => {
                if other != own && pulls[other].told.is_some() {
                    pulls[other].election.meet(name);
                    pulls[own].election.meet(NAMES[other]);
                }
                pulls[own].told = Some(other + 1);
            }
            Some(_) => match pulls[own].to_ask.as_mut().map(Vec::pop) {
                None => pulls[own].to_ask = Some(pulls[own].election.want(digest)),
                Some(Some(other)) => {
                    let stage = pulls[index(&other)].election.answer(name, digest);
                    pulls[own].answers.insert(other, stage);
                }
                Some(None) => {
                    let pull = &mut pulls[own];
                    pull.sources = Some(pull.election.decide(name, digest, pull.answers.clone()));
                }
            },
        }
    }

    #[test]
    fn in_any_order_of_events_one_node_downloads_and_the_others_lead_to_it() {
        let digest = Digest::of(b"layer");
        for seed in 0..3000_u64 {
            let (mut pulls, mut random) = (NAMES.map(|_| Pull::default()), seed);
            loop {
                let undecided = Vec::from_iter((0..NAMES.len()).filter(|own| pulls[*own].sources.is_none()));
                if undecided.is_empty() {
                    break;
                }
                random =
                    random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                step(&mut pulls, undecided[usize::from(random.to_be_bytes()[0]) % undecided.len()], digest);
            }
            let source = |own: usize| Some(index(&pulls[own].sources.as_ref()?.first()?.0));
            let ends = BTreeSet::from_iter(
                (0..NAMES.len())
                    .map(|own| std::iter::successors(Some(own), |own| source(*own)).take(5).last().unwrap()),
            );
            assert!(
                ends.len() == 1 && ends.iter().all(|end| source(*end).is_none()),
                "seed {seed}: {ends:?}"
            );
        }
    }

    #[test]
    fn a_node_that_has_the_layer_comes_first_and_a_failed_one_never() {
        let (mut election, digest) = (Election::default(), Digest::of(b"layer"));
        election.exclude("broken");
        let answers = [
            ("a", Stage::Waiting),
            ("b", Stage::Absent),
            ("broken", Stage::Complete),
            ("x", Stage::Waiting),
            ("y", Stage::Downloading),
            ("z", Stage::Complete),
        ];
        let sources =
            election.decide("m", digest, answers.map(|(node, stage)| (node.to_owned(), stage)).into());
        assert_eq!(Vec::from_iter(sources.iter().map(|(node, _)| node)), ["z", "y", "a"]);
    }
}
