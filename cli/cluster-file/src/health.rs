//! Checks after a step that the cluster is as healthy as it was before.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use litek8s_daemon::outln;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::api::Api;
use crate::state::{self, State};

const PATIENCE: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(500);
const PROGRESS: Duration = Duration::from_secs(10);

/// What must be healthy after a step.
#[derive(Default)]
pub(crate) struct Expected {
    pub(crate) members: BTreeSet<String>,
    pub(crate) nodes: BTreeSet<String>,
    /// The nodes that must report the version, which shows that their status is not an old one.
    pub(crate) restarted: BTreeSet<String>,
    pub(crate) version: String,
    /// A node, and the UIDs of its pods that were ready.
    pods: Option<(String, BTreeSet<String>)>,
}

impl Expected {
    /// Those of the `watched` machines that are healthy now, and the ready pods of `node`.
    pub(crate) async fn as_now(api: &Api, watched: &BTreeSet<String>, node: Option<&str>) -> Result<Self> {
        let state = retry("the API", async || api.state().await).await?;
        let mut expected = Self {
            members: watched.iter().filter(|it| is_healthy_member(&state, it)).cloned().collect(),
            nodes: watched
                .iter()
                .filter(|it| state.nodes.get(*it).is_some_and(|it| it.is_ready))
                .cloned()
                .collect(),
            ..Self::default()
        };
        if let Some(node) = node {
            let pods = api.pods_on(node).await?;
            let ready = pods
                .iter()
                .filter(|pod| state::is_ready(pod))
                .map(|pod| state::text(&pod["metadata"]["uid"]));
            expected.pods = Some((node.to_owned(), ready.collect()));
        }
        Ok(expected)
    }

    pub(crate) async fn wait(&self, api: &Api) -> Result<()> {
        retry("the cluster to be healthy", async || {
            let pods = match &self.pods {
                Some((node, _)) => api.pods_on(node).await?,
                None => Vec::new(),
            };
            match self.problems(&api.state().await?, &pods).as_slice() {
                [] => Ok(()),
                problems => bail!("{}", problems.join(", ")),
            }
        })
        .await
    }

    fn problems(&self, state: &State, pods: &[Value]) -> Vec<String> {
        let members = self.members.iter().filter(|name| !is_healthy_member(state, name));
        let mut problems: Vec<String> = members.map(|name| format!("{name} is not a live voter")).collect();
        for name in self.nodes.union(&self.restarted) {
            match state.nodes.get(name).filter(|node| node.is_ready) {
                None => problems.push(format!("the node {name} is not Ready")),
                Some(node) if self.restarted.contains(name) && !node.version.contains(&self.version) => {
                    problems.push(format!("the node {name} still reports {}", node.version));
                }
                Some(_) => {}
            }
        }
        for pod in pods {
            let metadata = &pod["metadata"];
            let was_ready =
                self.pods.as_ref().is_some_and(|(_, uids)| uids.contains(&state::text(&metadata["uid"])));
            let is_ending =
                metadata["deletionTimestamp"].is_string() || pod["status"]["phase"] == "Succeeded";
            // The pod of a Job ends by itself, well or badly, whatever happens to its node's daemon.
            let is_job = matches!(pod["spec"]["restartPolicy"].as_str(), Some("Never" | "OnFailure"));
            if was_ready && !is_ending && !is_job && !state::is_ready(pod) {
                let [namespace, name] = ["namespace", "name"].map(|field| state::text(&metadata[field]));
                problems.push(format!("the pod {namespace}/{name} is no longer ready"));
            }
        }
        problems
    }
}

fn is_healthy_member(state: &State, name: &str) -> bool {
    state.members.get(name).is_some_and(state::Member::is_healthy)
}

/// Repeats `attempt` for up to three minutes, and shows why it is waiting.
pub(crate) async fn retry<T>(awaited: &str, attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    retry_within(PATIENCE, awaited, attempt).await
}

pub(crate) async fn retry_within<T>(
    patience: Duration,
    awaited: &str,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let (started, mut shown) = (Instant::now(), Instant::now());
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) if error.is::<crate::session::Lost>() => return Err(error),
            Err(error) => error,
        };
        if started.elapsed() > patience {
            return Err(error.context(format!("waited {} s for {awaited}", patience.as_secs())));
        }
        if shown.elapsed() > PROGRESS {
            outln!("waiting for {awaited}: {}", format!("{error:#}").replace('\n', " "));
            shown = Instant::now();
        }
        sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::state::{Member, Node};

    #[test]
    fn only_what_was_healthy_before_can_stop_a_run() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let node =
            |is_ready, version: &str| Node { is_ready, version: version.to_owned(), ..Node::default() };
        let member = |live, role: &str| Member { live, role: role.to_owned(), ..Member::default() };
        let pod = |uid, phase| json!({"metadata": {"uid": uid, "namespace": "a", "name": uid}, "status": {"phase": phase}});
        let job = |uid, phase, policy| {
            let mut job = pod(uid, phase);
            job["spec"] = json!({"restartPolicy": policy});
            job
        };
        let expected = Expected {
            members: names(&["good", "new"]),
            nodes: names(&["good", "broken"]),
            restarted: names(&["stale"]),
            version: "0.4.0".to_owned(),
            pods: Some(("stale".to_owned(), names(&["crashed", "done", "deleted", "job", "retried"]))),
        };
        let members = [
            ("good", member(true, "leader")),
            ("new", member(true, "learner")),
            ("off", member(false, "voter")),
        ];
        let nodes = [
            ("good", node(true, "0.3.0")),
            ("broken", node(false, "")),
            ("stale", node(true, "0.3.0")),
            ("off", node(false, "")),
        ];
        let state = State {
            members: members.map(|(name, it)| (name.to_owned(), it)).into(),
            nodes: nodes.map(|(name, it)| (name.to_owned(), it)).into(),
            ..State::default()
        };
        assert_eq!(
            expected.problems(
                &state,
                &[
                    pod("crashed", "Running"),
                    pod("done", "Succeeded"),
                    pod("never", "Pending"),
                    job("job", "Failed", "Never"),
                    job("retried", "Running", "OnFailure")
                ]
            ),
            [
                "new is not a live voter",
                "the node broken is not Ready",
                "the node stale still reports 0.3.0",
                "the pod a/crashed is no longer ready"
            ]
        );
    }
}
