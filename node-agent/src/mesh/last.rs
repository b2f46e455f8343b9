//! State that an agent saves for its successor. With the last known Nodes, a rebooted machine finds its peers while the
//! API is away, which may be reachable only through one of them. With the ports opened by hole punching, sessions with
//! those peers continue.

use std::path::{Path, PathBuf};

use futures::FutureExt;
use k8s_openapi::api::core::v1::Node;
use litek8s_daemon::files;
use litek8s_plan::mesh::Rewritten;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::JoinHandle;

use super::members::Seen;

const NODES: &str = "last-known-nodes.json";
const PORTS: &str = "punched-ports.json";

/// The saved Nodes and punched ports.
pub(super) struct LastKnown {
    nodes: Kept<Vec<Node>>,
    ports: Kept<Rewritten>,
}

impl LastKnown {
    pub(super) fn at(state_dir: &Path) -> Self {
        Self { nodes: Kept::at(state_dir.join(NODES)), ports: Kept::at(state_dir.join(PORTS)) }
    }

    /// Whether an earlier agent saved its Nodes.
    pub(super) fn is_at(state_dir: &Path) -> bool {
        state_dir.join(NODES).exists()
    }

    /// The Nodes that an earlier agent knew.
    pub(super) fn nodes(&self) -> Vec<Seen> {
        self.nodes.written.iter().map(Seen::of).collect()
    }

    /// The ports that an earlier agent opened by hole punching.
    pub(super) fn ports(&self) -> Rewritten {
        self.ports.written.clone()
    }

    /// Saves the Nodes if they changed. A write that is still running is not repeated at once, so this has to be called
    /// regularly.
    pub(super) fn save_nodes<'a>(&mut self, nodes: impl Iterator<Item = &'a Seen>) {
        self.nodes.keep(nodes.map(|node| node.said.clone()).collect());
    }

    /// Saves the punched ports, under the same conditions as [`Self::save_nodes`].
    pub(super) fn save_ports(&mut self, ports: Rewritten) {
        self.ports.keep(ports);
    }
}

/// A file and its contents.
struct Kept<T> {
    path: PathBuf,
    written: T,
    /// The write in progress. It runs in a separate task, so that a slow disk delays nothing else.
    writing: Option<(T, JoinHandle<bool>)>,
}

impl<T: Default + PartialEq + Serialize + DeserializeOwned> Kept<T> {
    /// Reads the file. One that is missing or unreadable counts as empty.
    fn at(path: PathBuf) -> Self {
        let text = files::read_if_exists(&path).ok().flatten();
        let read = text.and_then(|text| {
            let read = serde_json::from_str(&text);
            read.inspect_err(|error| tracing::warn!(path = %path.display(), %error, "failed to parse the saved mesh state, ignoring it")).ok()
        });
        Self { path, written: read.unwrap_or_default(), writing: None }
    }

    fn keep(&mut self, value: T) {
        if let Some((being, mut writing)) = self.writing.take() {
            match (&mut writing).now_or_never() {
                None => {
                    self.writing = Some((being, writing));
                    return;
                }
                Some(Ok(true)) => self.written = being,
                Some(_) => {}
            }
        }
        if value == self.written {
            return;
        }
        let (path, text) = (self.path.clone(), serde_json::to_vec(&value));
        let write = move || {
            let written =
                text.map_err(std::io::Error::other).and_then(|text| files::write_private(&path, &text));
            if let Err(error) = &written {
                tracing::warn!(path = %path.display(), %error, "failed to save the mesh state, continuing");
            }
            written.is_ok()
        };
        self.writing = Some((value, tokio::task::spawn_blocking(write)));
    }
}

#[cfg(test)]
mod tests {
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
        let mut first = LastKnown::at(directory.path());
        assert_eq!((first.nodes(), first.ports()), (vec![], Rewritten::new()));
        let ports = Rewritten::from([("a".to_owned(), ("198.51.100.1:4000".parse().unwrap(), 20_000))]);
        let done = |last: &LastKnown| last.nodes.written.len() == 1 && last.ports.written.len() == 1;
        while !done(&first) {
            first.save_nodes([&seen].into_iter());
            first.save_ports(ports.clone());
            tokio::task::yield_now().await;
        }
        let next = LastKnown::at(directory.path());
        assert_eq!((next.nodes(), next.ports()), (vec![seen], ports));
        let text = std::fs::read_to_string(directory.path().join(NODES)).unwrap();
        assert!(!text.contains("secret") && !text.contains("zone"), "{text}");
    }
}
