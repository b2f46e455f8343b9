//! Conversion of custom resources between versions by a webhook, with a `ConversionReview` of
//! `apiextensions.k8s.io/v1`. Results are cached, because every read of the object in that version needs them.

mod memory;

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use litek8s_machinery::object::metadata;
use litek8s_machinery::status::Status;
use litek8s_raft::Replica;
use serde_json::{Value, json};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

use crate::api::Api;
use crate::egress::Dialer;
use crate::egress::webhook::Target;
use crate::response::Failure;
use memory::{Key, Memory};

/// The timeout of a conversion request.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The most concurrent reviews, per definition and in total. Each blocks a thread while it waits, and the runtime has
/// 512 for blocking work.
const AT_ONCE: usize = 32;
const ALL_AT_ONCE: usize = 256;
static ALL: Semaphore = Semaphore::const_new(ALL_AT_ONCE);
/// The most bytes of objects in one review; a larger object is sent alone.
const REVIEW: usize = 2 * 1024 * 1024;
/// The largest accepted response, in bytes. It exceeds the request's limit because another version can be more
/// verbose.
const MAX_ANSWER: usize = 16 * 1024 * 1024;

/// The conversion webhook of one definition.
pub(super) struct Converter {
    target: Target,
    replica: Replica,
    dialer: Dialer,
    turns: Semaphore,
    known: Mutex<Memory>,
}

impl Converter {
    /// The converter of a definition; `None` unless its conversion strategy is `Webhook`.
    pub(super) fn of(definition: &Value, api: &Api) -> Option<Self> {
        let conversion = &definition["spec"]["conversion"];
        (conversion["strategy"] == "Webhook").then(|| Self {
            target: Target::of(&conversion["webhook"]["clientConfig"]),
            replica: api.replica.clone(),
            dialer: api.dialer.clone(),
            turns: Semaphore::new(AT_ONCE),
            known: Mutex::default(),
        })
    }

    /// Converts the objects to the version `to`, in their order.
    pub(super) fn convert(&self, objects: &[&Value], to: &str) -> Result<Vec<Value>, Failure> {
        let mut converted: Vec<Option<Value>> =
            objects.iter().map(|object| self.recall(object, to)).collect();
        let missing = objects.iter().zip(&mut converted).filter(|(_, known)| known.is_none());
        let mut missing: Vec<(&Value, &mut Option<Value>)> = missing.map(|(o, slot)| (*o, slot)).collect();
        let mut rest = missing.as_mut_slice();
        while !rest.is_empty() {
            let (some, others) = rest.split_at_mut(reviewed_together(rest));
            rest = others;
            let asked: Vec<&Value> = some.iter().map(|(object, _)| *object).collect();
            let (Ok(_turn), Ok(_of_all)) = (self.turns.try_acquire(), ALL.try_acquire()) else {
                return Err(too_many(asked[0]));
            };
            let answers = blocking(self.ask(&asked, to)).map_err(|why| failure(asked[0], &why))?;
            for ((object, slot), answer) in some.iter_mut().zip(answers) {
                let answer = checked(object, answer, to).map_err(|why| failure(object, &why))?;
                self.remember(object, to, &answer);
                **slot = Some(answer);
            }
        }
        Ok(converted.into_iter().flatten().collect())
    }

    fn recall(&self, object: &Value, to: &str) -> Option<Value> {
        if object["apiVersion"] == to {
            return Some(object.clone());
        }
        let json = self.known.lock().unwrap_or_else(PoisonError::into_inner).get(&key(object, to)?)?;
        serde_json::from_str(&json).ok()
    }

    fn remember(&self, object: &Value, to: &str, converted: &Value) {
        let Some(key) = key(object, to) else { return };
        let json = converted.to_string().into();
        self.known.lock().unwrap_or_else(PoisonError::into_inner).insert(key, json);
    }

