//! What the owner's annotations ask for a claim, and what is wrong with them.

use k8s_openapi::jiff::SignedDuration;
use litek8s_protocol::local_path::standby::{ANNOTATION, MAX_LOSS, SMALLEST_MAX_LOSS};

use super::facts::Facts;
use crate::storage::Claim;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Wish {
    pub(super) place: Place,
    pub(super) max_loss_seconds: Option<u64>,
    /// Says what, where, and what to do.
    pub(super) error: Option<String>,
}

/// Where a standby is to be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Place {
    #[default]
    Nowhere,
    Anywhere,
    Node(String),
    /// A standby that exists stays, and none is made.
    Invalid,
}

impl Wish {
    pub(super) fn of(facts: &Facts, claim: &Claim) -> Self {
        let (place, place_error) = place(facts, claim);
        let max_loss = claim.annotations.get(MAX_LOSS).map(|text| match place {
            Place::Nowhere => {
                Err(format!("{MAX_LOSS} has no effect without a standby: also set {ANNOTATION}=true"))
            }
            Place::Anywhere | Place::Node(_) | Place::Invalid => max_loss(text),
        });
        let max_loss = max_loss.transpose();
        Self {
            place,
            max_loss_seconds: max_loss.clone().unwrap_or_default(),
            error: place_error.or(max_loss.err()),
        }
    }
}

fn place(facts: &Facts, claim: &Claim) -> (Place, Option<String>) {
    let (namespace, class) = (&*claim.reference.key.namespace, facts.cluster.storage.class_of(claim));
    let all = [
        ("PVC", &*claim.reference.key.name, claim.annotations.get(ANNOTATION)),
        ("Namespace", namespace, facts.namespaces.get(namespace)),
        ("StorageClass", claim.class_name(), class.and_then(|class| class.standby.as_ref())),
    ];
    // An ephemeral volume ends with its pod.
    let first = all.into_iter().find_map(|(kind, name, value)| Some((kind, name, value?.as_str())));
    match first.filter(|_| !claim.is_ephemeral) {
        None | Some((_, _, "false")) => (Place::Nowhere, None),
        Some((_, _, "true")) => (Place::Anywhere, None),
        Some((_, _, node)) if facts.node(node).is_some() => (Place::Node(node.to_owned()), None),
        Some((kind, name, value)) => {
            let error = format!(
                "the annotation {ANNOTATION} of the {kind} {name} is {value:?}, but there is no node of that \
                 name: set it to true, false or a node's name"
            );
            (Place::Invalid, Some(error))
        }
    }
}

/// In seconds.
fn max_loss(text: &str) -> Result<u64, String> {
    let with_unit = || u64::try_from(text.parse::<SignedDuration>().ok()?.as_secs()).ok();
    let smallest = SMALLEST_MAX_LOSS.as_secs();
    match text.parse().ok().or_else(with_unit) {
        Some(seconds) if seconds >= smallest => Ok(seconds),
        Some(_) => Err(format!(
            "the annotation {MAX_LOSS} of the PVC is {text}, which an automatic failover could not meet, because \
             the pod of a silent node may write until its lease ends: set it to {smallest}s or more, such as 1m"
        )),
        None => Err(format!(
            "the annotation {MAX_LOSS} of the PVC is {text:?}, so there is no automatic failover: set it to a \
             duration such as 1m or 90s"
        )),
    }
}
