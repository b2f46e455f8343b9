//! The warnings about each object. An Event outlives its cause, so it only explains what a status shows. Pure.

use std::collections::BTreeMap;

use crate::inspect::objects::last_seen;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Event;
use kube::api::ObjectMeta;

use crate::{Finding, Snapshot};

/// The most characters that are quoted of another controller's words.
const MAX_EXCERPT: usize = 500;
/// A message that suggests this command has its own advice on the volume's data, which a fix must not contradict.
pub(crate) const VOLUME_COMMAND: &str = "litek8s volume";
/// Likewise.
pub(crate) const RESTORE_COMMAND: &str = "litek8s restore";

/// The phrases after which Kubernetes repeats another program's words.
const RELAYING: [&str; 4] =
    ["rpc error", "failed to provision volume", "denied the request", "denied request"];

/// By the UID of their object, the oldest first.
pub(crate) struct Warnings<'a>(BTreeMap<&'a str, Vec<&'a Event>>);

impl<'a> Warnings<'a> {
    pub(crate) fn of(cluster: &'a Snapshot) -> Self {
        let mut events = Vec::from_iter(cluster.warnings.iter());
        events.sort_by_key(|event| last_seen(event));
        let mut by_uid: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
        for event in events {
            if let Some(uid) = event.involved_object.uid.as_deref() {
                by_uid.entry(uid).or_default().push(event);
            }
        }
        Self(by_uid)
    }

    /// Reason and message of the newest warning that has one of these reasons, or a message that begins so.
    pub(crate) fn newest(&self, object: &ObjectMeta, wanted: &[&str]) -> Option<(&'a str, &'a str)> {
        self.newest_since(object, wanted, None)
    }

    /// The same, of those that were still seen at `since`.
    pub(crate) fn newest_since(
        &self,
        object: &ObjectMeta,
        wanted: &[&str],
        since: Option<Timestamp>,
    ) -> Option<(&'a str, &'a str)> {
        let events = self
            .0
            .get(object.uid.as_deref()?)?
            .iter()
            .rev()
            .copied()
            .take_while(|event| last_seen(event) >= since);
        let mut texts =
            events.filter_map(|event| Some((event.reason.as_deref()?, event.message.as_deref()?.trim())));
        texts.find(|(reason, message)| wanted.iter().any(|one| one == reason || message.starts_with(*one)))
    }
}

pub(crate) fn excerpt(text: &str) -> String {
    text.char_indices()
        .nth(MAX_EXCERPT)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// The finding with what a probe, a hook or a container runtime has reported. See [`crate::inspect::Quotation`].
pub(crate) fn with_error(finding: Finding, error: &str) -> Finding {
    finding.quoting("the error is", &excerpt(error))
}

/// The finding with the message of an Event or a condition that any controller may have written. A controller that
/// fails to use a Secret's value often repeats it.
pub(crate) fn with_words(finding: Finding, words: &str) -> Finding {
    finding.quoting("its message is", &excerpt(words.trim()))
}

/// Moves what a CSI driver, a provisioner, a webhook or a policy has said from the message to the output.
pub(crate) fn set_relayed_words_apart(mut finding: Finding) -> Finding {
    let end = |phrase: &&str| finding.message.find(phrase).map(|start| start + phrase.len());
    let Some(end) = RELAYING.iter().filter_map(end).min() else { return finding };
    let words = finding.message.split_off(end);
    finding.quoting("the rest of the message is", words.trim_start_matches([':', ' ']))
}

/// Whether `message` contains the name or title of an object as whole words, however the sentence around it is worded.
pub(crate) fn mentions(message: &str, name: &str) -> bool {
    let is_in_name = |one: char| one.is_alphanumeric() || matches!(one, '-' | '.');
    message.match_indices(name).any(|(start, _)| {
        let (before, after) = (&message[..start], &message[start + name.len()..]);
        !before.ends_with(is_in_name) && !after.trim_start_matches('.').starts_with(is_in_name)
    })
}

/// The fix of the first entry whose words are in `message`.
pub(crate) fn fix_for(message: &str, fixes: &[(&str, &'static str)]) -> Option<&'static str> {
    fixes.iter().find(|(words, _)| message.contains(*words)).map(|(_, fix)| *fix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_is_mentioned_in_any_sentence_but_not_as_part_of_another_name() {
        for (message, expected) in [
            ("no BGP session: BgpPeer router: timed out", true),
            ("any words about BgpPeer router.", true),
            ("BgpPeer router-2 and BgpPeer router are down", true),
            ("BgpPeer router-2: timed out", false),
            ("BgpPeer router.lan: timed out", false),
            ("the router has not answered yet", false),
        ] {
            assert_eq!(mentions(message, "BgpPeer router"), expected, "{message}");
        }
        assert!(!mentions("pod my-db", "db"));
    }
}
