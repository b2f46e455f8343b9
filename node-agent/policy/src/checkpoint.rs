//! The node's NodePolicy objects and gateway pods on disk. After a boot with the servers away, pods start with these.
//!
//! A node without policies saves an empty list: a missing file means that they are unknown.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use litek8s_crds::policy::{Id, NodePolicy, NodePolicySpec, NodeRules};
use litek8s_daemon::checkpoint::Checkpoint;
use serde::{Deserialize, Serialize, Serializer};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::compile::digest;
use crate::lookups;
use crate::orphans::checkpoint::OrphanCheckpoint;

const FILE: &str = "network-policy.json";
const GATEWAYS_FILE: &str = "gateway-pods.json";
/// Of [`GATEWAYS_FILE`].
const VERSION: u32 = 1;

/// Objects that form one state. Only their specs are saved.
#[derive(Default)]
pub(crate) struct Objects(pub(crate) Vec<Arc<NodePolicy>>);

impl Serialize for Objects {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.iter().map(|object| &object.spec))
    }
}

/// The pods of this node that may send with the source addresses of others.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct GatewayPods {
    version: u32,
    addresses: BTreeSet<IpAddr>,
}

impl GatewayPods {
    pub(crate) fn new(addresses: BTreeSet<IpAddr>) -> Self {
        Self { version: VERSION, addresses }
    }
}

pub(crate) struct Checkpoints {
    pub(crate) rules: Checkpoint,
    pub(crate) orphans: OrphanCheckpoint,
    pub(crate) lookups: Checkpoint,
    gateways: Checkpoint,
}

impl Checkpoints {
    pub(crate) fn new(state_dir: &Path) -> Self {
        Self {
            rules: Checkpoint::new(state_dir, FILE),
            orphans: OrphanCheckpoint::new(state_dir),
            lookups: lookups::checkpoint(state_dir),
            gateways: Checkpoint::new(state_dir, GATEWAYS_FILE),
        }
    }

    /// The saved rules; `None` without a file.
    pub(crate) fn load(&self) -> anyhow::Result<Option<NodeRules>> {
        Ok(self.load_with_revision()?.map(|(rules, _)| rules))
    }

    /// The saved rules and their [`revision`].
    pub(crate) fn load_with_revision(&self) -> anyhow::Result<Option<(NodeRules, u32)>> {
        let Some(parts) = self.rules.load::<Vec<NodePolicySpec>>()? else { return Ok(None) };
        let misfit = || format!("the parts of {} do not fit together", self.rules.path().display());
        let rules = NodeRules::assemble(&parts).with_context(misfit)?;
        let revision = revision(&parts, &rules);
        Ok(Some((rules, revision)))
    }

    /// The addresses of the saved gateway pods; none if the file cannot be used.
    pub(crate) fn load_gateways(&self) -> BTreeSet<IpAddr> {
        let saved = self.gateways.load::<GatewayPods>().inspect_err(|error| {
            tracing::warn!(%error, "failed to load the gateway pods; after a boot they need a server");
        });
        saved.ok().flatten().filter(|saved| saved.version == VERSION).unwrap_or_default().addresses
    }

    /// Saves each state, and the last one at `shutdown`. Only a change of remote peers may wait.
    pub(crate) async fn run(
        &self,
        states: watch::Receiver<Objects>,
        gateways: watch::Receiver<GatewayPods>,
        shutdown: &CancellationToken,
    ) {
        tokio::join!(
            self.rules.run(states, local_part, shutdown),
            self.gateways.run(gateways, GatewayPods::clone, shutdown)
        );
    }

    /// Saves that the node has no policies, unless there is a file.
    pub(crate) fn create_empty(&self) -> io::Result<()> {
        if self.rules.path().try_exists()? { Ok(()) } else { self.rules.save(&Objects::default()) }
    }

    pub(crate) fn remove(&self) -> io::Result<()> {
        self.rules
            .remove()
            .and(self.gateways.remove())
            .and(self.lookups.remove())
            .and(self.orphans.save(Vec::new()))
    }
}

/// What the kernel's table records of the rules: the policies, and which of the node's pods they name. Each change of
/// that is saved at once. `rules` are assembled from `parts`, whose digests stand for the policies.
pub(crate) fn revision<'a>(parts: impl IntoIterator<Item = &'a NodePolicySpec>, rules: &NodeRules) -> u32 {
    let policies: Id =
        parts.into_iter().filter(|part| !part.policies.is_empty()).map(|part| part.digest).sum();
    digest_with_own_pods(&policies, rules)
}

