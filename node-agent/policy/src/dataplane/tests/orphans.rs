//! The enforcer with an API whose rules no longer list a running pod, while its watch of Pods still has that pod.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use kube::client::Body;
use litek8s_client::Client;
use litek8s_crds::policy::NodePolicy;
use litek8s_daemon::metrics::Metrics;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::flow;
use super::network::{Network, TIMEOUT};
use super::probe::Prober;
use crate::checkpoint::{Checkpoints, Objects};
use crate::fixtures::{PODS, attachment, policy, spec};
use crate::{Config, Enforcer, Gate};

fn pod(uid: &str) -> Value {
    json!({"metadata": {"namespace": "shop", "name": "web-2", "uid": uid}})
}

fn part() -> NodePolicy {
    let mut part = NodePolicy::new("n1", spec(vec![policy("web", 2, json!({"ingress": []}))], Vec::new()));
    part.metadata.resource_version = Some("1".to_owned());
    part
}

#[derive(Clone, Default)]
struct FakeApi {
    /// What a list of pods on the node gives. It fails while this is `None`.
    pods: watch::Sender<Option<Vec<Value>>>,
    /// Counts those lists.
    reads: Arc<AtomicUsize>,
    /// Whether [`part`] exists.
    has_part: watch::Sender<bool>,
}

impl FakeApi {
    async fn answer(self, uri: String) -> Option<Value> {
        let has_part = uri.contains("/nodepolicies") && *self.has_part.borrow();
        if uri.contains("watch=") {
            if !has_part {
                std::future::pending::<()>().await;
            }
            self.has_part.subscribe().wait_for(|exists| !exists).await.unwrap();
            return Some(json!({"type": "DELETED", "object": part()}));
        }
        let items = if uri.contains("spec.nodeName") {
            self.reads.fetch_add(1, Ordering::Relaxed);
            self.pods.borrow().clone()?
        } else if has_part {
            vec![json!(part())]
        } else {
            Vec::from_iter(uri.contains("/pods").then(|| pod("pod-2")))
        };
        Some(json!({"metadata": {"resourceVersion": "1"}, "items": items}))
    }

    fn client(&self) -> Client {
        let api = self.clone();
        let service = move |request: http::Request<Body>| {
            api.clone().answer(request.uri().to_string()).map(|answer| {
                let response = http::Response::builder().status(if answer.is_some() { 200 } else { 500 });
                let body = format!("{}\n", answer.unwrap_or_default());
                Ok::<_, Infallible>(response.body(Body::from(body.into_bytes())).unwrap())
            })
        };
        Client::from_kube(kube::Client::new(tower::service_fn(service), "shop"), "n1")
    }

    async fn until_retried(&self) {
        until("a retry", || self.reads.load(Ordering::Relaxed) >= 2).await;
    }
}

struct Agent {
    gate: Gate,
    metrics: Metrics,
    shutdown: CancellationToken,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Agent {
    fn start(state_dir: &Path, api: &FakeApi) -> Self {
        let (metrics, shutdown) = (Metrics::default(), CancellationToken::new());
        let (enforcer, gate) = Enforcer::new(Config {
            enabled: true,
            state_dir: state_dir.to_owned(),
            client: api.client(),
            metrics: metrics.clone(),
        });
        gate.set_attachments(PODS.map(attachment).into());
        Self { gate, metrics, task: tokio::spawn(enforcer.run(shutdown.clone())), shutdown }
    }

    fn is_in_sync(&self) -> bool {
        self.metrics.encode().unwrap().contains("\nlitek8s_policy_in_sync 1\n")
    }

    async fn stop(self) {
        self.shutdown.cancel();
        self.task.await.unwrap().unwrap();
    }
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, poll).await.expect(what);
}

fn expect(prober: &mut Prober, network: &Network, is_open: bool, when: &str) {
    let flows = [
        (flow("10.42.0.3", "10.42.0.2", "TCP/80"), is_open),
        (flow("10.42.0.2", "10.42.0.3", "TCP/80"), true),
    ];
    prober.expect(network, &flows, when);
}

