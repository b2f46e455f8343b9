//! State that an agent saves for its successor. With the last known Nodes, a rebooted machine finds its peers while the
//! API is away, which may be reachable only through one of them. With the ports opened by hole punching, sessions with
//! those peers continue.

use std::path::Path;

use k8s_openapi::api::core::v1::Node;
use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_plan::mesh::{External, MeshNode, Rewritten};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::members::Seen;

const NODES: &str = "last-known-nodes.json";
const PORTS: &str = "punched-ports.json";

/// The saved Nodes and punched ports.
pub(super) struct LastKnown {
    nodes: Kept<Vec<Node>>,
    ports: Kept<Rewritten>,
    /// The keys, networks, endpoints and MeshPeers of the members, and whether they trust their LAN, as last seen.
    members: Vec<(MeshNode, Vec<External>, bool)>,
}

impl LastKnown {
    pub(super) fn at(state_dir: &Path) -> Self {
        Self {
            nodes: Kept::open(Checkpoint::new(state_dir, NODES), |nodes: &Vec<Node>| {
                nodes
                    .iter()
                    .map(Seen::of)
                    .filter_map(|seen| Some((seen.member?.node, seen.external_peers, seen.trusts_lan)))
                    .collect::<Vec<_>>()
            }),
            ports: Kept::open(Checkpoint::new(state_dir, PORTS), Rewritten::clone),
            members: Vec::new(),
        }
    }

    /// Whether an earlier agent saved its Nodes.
    pub(super) fn is_at(state_dir: &Path) -> bool {
        state_dir.join(NODES).exists()
    }

    /// The Nodes that an earlier agent knew.
    pub(super) fn nodes(&self) -> Vec<Seen> {
        self.nodes.0.borrow().iter().map(Seen::of).collect()
    }

    /// The ports that an earlier agent opened by hole punching.
    pub(super) fn ports(&self) -> Rewritten {
        self.ports.0.borrow().clone()
    }

    /// Saves the Nodes if a member has come or gone, or has another key, network or endpoint: without these a rebooted
    /// node cannot reach it. Likewise for its MeshPeers and its trust in the LAN, so that no boot admits what was
    /// revoked. Reports change often, and
    /// can wait for [`Self::save_nodes`].
    pub(super) fn save_if_members_changed<'a>(&mut self, nodes: impl Iterator<Item = &'a Seen>) {
        let nodes: Vec<&Seen> = nodes.collect();
        let members = || {
            nodes
                .iter()
                .filter_map(|node| Some((&node.member.as_ref()?.node, &node.external_peers, node.trusts_lan)))
        };
        if members().ne(self.members.iter().map(|(node, peers, trusts)| (node, peers, *trusts))) {
            self.members =
                members().map(|(node, peers, trusts)| (node.clone(), peers.clone(), trusts)).collect();
            self.save_nodes(nodes.into_iter());
        }
    }

    /// Saves the Nodes if they changed.
    pub(super) fn save_nodes<'a>(&self, nodes: impl Iterator<Item = &'a Seen>) {
        self.nodes.keep(nodes.map(|node| node.said.clone()).collect());
    }

    /// Saves the punched ports if they changed.
    pub(super) fn save_ports(&self, ports: Rewritten) {
        self.ports.keep(ports);
    }
}

/// The contents of a file. A separate task writes them, so that a slow disk delays nothing else.
struct Kept<T>(watch::Sender<T>);

impl<T: Default + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static> Kept<T> {
    /// Reads the file. One that is missing or damaged counts as empty. A change of `urgent_part` is written at once.
    fn open<U: PartialEq + Send + Sync + 'static>(checkpoint: Checkpoint, urgent_part: fn(&T) -> U) -> Self {
        let saved = checkpoint.load::<T>().unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to load the saved mesh state, ignoring it");
            None
        });
        let (sender, values) = watch::channel(saved.unwrap_or_default());
        // The task ends with the sender.
        tokio::spawn(async move { checkpoint.run(values, urgent_part, &CancellationToken::new()).await });
        Self(sender)
    }

    fn keep(&self, value: T) {
        self.0.send_if_modified(|known| std::mem::replace(known, value) != *known);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn an_agent_finds_what_the_last_one_knew_of_the_mesh_and_nothing_else() {
        let directory = tempfile::tempdir().unwrap();
        let node: Node = serde_json::from_value(json!({
            "metadata": {"name": "a", "creationTimestamp": "1970-01-01T00:01:00Z", "annotations": {
                "litek8s.dev/wireguard-public-key": "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=", "secret": "x"},
                "labels": {"litek8s.dev/relay": "true", "zone": "x"}},
            "spec": {"podCIDRs": ["10.42.1.0/24"]},
        }))
        .unwrap();
        let seen = Seen::of(&node);
        let first = LastKnown::at(directory.path());
        assert_eq!((first.nodes(), first.ports()), (vec![], Rewritten::new()));
        let ports = Rewritten::from([("a".to_owned(), ("198.51.100.1:4000".parse().unwrap(), 20_000))]);
        first.save_nodes([&seen].into_iter());
        first.save_ports(ports.clone());
        await_saved(directory.path(), |next| next.nodes().len() == 1 && next.ports().len() == 1).await;
        let next = LastKnown::at(directory.path());
        assert_eq!((next.nodes(), next.ports()), (vec![seen], ports));
        let text = std::fs::read_to_string(directory.path().join(NODES)).unwrap();
        assert!(!text.contains("secret") && !text.contains("zone"), "{text}");
    }

    #[tokio::test]
    async fn a_new_member_is_saved_at_once_also_during_a_write_and_its_reports_are_not() {
        let seen = |name: &str, peers: &str| {
            let annotations = json!({
                "litek8s.dev/wireguard-public-key": "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=",
                "litek8s.dev/wireguard-peers": peers,
            });
            Seen::of(
                &serde_json::from_value(json!({"metadata": {"name": name, "annotations": annotations}}))
                    .unwrap(),
            )
        };
        let directory = tempfile::tempdir().unwrap();
        let mut last = LastKnown::at(directory.path());
        let both = [seen("a", ""), seen("b", "")];
        last.save_if_members_changed(both[..1].iter());
        tokio::task::yield_now().await;
        last.save_if_members_changed(both.iter());
        await_saved(directory.path(), |next| next.nodes() == both).await;

        last.save_if_members_changed([seen("a", ""), seen("b", "other")].iter());
        assert_eq!(last.nodes(), both);
    }

    #[tokio::test]
    async fn the_file_of_a_release_opens_and_a_damaged_one_is_empty() {
        let directory = tempfile::tempdir().unwrap();
        let released = include_str!("../../../compat/releases/8abd311/pod/last-known-nodes.json");
        for (text, opens) in [(released, true), ("", false), ("\0\0\0\0", false)] {
            std::fs::write(directory.path().join(NODES), text).unwrap();
            let nodes = LastKnown::at(directory.path()).nodes();
            assert_eq!(nodes.iter().any(|node| node.member.is_some()), opens);
        }
    }

    async fn await_saved(directory: &Path, is_saved: impl Fn(&LastKnown) -> bool) {
        let polling = async {
            while !is_saved(&LastKnown::at(directory)) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), polling).await.unwrap();
    }
}
