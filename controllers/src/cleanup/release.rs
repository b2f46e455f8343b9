//! The first steps of `helm uninstall`: stops a release's controllers, and has its agents clean their nodes. If that
//! would leave new pods without a network, it refuses before it changes anything.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::withdraw::{find, items};
use crate::runtime::few;

/// Annotation of the chart's DaemonSet, by the user: with `true`, `helm uninstall` proceeds where it would refuse.
const FORCE: &str = "netwrangler.dev/force-uninstall";
const CLEANUP: &str = "--cleanup";
/// Helm waits for five minutes.
const TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// `name` is the prefix of the release's objects.
pub(super) async fn stop(client: &Client, namespace: &str, name: &str) -> anyhow::Result<()> {
    let api = |kind: &ApiResource| Api::<DynamicObject>::namespaced_with(client.clone(), namespace, kind);
    let apps = |kind| api(&ApiResource::from_gvk(&GroupVersionKind::gvk("apps", "v1", kind)));
    let (agent, pods) = (format!("{name}-agent"), api(&super::resource::<Pod>()));
    let daemon_set = apps("DaemonSet").get(&agent).await.with_context(|| {
        format!("failed to read the DaemonSet {namespace}/{agent}; `helm uninstall --no-hooks` leaves the nodes as they are")
    })?;
    let agents = || async {
        let mut all = pods.list(&ListParams::default()).await.context("failed to list the agents")?.items;
        all.retain(|pod| {
            pod.owner_references().iter().any(|owner| Some(&owner.uid) == daemon_set.metadata.uid.as_ref())
        });
        anyhow::Ok(all)
    };
    let used: BTreeSet<String> = agents().await?.iter().filter_map(node_of).collect();
    let nodes = Api::<DynamicObject>::all_with(client.clone(), &super::resource::<Node>());
    let (mut waiting, mut absent) = (Vec::new(), Vec::new());
    for node in nodes.list(&ListParams::default()).await.context("failed to list the Nodes")? {
        if used.contains(&node.name_any()) {
            if is_ready(&node.data) { &mut waiting } else { &mut absent }.push(node.name_any());
        }
    }
    let template = &daemon_set.data["spec"]["template"];
    if let Some(why) = refusal(&arguments(template), &absent) {
        ensure!(
            daemon_set.annotations().get(FORCE).is_some_and(|value| value == "true"),
            "nothing was uninstalled, because {why}. To uninstall anyway, run `kubectl --namespace \
             {namespace} annotate daemonset {agent} {FORCE}=true` and try again"
        );
    }

    let (parameters, no_replicas) = (PatchParams::default(), Patch::Merge(json!({"spec": {"replicas": 0}})));
    match apps("Deployment").patch(&format!("{name}-controllers"), &parameters, &no_replicas).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => {}
        stopped => drop(stopped.context("failed to stop the controllers")?),
    }
    let patched = apps("DaemonSet").patch(&agent, &parameters, &Patch::Strategic(cleaning(template))).await;
    patched.context("failed to start the agents' cleanup")?;
    let deadline = Instant::now() + TIMEOUT;
    while !waiting.is_empty() {
        ensure!(
            Instant::now() < deadline,
            "these nodes are not clean yet: {}; check their pods in the DaemonSet {namespace}/{agent}, \
             and try again",
            few(&waiting)
        );
        sleep(POLL_INTERVAL).await;
        match agents().await {
            Ok(all) => {
                let done =
                    all.iter().filter(|pod| is_ready(&pod.data) && arguments(&pod.data).contains(&CLEANUP));
                done.filter_map(node_of).for_each(|clean| waiting.retain(|node| *node != clean));
            }
            Err(error) => {
                tracing::warn!(
                    error = format!("{error:#}"),
                    retry = true,
                    "failed to follow the cleanup, retrying"
                )
            }
        }
    }
    Ok(())
}

/// `absent` are the nodes that have an agent and are not ready.
fn refusal(arguments: &[&str], absent: &[String]) -> Option<String> {
    if arguments.contains(&"--mesh=true") {
        return Some(
            "this release is the cluster's pod network, and all pods would lose their network connection"
                .to_owned(),
        );
    }
    (!absent.is_empty()).then(|| {
        format!("nodes that are not ready would keep the agent's rules until they reboot: {}", few(absent))
    })
}

/// The patch that does what the chart's `agent.cleanup` does.
fn cleaning(template: &Value) -> Value {
    let arguments = Vec::from_iter(
        arguments(template).into_iter().map(|one| if one == "--in-cluster" { CLEANUP } else { one }),
    );
    json!({"spec": {
        "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "100%", "maxSurge": 0}},
        "template": {"spec": {"containers": [{"name": "agent", "args": arguments}]}},
    }})
}

/// Those of the agent in a pod, or in a template of pods.
fn arguments(pod: &Value) -> Vec<&str> {
    let agent = items(&pod["spec"]["containers"]).filter(|container| container["name"] == "agent");
    agent.flat_map(|container| items(&container["args"])).filter_map(Value::as_str).collect()
}

fn node_of(pod: &DynamicObject) -> Option<String> {
    pod.data["spec"]["nodeName"].as_str().map(str::to_owned)
}

fn is_ready(object: &Value) -> bool {
    find(object, "Ready").is_some_and(|condition| condition["status"] == "True")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pod_network_and_an_absent_node_are_refused() {
        assert_eq!(refusal(&["agent"], &[]), None);
        assert!(refusal(&["agent", "--mesh=true"], &[]).unwrap().contains("pod network"));
        assert!(refusal(&["agent"], &["attic".to_owned()]).unwrap().ends_with("attic"));
    }

    #[test]
    fn a_second_attempt_makes_the_same_patch() {
        let patch = cleaning(&json!({"spec": {"containers": [
            {"name": "sidecar", "args": ["other"]}, {"name": "agent", "args": ["agent", "--in-cluster", "--state-dir=/s"]},
        ]}}));
        assert_eq!(arguments(&patch["spec"]["template"]), ["agent", CLEANUP, "--state-dir=/s"]);
        assert_eq!(cleaning(&patch["spec"]["template"]), patch);
    }
}
