//! A Job whose pods this test finishes, as nodes would. However often the leader changes, each pod must count once, and
//! there must not be more pods than the Job wants.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use litek8s_checker::history::{Event, Kind};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::clients::Endpoint;
use super::{Arena, HEALING};

/// The number of pods that have to succeed, and how many of them run at the same time.
const COMPLETIONS: usize = 100;
const PARALLEL: usize = 4;
/// Selects the Job's pods.
const OWN: &str = "labelSelector=app%3Dwork";
/// The pause between two checks.
const PAUSE: Duration = Duration::from_millis(200);

/// The Job, and the task that finishes its pods.
pub(super) struct Work {
    job: String,
    at: Endpoint,
    finishing: JoinHandle<()>,
}

impl Drop for Work {
    fn drop(&mut self) {
        self.finishing.abort();
    }
}

impl Work {
    pub(super) async fn start(arena: &Arena, namespace: &str) -> Result<Self> {
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "work", "image": "work"}]});
        let object = json!({"metadata": {"name": "work"}, "spec": {
            "completions": COMPLETIONS, "parallelism": PARALLEL,
            "template": {"metadata": {"labels": {"app": "work"}}, "spec": pod}}});
        let jobs = format!("/apis/batch/v1/namespaces/{namespace}/jobs");
        let made = arena.balanced.call("POST", &jobs, &object).await;
        made.map_err(|answer| anyhow::anyhow!("no Job: {answer:?}"))?;
        let pods = format!("/api/v1/namespaces/{namespace}/pods");
        let at = arena.balanced.clone();
        let finishing = tokio::spawn(finish(at.clone(), pods));
        Ok(Self { job: format!("{jobs}/work"), at, finishing })
    }

    /// Waits until the Job is complete, and has counted each pod once.
    pub(super) async fn finish(self) -> Result<()> {
        let begun = Instant::now();
        let status = loop {
            let status =
                self.at.call("GET", &self.job, &Value::Null).await.unwrap_or_default()["status"].take();
            if !status["completionTime"].is_null() {
                break status;
            }
            ensure!(begun.elapsed() < HEALING, "the Job does not end: {status}");
            tokio::time::sleep(PAUSE).await;
        };
        ensure!(status["succeeded"] == COMPLETIONS, "{COMPLETIONS} pods were wanted: {status}");
        Ok(())
    }
}

/// Checks, by the changes of all pods, that the Job had exactly as many as it wanted.
pub(super) fn check(pods: &[Event]) -> Result<()> {
    let made =
        pods.iter().filter(|event| event.kind == Kind::Added && event.key.starts_with("work-")).count();
    ensure!(made == COMPLETIONS, "{made} pods were made for {COMPLETIONS} completions");
    println!("a Job of {COMPLETIONS} pods is complete");
    Ok(())
}

/// Marks one pod after another as succeeded.
async fn finish(at: Endpoint, pods: String) {
    loop {
        let list = at.call("GET", &format!("{pods}?{OWN}"), &Value::Null).await;
        let mut list = list.unwrap_or_default();
        let runs =
            |pod: &&mut Value| pod["status"]["phase"] != "Succeeded" && pod["status"]["phase"] != "Failed";
        if let Some(pod) = list["items"].as_array_mut().into_iter().flatten().find(runs) {
            pod["status"]["phase"] = json!("Succeeded");
            let path = format!("{pods}/{}/status", pod["metadata"]["name"].as_str().unwrap_or_default());
            // A failed update is repeated in the next round.
            drop(at.call("PUT", &path, pod).await);
        }
        tokio::time::sleep(PAUSE).await;
    }
}