/// Runs `scenario` on a node of its own. An agent leaves its table, by which the next one judges its saved rules.
fn on_new_node(scenario: impl AsyncFnOnce(&Network, &mut Prober) + Send) {
    let (network, mut prober) = (Network::new(false), Prober::default());
    network.node.run(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(scenario(&network, &mut prober));
        Ok(())
    });
}

#[test]
fn a_pod_opens_only_when_a_server_says_that_it_exists() {
    let scenario = |case, pods, is_open| {
        on_new_node(async |network, prober| {
            let (directory, api) = (tempfile::tempdir().unwrap(), FakeApi::default());
            Checkpoints::new(directory.path()).rules.save(&[part().spec]).unwrap();
            let agent = Agent::start(directory.path(), &api);

            api.until_retried().await;
            expect(prober, network, false, "no answer");
            api.pods.send_replace(Some(pods));
            until("the new rules", || agent.is_in_sync()).await;
            expect(prober, network, is_open, case);
            agent.stop().await;

            let agent = Agent::start(directory.path(), &api);
            until("the rules after a restart", || agent.is_in_sync()).await;
            expect(prober, network, is_open, &format!("{case}, and the agent has restarted"));
            agent.gate.set_attachments(PODS[1..].iter().copied().map(attachment).collect());
            until("no saved orphan", || {
                Checkpoints::new(directory.path()).orphans.load().unwrap().is_empty()
            })
            .await;
            agent.stop().await;
        })
    };
    scenario("its policy was deleted", vec![pod("pod-2")], true);
    scenario("it was deleted", Vec::new(), false);
    scenario("another pod has its name", vec![pod("other")], false);
}

#[test]
fn an_orphan_stays_closed_when_the_saved_state_is_damaged() {
    let scenario = |files: &[&str]| {
        on_new_node(async |network, prober| {
            let (directory, api) = (tempfile::tempdir().unwrap(), FakeApi::default());
            let checkpoints = Checkpoints::new(directory.path());
            checkpoints.rules.save(&[part().spec]).unwrap();
            let others: Vec<_> = PODS[1..].iter().map(|number| pod(&format!("pod-{number}"))).collect();
            let mut expect_only_the_orphan_closed = |when: &str| {
                let flows = [
                    (flow("10.42.0.3", "10.42.0.2", "TCP/80"), false),
                    (flow("10.42.0.3", "10.42.0.4", "TCP/80"), true),
                ];
                prober.expect(network, &flows, &format!("{files:?}: {when}"));
            };
            api.pods.send_replace(Some(others.clone()));
            let agent = Agent::start(directory.path(), &api);
            until("the new rules", || agent.is_in_sync()).await;
            agent.stop().await;

            for file in files {
                std::fs::write(directory.path().join(file), "\0\0\0").unwrap();
            }
            // The first restart gets no answer, and must leave the second one as much as it found.
            for is_answered in [false, true] {
                let api = FakeApi::default();
                let agent = Agent::start(directory.path(), &api);
                api.until_retried().await;
                agent.gate.set_attachments(PODS[..3].iter().copied().map(attachment).collect());
                expect_only_the_orphan_closed("no answer");
                if is_answered {
                    api.pods.send_replace(Some(others.clone()));
                    until("the listed rules", || agent.is_in_sync()).await;
                    expect_only_the_orphan_closed("a server has answered");
                }
                agent.stop().await;
            }
            let orphans = checkpoints.orphans.load().unwrap();
            assert_eq!(Vec::from_iter(orphans.iter().map(|orphan| &orphan.pod.uid)), ["pod-2"]);
        })
    };
    scenario(&["orphaned-pods.json"]);
    scenario(&["network-policy.json"]);
    scenario(&["network-policy.json", "orphaned-pods.json"]);
}