/// The revision in a table that 0.4.0 has written.
pub(crate) fn revision_of_0_4(rules: &NodeRules) -> u32 {
    digest_with_own_pods(&rules.policies, rules)
}

fn digest_with_own_pods(policies: &impl Serialize, rules: &NodeRules) -> u32 {
    let sets = rules.sets.iter().filter(|(_, set)| !set.pods.is_empty()).map(|(id, set)| (id, &set.pods));
    let json = serde_json::to_string(&(policies, Vec::from_iter(sets))).unwrap_or_default();
    u32::try_from(digest([json]).0 >> u32::BITS).unwrap_or_default()
}

/// The digest of the policies and of the node's own pods.
fn local_part(objects: &Objects) -> Id {
    let parts = objects.0.iter().map(|object| &object.spec);
    parts.filter(|part| !(part.policies.is_empty() && part.pods.is_empty())).map(|part| part.digest).sum()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{policy, spec};

    #[test]
    fn gateway_pods_of_version_1_are_read() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/releases/4e8b520/pod");
        let saved = Checkpoints::new(Path::new(directory)).gateways.load::<GatewayPods>().unwrap();
        assert!(saved == Some(GatewayPods::new(BTreeSet::new())));
    }

    #[test]
    fn the_policies_of_releases_are_read() {
        let releases =
            std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/releases")).unwrap();
        let all = releases.map(|release| release.unwrap().path().join("pod"));
        let directories: Vec<_> = all.filter(|directory| directory.is_dir()).collect();
        assert!(!directories.is_empty());
        for directory in directories {
            let copy = tempfile::tempdir().unwrap();
            std::fs::copy(directory.join(FILE), copy.path().join(FILE)).unwrap();
            let rules = Checkpoints::new(copy.path()).load().unwrap().unwrap();
            assert_eq!(rules.policies.len(), 1);
            assert!(rules.pods.values().any(|pod| pod.name == "running"), "{rules:?}");
        }
    }

    #[test]
    fn the_revision_follows_policies_and_own_pods_but_no_remote_peer() {
        let of = |digest: u64, member: Value| {
            let policies = vec![policy("web", 2, json!({"ingress": []}))];
            let parts =
                [NodePolicySpec { digest: Id(digest), state: Id(digest), ..spec(policies, vec![member]) }];
            revision(&parts, &NodeRules::assemble(&parts).unwrap())
        };
        let peer = |address: &str| json!({"set": Id(9), "addresses": [address]});
        let first = of(1, peer("10.42.1.2"));
        assert_eq!(of(1, peer("10.42.1.3")), first);
        assert_ne!(of(2, peer("10.42.1.2")), first);
        assert_ne!(of(1, json!({"set": Id(9), "pods": ["pod-3"]})), first);
    }

    #[tokio::test]
    async fn the_last_state_comes_back_and_a_missing_or_damaged_file_is_not_an_empty_one() {
        let directory = tempfile::tempdir().unwrap();
        let checkpoints = Checkpoints::new(directory.path());
        assert_eq!(checkpoints.load().unwrap(), None);
        checkpoints.create_empty().unwrap();
        assert_eq!(checkpoints.load().unwrap(), Some(NodeRules::default()));
        for damaged in ["", "\0\0\0", "[{"] {
            std::fs::write(checkpoints.rules.path(), damaged).unwrap();
            checkpoints.create_empty().unwrap();
            assert!(format!("{:#}", checkpoints.load().unwrap_err()).contains(FILE));
        }

        let (states, gateways) = (watch::Sender::default(), watch::Sender::default());
        let shutdown = CancellationToken::new();
        let saves = checkpoints.run(states.subscribe(), gateways.subscribe(), &shutdown);
        let spec = NodePolicySpec { digest: Id(7), state: Id(7), ..Default::default() };
        let addresses = BTreeSet::from([IpAddr::from([10, 42, 0, 5])]);
        states.send_replace(Objects(vec![Arc::new(NodePolicy::new("part", spec))]));
        gateways.send_replace(GatewayPods::new(addresses.clone()));
        shutdown.cancel();
        saves.await;
        assert_eq!(checkpoints.load().unwrap().unwrap().state, Id(7));
        assert_eq!(checkpoints.load_gateways(), addresses);

        checkpoints.remove().unwrap();
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
