//! No controller waits for another, whatever happens to it.

use std::collections::BTreeSet;
use std::time::Duration;

use litek8s_store::ObjectKey;
use litek8s_workloads::Change;
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::server::Controlled;
use crate::endpoints::tests::{MAPS, Server};
use crate::leader::controller::{Context, Controller, Outcome, Work};
use crate::leader::executor::{self, SLOTS};
use crate::leader::work_queue::WorkQueue;

const CORE: &str = "/api/v1/namespaces/default";
const TIMEOUT: Duration = Duration::from_secs(60);

/// A controller of ConfigMaps that reports the name of each key before it does `work`.
struct Reporting {
    synced: mpsc::UnboundedSender<String>,
    work: fn(&str) -> Work,
}

impl Controller for Reporting {
    fn name(&self) -> &'static str {
        "test"
    }

    fn list(&mut self, cx: &Context<'_>, queue: &mut WorkQueue) {
        let maps = cx.view.list(&litek8s_store::GroupResource::new("", "configmaps"), None);
        queue.extend(maps.map(|map| map.key.clone()));
    }

    fn on_change(&mut self, _: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        queue.add(change.event.object.key.clone());
    }

    fn sync(&mut self, _: &Context<'_>, key: &ObjectKey) -> Work {
        self.synced.send(key.name.to_string()).unwrap();
        (self.work)(&key.name)
    }
}

async fn next(synced: &mut mpsc::UnboundedReceiver<String>) -> String {
    tokio::time::timeout(TIMEOUT, synced.recv()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_that_hangs_or_panics_holds_up_no_other() {
    let server = Server::start().await;
    let works: [fn(&str) -> Work; 3] = [
        |_| Work::writing(std::future::pending()),
        |name| if name == "m00" { panic!("an object that it cannot deal with") } else { Work::default() },
        |_| Work::default(),
    ];
    let mut controllers: Vec<Box<dyn Controller>> = Vec::new();
    let [mut hanging, mut panicking, mut healthy] = works.map(|work| {
        let (synced, receiver) = mpsc::unbounded_channel();
        controllers.push(Box::new(Reporting { synced, work }));
        receiver
    });
    server.post(MAPS, json!({"metadata": {"name": "m00"}})).await;
    let (term, over) = (server.api.replica.leadership().borrow().term, CancellationToken::new());
    let running = tokio::spawn(executor::run(server.api.clone(), term, controllers, over.clone()));
    assert_eq!(next(&mut healthy).await, "m00");

    let names: Vec<String> = (1..2 * SLOTS).rev().map(|number| format!("m{number:02}")).collect();
    for name in &names {
        assert_eq!(server.post(MAPS, json!({"metadata": {"name": name}})).await.code, 201);
    }
    for name in &names {
        assert_eq!(next(&mut healthy).await, *name, "in the order of the changes");
    }
    let (mut attempts, mut others) = (0, 0);
    while attempts < 2 || others < names.len() {
        assert!(attempts < 10, "the key that panics is retried, and the others are not synced");
        if next(&mut panicking).await == "m00" { attempts += 1 } else { others += 1 }
    }
    over.cancel();
    running.await.unwrap();
    assert_eq!(std::iter::from_fn(|| hanging.try_recv().ok()).count(), SLOTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_throttled_controller_loses_no_change_and_no_slot() {
    let server = Server::start().await;
    // Far more than the controller's share, so that every key is held.
    let work = |_: &str| {
        let end = executor::cpu_time() + Duration::from_millis(10);
        while executor::cpu_time() < end {}
        Work::writing(async { Outcome::Done })
    };
    let (sender, mut synced) = mpsc::unbounded_channel();
    let controllers: Vec<Box<dyn Controller>> = vec![Box::new(Reporting { synced: sender, work })];
    let names: BTreeSet<String> = (0..2 * SLOTS).map(|number| format!("m{number:02}")).collect();
    for name in &names {
        assert_eq!(server.post(MAPS, json!({"metadata": {"name": name}})).await.code, 201);
    }
    let (term, over) = (server.api.replica.leadership().borrow().term, CancellationToken::new());
    let running = tokio::spawn(executor::run(server.api.clone(), term, controllers, over.clone()));
    for name in &names {
        assert_eq!(next(&mut synced).await, *name);
    }
    for name in names.iter().rev() {
        let (path, patch) = (format!("{MAPS}/{name}"), json!({"data": {"changed": "once"}}));
        assert_eq!(server.patch(&path, "application/merge-patch+json", patch).await.code, 200);
    }
    let mut again = BTreeSet::new();
    for _ in &names {
        again.insert(next(&mut synced).await);
    }
    assert_eq!(again, names);
    over.cancel();
    running.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_that_does_not_answer_delays_only_the_controller_that_calls_it() {
    let world = Controlled::start().await;
    let containers = json!([{"name": "c", "image": "i"}]);
    world.post("/api/v1/nodes", json!({"metadata": {"name": "n1"}})).await;
    let spec = json!({"nodeName": "n1", "containers": containers});
    world
        .post(
            &format!("{CORE}/pods"),
            json!({"metadata": {"name": "web", "labels": {"app": "web"}}, "spec": spec}),
        )
        .await;
    let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80}]});
    world.post(&format!("{CORE}/services"), json!({"metadata": {"name": "web"}, "spec": spec})).await;
    let set_ready = async |ready: bool| {
        let condition = json!({"type": "Ready", "status": if ready { "True" } else { "False" }});
        let status = json!({"status": {"phase": "Running", "podIP": "10.42.0.5", "conditions": [condition]}});
        let path = format!("{CORE}/pods/web/status");
        assert_eq!(world.server.patch(&path, "application/merge-patch+json", status).await.code, 200);
        let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
        world.until(slices, |list| list["items"][0]["endpoints"][0]["conditions"]["ready"] == ready).await;
    };
    set_ready(true).await;

    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let webhook = json!({
        "name": "silent.example.org", "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "failurePolicy": "Ignore", "timeoutSeconds": 30,
        "clientConfig": {"url": format!("https://{}/", silent.local_addr().unwrap())},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
    });
    let configurations = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    world.post(configurations, json!({"metadata": {"name": "silent"}, "webhooks": [webhook]})).await;
    for number in 0..SLOTS + 8 {
        let name = format!("other-{number}");
        let template = json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": containers}});
        let spec = json!({"selector": {"matchLabels": {"app": name}}, "template": template});
        let sets = "/apis/apps/v1/namespaces/default/replicasets";
        world.post(sets, json!({"metadata": {"name": name}, "spec": spec})).await;
    }
    let _waiting = tokio::time::timeout(TIMEOUT, silent.accept()).await.unwrap().unwrap();

    set_ready(false).await;
    world
        .server
        .patch("/api/v1/nodes/n1", "application/merge-patch+json", json!({"spec": {"unschedulable": true}}))
        .await;
    let is_cordon = |taint: &Value| taint["key"] == "node.kubernetes.io/unschedulable";
    world
        .until("/api/v1/nodes/n1", |node| {
            node["spec"]["taints"].as_array().is_some_and(|all| all.iter().any(is_cordon))
        })
        .await;
    let pods = world.server.get(&format!("{CORE}/pods")).await.body;
    assert_eq!(
        pods["items"].as_array().unwrap().len(),
        1,
        "all of that happened before the webhook timed out"
    );
    world.stop().await;
}
