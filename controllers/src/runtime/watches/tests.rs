//! Tests of the shared caches, against an API that gives prepared answers.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::{Request, Response};
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::*;

/// Watches of an API that gives these answers and then none, and the number of requests so far.
fn watches(answers: Vec<Value>) -> (Watches, Arc<AtomicUsize>) {
    let (requests, mut answers) = (Arc::new(AtomicUsize::new(0)), answers.into_iter());
    let counted = requests.clone();
    let api = tower::service_fn(move |request: Request<Body>| {
        if !request.uri().query().unwrap_or_default().contains("watch=true") {
            counted.fetch_add(1, Ordering::Relaxed);
        }
        let answer = answers.next();
        async move {
            let Some(answer) = answer else { return std::future::pending().await };
            Ok::<_, Infallible>(Response::new(Body::from(format!("{answer}\n").into_bytes())))
        }
    });
    (Watches::new(Client::new(api, "default")), requests)
}

fn service(name: &str, version: &str, range: Option<&str>) -> Value {
    json!({"metadata": {"name": name, "namespace": "shop", "uid": name, "resourceVersion": version},
        "spec": {"loadBalancerSourceRanges": [range]}})
}

fn list(items: &[Value]) -> Value {
    json!({"metadata": {"resourceVersion": "9"}, "items": items})
}

fn expired() -> Value {
    json!({"type": "ERROR", "object": {"code": 410}})
}

/// Subscribes, and returns the cache and the changes up to the end of list number `lists`.
async fn changes(watches: &Watches, lists: usize) -> (Cache<Service>, Vec<String>) {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let cache = watches.subscribe::<Service>(Selector::all(), move |change| {
        let _ = sender.send(match change {
            Change::Relisting => return,
            Change::Applied { new, .. } => format!("+{}", new.name_any()),
            Change::Deleted(old) => format!("-{}", old.name_any()),
            Change::Listed => "listed".to_owned(),
        });
    });
    let mut seen: Vec<String> = Vec::new();
    while seen.iter().filter(|change| *change == "listed").count() < lists {
        seen.push(tokio::time::timeout(Duration::from_secs(30), receiver.recv()).await.unwrap().unwrap());
    }
    (cache, seen)
}

#[tokio::test]
async fn a_service_with_an_empty_list_item_hides_no_other_and_keeps_its_place() {
    let with = |range| list(&[service("odd", "1", None), service("web", "1", range)]);
    let (watches, _) = watches(vec![with(Some("192.0.2.0/24")), expired(), with(None)]);
    let (cache, _) = changes(&watches, 2).await;
    let cached: Vec<_> = cache.all().iter().map(|service| service.spec.clone().unwrap()).collect();
    assert_eq!(cached.len(), 1);
    assert_eq!(cached[0].load_balancer_source_ranges, Some(vec!["192.0.2.0/24".to_owned()]));
}

#[tokio::test]
async fn a_relist_is_reported_as_its_differences_with_deletions_last() {
    let service = |name, version| service(name, version, Some("192.0.2.0/24"));
    let first = list(&[service("a", "1"), service("b", "2"), service("c", "3")]);
    let second = list(&[service("b", "2"), service("c", "5"), service("d", "6")]);
    let (watches, _) = watches(vec![first, expired(), second]);
    assert_eq!(changes(&watches, 2).await.1, ["+a", "+b", "+c", "listed", "+c", "+d", "-a", "listed"]);
}

#[tokio::test]
async fn subscribers_share_a_watch_that_ends_with_the_last_of_them() {
    let (watches, lists) = watches(vec![list(&[service("a", "1", Some("192.0.2.0/24"))])]);
    let (first, _) = changes(&watches, 1).await;
    let (second, replayed) = changes(&watches, 1).await;
    assert_eq!(replayed, ["+a", "listed"]);
    assert_eq!(lists.load(Ordering::Relaxed), 1);
    let watch = Arc::downgrade(&first.watch);
    drop(first);
    assert!(second.is_synced() && second.get("shop", "a").is_some());
    drop(second);
    assert_eq!(watch.strong_count(), 0);
}
