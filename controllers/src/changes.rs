//! Turns watch events into wake-ups of a controller: [`follow`] reports each change of a watched kind, [`settled`]
//! collects a burst of them, so that the controller decides once for the whole burst.

use std::time::Duration;

use futures::{Stream, StreamExt};
use kube::Client;
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::watcher::Event;
use litek8s_client::{Object, Selector, watcher};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// A cache of the selected objects, as `trim` leaves them, and the events that fill it while they are read. Of an
/// object that cannot be decoded, the cache keeps the last readable version.
pub(crate) fn reflect<K: Object>(
    client: &Client,
    selector: Selector,
    trim: fn(&mut K),
) -> (Store<K>, impl Stream<Item = Event<K>> + Send + use<K>) {
    let (store, mut writer) = reflector::store::<K>();
    let known = store.clone();
    let events = watcher(client.clone(), selector, move |unreadable| {
        let mut key = ObjectRef::new(&unreadable.name);
        key.namespace.clone_from(&unreadable.namespace);
        known.get(&key).map(|object| K::clone(&object))
    });
    let events = events.map(move |event| {
        let event = event.modify(trim);
        writer.apply_watcher_event(&event);
        event
    });
    (store, events)
}

/// Follows a watch until `shutdown` and calls `tell` for every change after the initial list is complete. `tell` gets
/// the object when it was created or updated, and `None` otherwise.
pub(crate) async fn follow<K>(
    stream: impl Stream<Item = Event<K>>,
    shutdown: CancellationToken,
    tell: impl Fn(Option<&K>),
) {
    let mut stream = std::pin::pin!(stream);
    loop {
        let event = tokio::select! {
            () = shutdown.cancelled() => return,
            event = stream.next() => event,
        };
        match event {
            Some(Event::Init | Event::InitApply(_)) => {}
            Some(Event::Apply(object)) => tell(Some(&object)),
            Some(Event::InitDone | Event::Delete(_)) => tell(None),
            None => return,
        }
    }
}

/// Waits for a change, then returns once no further change arrived for `quiet`, or at the latest `most` after the first
/// one.
pub(crate) async fn settled(changed: &Notify, quiet: Duration, most: Duration) {
    changed.notified().await;
    let calm = async { while tokio::time::timeout(quiet, changed.notified()).await.is_ok() {} };
    let _ = tokio::time::timeout(most, calm).await;
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::{Request, Response};
    use k8s_openapi::api::core::v1::Service;
    use kube::client::Body;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_service_with_an_empty_list_item_hides_no_other_and_keeps_its_place() {
        let service = |name: &str, range: Option<&str>| {
            json!({"metadata": {"name": name, "namespace": "shop", "uid": name, "resourceVersion": "1"},
                "spec": {"loadBalancerSourceRanges": [range]}})
        };
        let (readable, broken) = (service("web", Some("192.0.2.0/24")), service("web", None));
        let list = |web| json!({"metadata": {"resourceVersion": "1"}, "items": [service("odd", None), web]});
        let expired = json!({"type": "ERROR", "object": {"code": 410}});
        let mut answers = [list(readable), expired, list(broken)].into_iter();
        let api = tower::service_fn(move |_: Request<Body>| {
            let body = format!("{}\n", answers.next().unwrap()).into_bytes();
            std::future::ready(Ok::<_, Infallible>(Response::new(Body::from(body))))
        });
        let (store, events) = reflect::<Service>(&Client::new(api, "default"), Selector::all(), |_| {});
        let lists = events.filter(|event| std::future::ready(matches!(event, Event::InitDone))).take(2);
        assert_eq!(tokio::time::timeout(Duration::from_secs(30), lists.count()).await, Ok(2));
        let cached: Vec<_> = store.state().iter().map(|service| service.spec.clone().unwrap()).collect();
        assert_eq!(cached.len(), 1);
        assert_eq!(cached[0].load_balancer_source_ranges, Some(vec!["192.0.2.0/24".to_owned()]));
    }
}