#[test]
fn saved_rules_that_are_older_than_the_table_open_no_pod() {
    on_new_node(async |network, prober| {
        let (directory, api) = (tempfile::tempdir().unwrap(), FakeApi::default());
        api.has_part.send_replace(true);
        let agent = Agent::start(directory.path(), &api);
        until("the first rules", || agent.is_in_sync()).await;
        agent.stop().await;

        // The file is from before the policy, and the pod has been deleted by force since.
        Checkpoints::new(directory.path()).rules.save(&Objects::default()).unwrap();
        let api = FakeApi::default();
        api.pods.send_replace(Some(PODS[1..].iter().map(|number| pod(&format!("pod-{number}"))).collect()));
        let agent = Agent::start(directory.path(), &api);
        until("the listed rules", || agent.is_in_sync()).await;
        let flows = [
            (flow("10.42.0.3", "10.42.0.2", "TCP/80"), false),
            (flow("10.42.0.3", "10.42.0.4", "TCP/80"), true),
        ];
        prober.expect(network, &flows, "a server has answered");
        agent.stop().await;
    });
}

#[test]
fn current_saved_rules_let_a_pod_start_without_a_server() {
    on_new_node(async |network, prober| {
        let (directory, api) = (tempfile::tempdir().unwrap(), FakeApi::default());
        api.has_part.send_replace(true);
        let agent = Agent::start(directory.path(), &api);
        until("the first rules", || agent.is_in_sync()).await;
        agent.stop().await;

        let agent = Agent::start(directory.path(), &FakeApi::default());
        let restarted = serde_json::from_value(pod("pod-2")).unwrap();
        agent.gate.admit(Some(&restarted), &attachment(2).addresses).await.unwrap();
        expect(prober, network, false, "the saved rules");
        agent.stop().await;
    });
}

#[test]
fn after_a_boot_a_damaged_file_of_orphans_delays_no_pod() {
    on_new_node(async |network, prober| {
        let (directory, api) = (tempfile::tempdir().unwrap(), FakeApi::default());
        let file = directory.path().join("orphaned-pods.json");
        Checkpoints::new(directory.path()).rules.save(&[part().spec]).unwrap();
        std::fs::write(&file, "\0\0\0").unwrap();
        let agent = Agent::start(directory.path(), &api);

        api.until_retried().await;
        expect(prober, network, false, "the saved rules");
        assert!(!file.exists());
        agent.stop().await;
    });
}

#[test]
fn the_node_is_not_in_sync_while_newer_rules_wait() {
    on_new_node(async |network, prober| {
        let (directory, api) = (tempfile::tempdir().unwrap(), FakeApi::default());
        api.has_part.send_replace(true);
        let agent = Agent::start(directory.path(), &api);
        until("the first rules", || agent.is_in_sync()).await;

        api.has_part.send_replace(false);
        api.until_retried().await;
        assert!(!agent.is_in_sync());
        expect(prober, network, false, "no answer");
        api.pods.send_replace(Some(vec![pod("pod-2")]));
        until("the new rules", || agent.is_in_sync()).await;
        expect(prober, network, true, "its policy was deleted");
        agent.stop().await;
    });
}

#[test]
fn a_failed_save_of_an_orphan_is_repeated() {
    on_new_node(async |network, prober| {
        let (directory, api) = (tempfile::tempdir().unwrap(), FakeApi::default());
        let (checkpoints, file) =
            (Checkpoints::new(directory.path()), directory.path().join("orphaned-pods.json"));
        checkpoints.rules.save(&[part().spec]).unwrap();
        // No file can replace a directory.
        std::fs::create_dir(&file).unwrap();
        api.pods.send_replace(Some(Vec::new()));
        let agent = Agent::start(directory.path(), &api);
        until("the new rules", || agent.is_in_sync()).await;
        expect(prober, network, false, "it is not saved");

        std::fs::remove_dir(&file).unwrap();
        until("the saved orphan", || checkpoints.orphans.load().is_ok_and(|pods| pods.len() == 1)).await;
        agent.stop().await;
    });
}
