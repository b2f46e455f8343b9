//! `GET` of a collection: selects objects from the snapshot that the `resourceVersion` asks for, and returns them in
//! pages.

use std::sync::Arc;

use litek8s_machinery::status::Status;
use litek8s_store::{Object, View};
use serde_json::{Value, json};

use super::continuation::Continuation;
use super::options::{self, ListOptions, VersionMatch};
use super::{Call, answer};
use crate::response::{Failure, Response};
use crate::selection::Selection;
use crate::storage;

/// How long the `continue` tokens of one list stay valid, in seconds. A kube-apiserver compacts its history every
/// five minutes, so a slower client gets 410 there too. Without this limit it would finish a snapshot that is long
/// outdated.
const LIST_LIFETIME: i64 = 300;

/// Answers with the collection.
pub(crate) async fn list(call: &Call<'_>) -> Result<Response, Failure> {
    let options = ListOptions::parse(&call.ctx.info.query, false)?;
    let selection = call.selection()?;
    let (start, limit) = match call.served.strategy.told(call.api) {
        // Computed resources have few objects and no history, so they are not paginated.
        Some(view) => (Start { view, after: None, since: 0 }, 0),
        None => (Start::find(call, &options).await?, options.limit),
    };
    let page = start.page(call, &selection, limit)?;
    answer::list(call, &page.objects, page.metadata(&start, &selection))
}

/// The snapshot that a page is taken from, and the object after which it begins.
struct Start {
    view: View,
    after: Option<(String, String)>,
    /// When the first page was served, in Unix seconds.
    since: i64,
}

impl Start {
    async fn find(call: &Call<'_>, options: &ListOptions) -> Result<Self, Failure> {
        let replica = &call.api.replica;
        let since = call.api.clock.now().as_second();
        let revision = options::revision(&options.resource_version)?;
        if !options.continuation.is_empty() {
            return Self::resume(call, options, revision).await;
        }
        // With a `limit` and no `resourceVersionMatch`, an explicit resourceVersion means exactly that one (legacy
        // semantics, as upstream).
        let exact = options.version_match == Some(VersionMatch::Exact)
            || (options.version_match.is_none() && options.limit > 0);
        let view = match revision {
            Some(wanted) if wanted > 0 && exact => storage::exactly(replica, wanted).await?,
            other => storage::not_older_than(replica, other).await?,
        };
        Ok(Self { view, after: None, since })
    }

    async fn resume(call: &Call<'_>, options: &ListOptions, revision: Option<u64>) -> Result<Self, Failure> {
        if revision.is_some_and(|r| r > 0) {
            return Err(Status::bad_request(
                "specifying resource version is not allowed when using continue",
            ));
        }
        let token = Continuation::decode(&options.continuation)?;
        let after = Some((token.namespace.clone(), token.name.clone()));
        let now = call.api.clock.now().as_second();
        let Some(pinned) = token.revision else {
            return Ok(Self { view: storage::newest(&call.api.replica).await?, after, since: now });
        };
        if now.saturating_sub(token.since) > LIST_LIFETIME {
            return Err(expired(&token));
        }
        match storage::exactly(&call.api.replica, pinned).await {
            Ok(view) => Ok(Self { view, after, since: token.since }),
            Err(status) if status.code == 410 => Err(expired(&token)),
            Err(status) => Err(status),
        }
    }

    fn page(&self, call: &Call<'_>, selection: &Selection, limit: usize) -> Result<Page, Failure> {
        let resource = &call.served.key;
        let namespace = Some(call.namespace()).filter(|n| !n.is_empty());
        let mut page = Page::default();
        let everything = selection.is_everything();
        let indexed = selection.indexed(&call.api.authorizer.node_index, &self.view, &call.served, namespace);
        if indexed.is_none() && self.after.is_none() {
            selection.prefetch(self.view.list(resource, namespace))?;
        }
        let mut take = |objects: &mut dyn Iterator<Item = &Arc<Object>>| -> Result<(), Failure> {
            for object in objects {
                if !everything && !selection.matches(object)? {
                    continue;
                }
                if limit == 0 || page.objects.len() < limit {
                    page.objects.push(object.clone());
                    continue;
                }
                page.remaining += 1;
                // The remaining objects are counted only if the count is returned, which needs a list without
                // selectors.
                if !everything {
                    break;
                }
            }
            Ok(())
        };
        let after = self.after.as_ref().map(|(namespace, name)| (namespace.as_str(), name.as_str()));
        match (indexed, after) {
            (Some(objects), _) => {
                take(&mut objects.into_iter().filter(|o| Some((&*o.key.namespace, &*o.key.name)) > after))?;
            }
            (None, Some(after)) => take(&mut self.view.list_from(resource, namespace, after))?,
            (None, None) => take(&mut self.view.list(resource, namespace))?,
        }
        Ok(page)
    }
}

#[derive(Default)]
struct Page {
    objects: Vec<Arc<Object>>,
    /// How many objects follow; with selectors only whether any does.
    remaining: usize,
}

impl Page {
    fn metadata(&self, start: &Start, selection: &Selection) -> Value {
        let revision = start.view.revision();
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if let Some(last) = self.objects.last().filter(|_| self.remaining > 0) {
            let token = Continuation {
                revision: Some(revision),
                since: start.since,
                namespace: last.key.namespace.to_string(),
                name: last.key.name.to_string(),
            };
            metadata["continue"] = Value::from(token.encode());
            if selection.is_everything() {
                metadata["remainingItemCount"] = Value::from(self.remaining);
            }
        }
        metadata
    }
}

/// 410 with a token that continues after the last object at the newest revision.
fn expired(token: &Continuation) -> Failure {
    let mut status = Status::expired(
        "The provided continue parameter is too old to display a consistent list result. You can start a new list \
         without the continue parameter, or use the continue token in this response to retrieve the remainder of \
         the results. Continuing with the provided token results in an inconsistent list - objects that were \
         created, modified, or deleted between the time the first chunk was returned and now may show up in the list.",
    );
    status.continue_token = Some(Continuation { revision: None, ..token.clone() }.encode().into());
    status
}
