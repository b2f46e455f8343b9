//! Decodes objects one at a time, so that one that does not fit its type affects no other.

use std::any::Any;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Resource;
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::watcher::Event;
use serde::Deserialize;

use super::list_watch::{Collection, ListWatch};
use super::{Object, Selector};

/// What is known of an object that cannot be decoded.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Unreadable {
    /// `None` for a kind without namespaces.
    pub namespace: Option<String>,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: Option<String>,
    /// Whether the event was its deletion.
    #[serde(skip)]
    pub deleted: bool,
    deletion_timestamp: Option<Time>,
    deletion_grace_period_seconds: Option<i64>,
}

/// The events of kube's watcher, without errors: those are logged and retried with backoff.
///
/// For an object that cannot be decoded, `last_readable` is asked for the version that the caller has under that name.
/// That version is then repeated, with the deletion timestamp of the unreadable one. Without one the object is skipped.
/// Objects come without `managedFields`, and Nodes without `status.images`.
pub fn watcher<K: Object, F: FnMut(&Unreadable) -> Option<K> + Send>(
    kube: kube::Client,
    selector: Selector,
    mut last_readable: F,
) -> impl Stream<Item = Event<K>> + Send + use<K, F> {
    let list_watch = ListWatch::new(collection::<K>(kube, selector));
    let events = stream::unfold(list_watch, |mut events| async move { Some((events.next().await, events)) });
    events.boxed().filter_map(move |event| std::future::ready(typed(event, &mut last_readable)))
}

/// Decodes the object of an event, as [`watcher`] describes. `None` if it is skipped.
pub(super) fn typed<K: Object>(
    event: Event<String>,
    mut last_readable: impl FnMut(&Unreadable) -> Option<K>,
) -> Option<Event<K>> {
    let mut read = |json: &str, deleted| match decode(json) {
        Ok(object) => Some(object),
        Err(unreadable) => {
            let unreadable = Unreadable { deleted, ..unreadable };
            last_readable(&unreadable).and_then(|known| stand_in(known, unreadable))
        }
    };
    match event {
        Event::Init => Some(Event::Init),
        Event::InitApply(json) => read(&json, false).map(Event::InitApply),
        Event::InitDone => Some(Event::InitDone),
        Event::Apply(json) => read(&json, false).map(Event::Apply),
        Event::Delete(json) => read(&json, true).map(Event::Delete),
    }
}

/// Like [`watcher`], for a caller that shows failures, and for a kind that is known only at run time. The first
/// failure ends the stream; that of a request is a [`kube::Error`].
pub fn try_watcher(
    kube: kube::Client,
    resource: &ApiResource,
    selector: Selector,
) -> BoxStream<'static, anyhow::Result<Event<DynamicObject>>> {
    let path = DynamicObject::url_path(resource, selector.namespace.as_deref());
    let list_watch = ListWatch::new(Collection { kube, kind: resource.kind.clone(), path, selector });
    let next = |mut events: ListWatch| async move {
        let event = match events.try_next().await? {
            Event::Init => Event::Init,
            Event::InitApply(json) => Event::InitApply(litek8s_codec::decode(&json)?),
            Event::InitDone => Event::InitDone,
            Event::Apply(json) => Event::Apply(litek8s_codec::decode(&json)?),
            Event::Delete(json) => Event::Delete(litek8s_codec::decode(&json)?),
        };
        anyhow::Ok(Some((event, events)))
    };
    stream::try_unfold(list_watch, next).boxed()
}

/// Lists the objects that can be decoded, and logs the names of the others.
///
/// # Errors
/// When a request fails.
pub async fn list<K: Object>(kube: &kube::Client, selector: Selector) -> kube::Result<Vec<K>> {
    let collection = collection::<K>(kube.clone(), selector);
    let (mut objects, mut continue_token) = (Vec::new(), None);
    loop {
        let page = collection.page(continue_token, None).await?;
        objects.extend(page.items.iter().filter_map(|json| decode(json).ok()));
        continue_token = page.continue_token;
        if continue_token.is_none() {
            return Ok(objects);
        }
    }
}

pub(super) fn collection<K: Object>(kube: kube::Client, selector: Selector) -> Collection {
    let path = K::url_path(&(), selector.namespace.as_deref());
    Collection { kube, kind: K::kind(&()).into_owned(), path, selector }
}

fn decode<K: Object>(json: &str) -> Result<K, Unreadable> {
    let mut object: K = litek8s_codec::decode(json).map_err(|error| report(&K::kind(&()), json, &error))?;
    // These make up most of an object, and nothing here reads them.
    object.meta_mut().managed_fields = None;
    if let Some(Node { status: Some(status), .. }) = (&mut object as &mut dyn Any).downcast_mut() {
        status.images = None;
    }
    Ok(object)
}

fn report(kind: &str, json: &str, error: &serde_json::Error) -> Unreadable {
    #[derive(Default, Deserialize)]
    struct Head {
        metadata: Unreadable,
    }
    let object = serde_json::from_str::<Head>(json).unwrap_or_default().metadata;
    // The error quotes the value that does not fit.
    let error = if kind == "Secret" { format!("at column {}", error.column()) } else { error.to_string() };
    let (namespace, name) = (object.namespace.as_deref(), object.name.as_str());
    tracing::warn!(
        kind,
        namespace,
        name,
        error,
        "failed to decode object; it is ignored until it is corrected"
    );
    object
}

/// The last readable version in place of an unreadable one, unless that is another object with the same name.
fn stand_in<K: Object>(mut known: K, unreadable: Unreadable) -> Option<K> {
    let metadata = known.meta_mut();
    metadata.deletion_timestamp = unreadable.deletion_timestamp;
    metadata.deletion_grace_period_seconds = unreadable.deletion_grace_period_seconds;
    (metadata.uid == unreadable.uid).then_some(known)
}
