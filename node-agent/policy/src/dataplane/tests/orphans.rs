//! The enforcer with an API whose rules no longer list a running pod, while its watch of Pods still has that pod.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kube::client::Body;
use litek8s_client::Client;
use litek8s_daemon::metrics::Metrics;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::flow;
use super::network::{Network, TIMEOUT};
use super::probe::Prober;
use crate::checkpoint::Checkpoints;
use crate::fixtures::{PODS, attachment, policy, spec};
use crate::{Config, Enforcer};

fn pod(uid: &str) -> Value {
    json!({"metadata": {"namespace": "shop", "name": "web-2", "uid": uid}})
}

/// A list of the pod by its name gives `current`, or fails while that is `None`. `reads` counts those lists.
fn api(current: watch::Receiver<Option<Vec<Value>>>, reads: Arc<AtomicUsize>) -> kube::Client {
    let answer = move |request: http::Request<Body>| {
        let uri = request.uri().to_string();
        let items = if uri.contains("web-2") {
            reads.fetch_add(1, Ordering::Relaxed);
            current.borrow().clone()
        } else {
            Some(Vec::from_iter(uri.contains("/pods").then(|| pod("pod-2"))))
        };
        async move {
            if uri.contains("watch=") {
                std::future::pending::<()>().await;
            }
            let response = http::Response::builder().status(if items.is_some() { 200 } else { 500 });
            let list = json!({"metadata": {"resourceVersion": "1"}, "items": items});
            Ok::<_, Infallible>(response.body(Body::from(list.to_string().into_bytes())).unwrap())
        }
    };
    kube::Client::new(tower::service_fn(answer), "shop")
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(TIMEOUT, poll).await.expect(what);
}

#[test]
fn a_pod_opens_only_when_a_server_says_that_it_exists() {
    let network = Network::new(false);
    let mut prober = Prober::default();
    let mut expect = |is_open, when| {
        let flows = [
            (flow("10.42.0.3", "10.42.0.2", "TCP/80"), is_open),
            (flow("10.42.0.2", "10.42.0.3", "TCP/80"), true),
        ];
        prober.expect(&network, &flows, when);
    };
    let mut scenario = async |case, pods, is_open| {
        let directory = tempfile::tempdir().unwrap();
        let saved = [spec(vec![policy("web", 2, json!({"ingress": []}))], Vec::new())];
        Checkpoints::new(directory.path()).rules.save(&saved).unwrap();
        let (current, reads, metrics) = (watch::Sender::new(None), Arc::default(), Metrics::default());
        let (enforcer, gate) = Enforcer::new(Config {
            enabled: true,
            state_dir: directory.path().to_owned(),
            client: Client::from_kube(api(current.subscribe(), Arc::clone(&reads)), "n1"),
            metrics: metrics.clone(),
        });
        gate.set_attachments(PODS.map(attachment).into());
        let shutdown = CancellationToken::new();
        let task = tokio::spawn(enforcer.run(shutdown.clone()));

        until("a retry", || reads.load(Ordering::Relaxed) >= 2).await;
        expect(false, "no answer");
        current.send_replace(Some(pods));
        until("the new rules", || metrics.encode().unwrap().contains("\nlitek8s_policy_in_sync 1\n")).await;
        expect(is_open, case);
        shutdown.cancel();
        task.await.unwrap().unwrap();
    };
    network.node.run(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(scenario("its policy was deleted", vec![pod("pod-2")], true));
        runtime.block_on(scenario("it was deleted", Vec::new(), false));
        runtime.block_on(scenario("another pod has its name", vec![pod("other")], false));
        Ok(())
    });
}
