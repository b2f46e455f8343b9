//! Distributes endpoints over slices so that as few slices as possible are written, because every write is sent to
//! every node.

use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;
use litek8s_protocol::failover::ANNOTATION_CUT_OFF_ENDPOINTS;
use litek8s_store::Object;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::endpoint::{Endpoint, cut_off_addresses};
use super::{Identity, MOST, Wanted};
use crate::read;

/// Endpoints with the same ports.
#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) ports: Vec<Value>,
    pub(super) endpoints: BTreeMap<Identity, Wanted>,
}

/// A stored slice.
#[derive(Debug)]
pub(super) struct Slice<'a> {
    pub(super) object: &'a Arc<Object>,
    /// Not to be asked for the endpoints.
    pub(super) value: Value,
    endpoints: Vec<Endpoint>,
}

impl<'a> Slice<'a> {
    pub(super) fn read(object: &'a Arc<Object>) -> Option<Self> {
        #[derive(Deserialize)]
        struct Stored {
            endpoints: Option<Vec<Endpoint>>,
            #[serde(flatten)]
            rest: Map<String, Value>,
        }
        // Somebody else has written a `null`. One endpoint that no pod has stands for all, so they are replaced.
        let edited =
            || Some(Stored { endpoints: Some(vec![Endpoint::default()]), rest: read::typed(object)? });
        let Stored { endpoints, rest } = read::typed(object).or_else(edited)?;
        Some(Self { object, value: rest.into(), endpoints: endpoints.unwrap_or_default() })
    }

    /// Whether it is a correct slice for a Service without endpoints.
    pub(super) fn is_empty(&self, labels: &BTreeMap<String, String>) -> bool {
        self.endpoints.is_empty()
            && read::list(&self.value["ports"]).is_empty()
            && self.object.meta.labels == *labels
    }
}

/// The writes for a set of slices.
#[derive(Debug, Default)]
pub(super) struct Packed {
    pub(super) create: Vec<Value>,
    pub(super) update: Vec<Value>,
    pub(super) delete: Vec<Arc<Object>>,
    /// The time of the earliest change that these writes publish.
    pub(super) trigger: Option<Timestamp>,
}

impl Packed {
    /// Adds the writes of `other`.
    pub(super) fn append(&mut self, other: Self) {
        self.create.extend(other.create);
        self.update.extend(other.update);
        self.delete.extend(other.delete);
        self.tell(other.trigger);
    }

    fn tell(&mut self, since: Option<Timestamp>) {
        self.trigger = self.trigger.into_iter().chain(since).min();
    }

    /// Turns pairs of a deletion and a creation into updates. All slices must be of one address family, which is
    /// immutable.
    pub(super) fn recycle(&mut self) {
        let spare = self.delete.len().min(self.create.len());
        let slices = self.create.drain(..spare);
        for (mut slice, object) in slices.zip(self.delete.drain(..spare)) {
            let meta = &mut slice["metadata"];
            meta["name"] = json!(&*object.key.name);
            meta["resourceVersion"] = json!(object.revision.to_string());
            meta["uid"] = json!(object.meta.uid);
            self.update.push(slice);
        }
    }
}

/// A slice that is being filled.
struct Draft<'a> {
    object: &'a Arc<Object>,
    value: Value,
    endpoints: Vec<Endpoint>,
    changed: bool,
}

/// Distributes endpoints over existing slices with the same ports. Those that do not fit go into copies of `fresh`.
pub(super) fn pack(
    slices: Vec<Slice<'_>>,
    mut wanted: BTreeMap<Identity, Wanted>,
    labels: &BTreeMap<String, String>,
    fresh: &Value,
) -> Packed {
    let mut packed = Packed::default();
    let mut drafts = Vec::new();
    for slice in slices {
        let stored = &slice.endpoints;
        let mut changed = slice.object.meta.labels != *labels;
        let mut endpoints = Vec::with_capacity(stored.len());
        for endpoint in stored {
            // Removed from `wanted`, so that an endpoint that is in two slices stays only in the first.
            let Some(now) = wanted.remove(&endpoint.identity()) else { continue };
            if !now.endpoint.is_same(endpoint) {
                changed = true;
                packed.tell(now.since);
            }
            endpoints.push(now.endpoint);
        }
        changed |= endpoints.len() != stored.len();
        let cut_off = &slice.value["metadata"]["annotations"][ANNOTATION_CUT_OFF_ENDPOINTS];
        changed |= cut_off_addresses(&endpoints) != read::text(cut_off);
        if endpoints.is_empty() && !stored.is_empty() {
            packed.delete.push(slice.object.clone());
            continue;
        }
        drafts.push(Draft { object: slice.object, value: slice.value, endpoints, changed });
    }
    wanted.values().for_each(|new| packed.tell(new.since));
    let mut rest: Vec<Endpoint> = wanted.into_values().map(|new| new.endpoint).collect();
    fill(&mut drafts, &mut rest);
    for draft in drafts.into_iter().filter(|draft| draft.changed) {
        let mut slice = draft.value;
        slice["metadata"]["labels"] = json!(labels);
        slice["metadata"]["resourceVersion"] = json!(draft.object.revision.to_string());
        set_endpoints(&mut slice, &draft.endpoints);
        packed.update.push(slice);
    }
    for endpoints in rest.chunks(MOST) {
        let mut slice = fresh.clone();
        set_endpoints(&mut slice, endpoints);
        packed.create.push(slice);
    }
    packed
}

fn set_endpoints(slice: &mut Value, endpoints: &[Endpoint]) {
    let mut annotations = read::texts(&slice["metadata"]["annotations"]);
    match cut_off_addresses(endpoints) {
        none if none.is_empty() => annotations.remove(ANNOTATION_CUT_OFF_ENDPOINTS),
        addresses => annotations.insert(ANNOTATION_CUT_OFF_ENDPOINTS.to_owned(), addresses),
    };
    slice["metadata"]["annotations"] = json!(annotations);
    slice["endpoints"] = json!(endpoints);
}

/// Puts the remaining endpoints into slices that are written anyway, the fullest first, then into one more slice if
/// they fit.
fn fill(drafts: &mut [Draft<'_>], rest: &mut Vec<Endpoint>) {
    let mut changed: Vec<&mut Draft<'_>> = drafts.iter_mut().filter(|draft| draft.changed).collect();
    changed.sort_by_key(|draft| std::cmp::Reverse(draft.endpoints.len()));
    for draft in changed {
        let room = MOST.saturating_sub(draft.endpoints.len()).min(rest.len());
        draft.endpoints.extend(rest.drain(..room));
    }
    if rest.is_empty() {
        return;
    }
    // Full slices are created anew; only the incomplete last one is merged into an existing slice.
    let last = rest.len() % MOST;
    let fits = |draft: &&mut Draft<'_>| !draft.changed && draft.endpoints.len() + last <= MOST;
    let fullest = drafts.iter_mut().filter(fits).max_by_key(|draft| draft.endpoints.len());
    if last > 0
        && let Some(draft) = fullest
    {
        draft.endpoints.extend(rest.drain(rest.len() - last..));
        draft.changed = true;
    }
}