    async fn ask(&self, objects: &[&Value], to: &str) -> Result<Vec<Value>, String> {
        let uid = uuid::Uuid::new_v4().to_string();
        let review = json!({
            "kind": "ConversionReview", "apiVersion": "apiextensions.k8s.io/v1",
            "request": {"uid": uid, "desiredAPIVersion": to, "objects": objects},
        });
        let url = format!("{}?timeout={}s", self.target.url(), TIMEOUT.as_secs());
        let post = |why: String| format!("Post {url:?}: {why}");
        let (address, client) = self.target.reach(&self.replica.view()).map_err(post)?;
        let sent = client.post(&self.dialer, &address, &url, review.to_string().into_bytes(), MAX_ANSWER);
        let sent = tokio::time::timeout(TIMEOUT, sent).await;
        let (code, body) = sent.map_err(|_| post("context deadline exceeded".to_owned()))?.map_err(post)?;
        if !(200..300).contains(&code) {
            return Err(format!("the server answered with status {code}"));
        }
        let mut review: Value = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
        let response = &mut review["response"];
        if response["uid"] != *uid {
            return Err(format!("expected response.uid={uid:?}, got {}", response["uid"]));
        }
        if response["result"]["status"] != "Success" {
            let message = response["result"]["message"].as_str().unwrap_or_default();
            return Err(message.to_owned());
        }
        let Value::Array(list) = response["convertedObjects"].take() else {
            return Err(format!("webhook returned 0 objects, expected {}", objects.len()));
        };
        if list.len() != objects.len() {
            return Err(format!("webhook returned {} objects, expected {}", list.len(), objects.len()));
        }
        Ok(list)
    }
}

/// How many of the objects, counted from the first, fit into one review.
fn reviewed_together(objects: &[(&Value, &mut Option<Value>)]) -> usize {
    let mut room = REVIEW;
    let fits = |(object, _): &&(&Value, &mut Option<Value>)| match room.checked_sub(object.to_string().len())
    {
        Some(left) => {
            room = left;
            true
        }
        None => false,
    };
    objects.iter().take_while(fits).count().max(1)
}

/// The cache key of an object; `None` if it is not stored.
fn key(object: &Value, to: &str) -> Option<Key> {
    let text =
        |field: &str| Some(metadata::text(object, field)).filter(|text| !text.is_empty()).map(str::to_owned);
    Some((text("uid")?, text("resourceVersion")?, to.to_owned()))
}

/// Checks a converted object and restores its metadata: a webhook can change only labels and annotations.
fn checked(object: &Value, mut answer: Value, to: &str) -> Result<Value, String> {
    if answer["apiVersion"] != *to {
        return Err(format!(
            "invalid converted object: got apiVersion {}, expected {to}",
            answer["apiVersion"]
        ));
    }
    if answer["kind"] != object["kind"] {
        return Err(format!(
            "invalid converted object: got kind {}, expected {}",
            answer["kind"], object["kind"]
        ));
    }
    for field in ["name", "namespace", "uid"] {
        if metadata::text(&answer, field) != metadata::text(object, field) {
            return Err(format!("invalid converted object: metadata.{field} must not change"));
        }
    }
    let mut kept = object["metadata"].clone();
    for field in ["labels", "annotations"] {
        match metadata::field(&answer, field) {
            Some(value) => kept[field] = value.clone(),
            None => {
                if let Some(kept) = kept.as_object_mut() {
                    kept.remove(field);
                }
            }
        }
    }
    answer["metadata"] = kept;
    Ok(answer)
}

fn failure(object: &Value, why: &str) -> Failure {
    let text = |field: &str| object[field].as_str().unwrap_or_default();
    let (version, kind) = (text("apiVersion"), text("kind"));
    Status::internal(format!("conversion webhook for {version}, Kind={kind} failed: {why}"))
}

/// 429 if the webhook has too many reviews in progress. Waiting in a queue would block a thread too.
fn too_many(object: &Value) -> Failure {
    let text = |field: &str| object[field].as_str().unwrap_or_default();
    let (version, kind) = (text("apiVersion"), text("kind"));
    let message =
        format!("conversion webhook for {version}, Kind={kind}: too many conversions at once, try again");
    Status::too_many_requests(message, 1)
}

/// Waits for the future on this thread, after the runtime has moved its other tasks to other threads.
fn blocking<T>(future: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    match Handle::try_current() {
        Ok(handle) if handle.runtime_flavor() == RuntimeFlavor::MultiThread => {
            tokio::task::block_in_place(|| handle.block_on(future))
        }
        _ => Err("conversions need a runtime with several threads".to_owned()),
    }
}

#[cfg(test)]
mod tests;
