//! A ReplicaSet whose pods are deleted continuously. The leader's controller replaces them, and a deposed leader must
//! not.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use litek8s_checker::history::Event;
use litek8s_checker::replicas;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::clients::Endpoint;
use super::{Arena, HEALING};

/// The wanted number of pods.
const WANTED: usize = 4;
/// Selects the ReplicaSet's pods.
const OWN: &str = "labelSelector=app%3Dkept";
/// The pause between two deletions.
const PAUSE: Duration = Duration::from_millis(150);

/// The ReplicaSet, and the task that deletes its pods.
pub(super) struct Kept {
    pods: String,
    at: Endpoint,
    deleting: JoinHandle<usize>,
}

impl Kept {
    pub(super) async fn start(arena: &Arena, namespace: &str, end: Arc<AtomicBool>) -> Result<Self> {
        let labels = json!({"app": "kept"});
        let spec = json!({"containers": [{"name": "kept", "image": "kept"}]});
        let object = json!({"metadata": {"name": "kept"}, "spec": {
            "replicas": WANTED, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec}}});
        let path = format!("/apis/apps/v1/namespaces/{namespace}/replicasets");
        let made = arena.balanced.call("POST", &path, &object).await;
        made.map_err(|answer| anyhow::anyhow!("no ReplicaSet: {answer:?}"))?;
        let (pods, at) = (format!("/api/v1/namespaces/{namespace}/pods"), arena.balanced.clone());
        let deleting = tokio::spawn(delete(at.clone(), pods.clone(), end));
        Ok(Self { pods, at, deleting })
    }

    /// Waits until the ReplicaSet has enough pods again.
    pub(super) async fn finish(self) -> Result<()> {
        let deleted = self.deleting.await?;
        ensure!(deleted > 0, "nobody deleted a pod");
        let begun = Instant::now();
        while names(&self.at, &self.pods).await.len() != WANTED {
            ensure!(begun.elapsed() < HEALING, "the ReplicaSet does not get its pods");
            tokio::time::sleep(PAUSE).await;
        }
        println!("{deleted} pods deleted");
        Ok(())
    }
}

/// Checks, by the changes of all pods, that the ReplicaSet never had too many.
pub(super) fn check(pods: &[Event]) -> Result<()> {
    let own: Vec<Event> = pods.iter().filter(|event| event.key.starts_with("kept-")).cloned().collect();
    ensure!(!own.is_empty(), "no events of the ReplicaSet's pods");
    Ok(replicas::check(&own, WANTED)?)
}

async fn names(at: &Endpoint, pods: &str) -> Vec<String> {
    let list = at.call("GET", &format!("{pods}?{OWN}"), &Value::Null).await.unwrap_or_default();
    let name = |pod: &Value| pod["metadata"]["name"].as_str().map(str::to_owned);
    list["items"].as_array().into_iter().flatten().filter_map(name).collect()
}

/// Deletes one pod after another, and returns how many.
async fn delete(at: Endpoint, pods: String, end: Arc<AtomicBool>) -> usize {
    let mut deleted = 0;
    while !end.load(Ordering::Relaxed) {
        if let Some(name) = names(&at, &pods).await.first() {
            deleted += usize::from(at.call("DELETE", &format!("{pods}/{name}"), &json!({})).await.is_ok());
        }
        tokio::time::sleep(PAUSE).await;
    }
    deleted
}
