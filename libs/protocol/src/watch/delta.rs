//! The difference between two JSON texts, as copies from the old one and new text. It does not parse them, so a change
//! inside a long string, such as an annotation that holds JSON, is as small as any other.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The fewest bytes for which a copy is shorter than the text itself.
const MIN_COPY: usize = 16;
/// The most bytes of a result: several times the largest object that a server stores.
const MAX_RESULT: usize = 16 << 20;

/// How to make one text from another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    parts: Vec<Part>,
    /// Of the result. It shows a receiver that has another old text than the sender.
    checksum: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
enum Part {
    /// The bytes of the old text from a start to an end.
    Copy(usize, usize),
    Text(String),
}

impl Delta {
    /// Compares the texts piece by piece. A piece ends with a comma.
    pub fn between(old: &str, new: &str) -> Self {
        let (mut starts, mut start) = (BTreeMap::new(), 0);
        for piece in old.split_inclusive(',') {
            if piece.len() >= MIN_COPY {
                starts.entry(piece).or_insert(start);
            }
            start += piece.len();
        }
        let mut parts = Vec::new();
        for piece in new.split_inclusive(',') {
            match (parts.last_mut(), starts.get(piece)) {
                (Some(Part::Copy(_, end)), _) if old[*end..].starts_with(piece) => *end += piece.len(),
                (_, Some(&start)) => parts.push(Part::Copy(start, start + piece.len())),
                (Some(Part::Text(text)), None) => text.push_str(piece),
                (Some(Part::Copy(..)) | None, None) => parts.push(Part::Text(piece.to_owned())),
            }
        }
        Self { parts, checksum: checksum(new) }
    }

    /// The new text. `None` if the delta was made for another old text, or its result exceeds 16 MiB.
    pub fn apply(&self, old: &str) -> Option<String> {
        let mut new = String::with_capacity(old.len());
        for part in &self.parts {
            let text = match part {
                Part::Copy(start, end) => old.get(*start..*end)?,
                Part::Text(text) => text,
            };
            if new.len() + text.len() > MAX_RESULT {
                return None;
            }
            new.push_str(text);
        }
        new.shrink_to_fit();
        (checksum(&new) == self.checksum).then_some(new)
    }
}

/// FNV-1a with 32 bits.
fn checksum(text: &str) -> u32 {
    text.bytes().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The size of the delta as it is sent, after checking that it leads to `new`.
    fn sent(old: &str, new: &str) -> usize {
        let sent = serde_json::to_string(&Delta::between(old, new)).unwrap();
        assert_eq!(serde_json::from_str::<Delta>(&sent).unwrap().apply(old).as_deref(), Some(new));
        sent.len()
    }

    fn reports(peers: u8, unreachable: &[u8]) -> String {
        let report = |peer: u8| match unreachable.contains(&peer) {
            true => json!({"state": "unreachable"}),
            false => json!({"state": "direct", "endpoint": format!("192.0.2.{peer}:51820")}),
        };
        let reports: BTreeMap<_, _> = (0..peers).map(|peer| (format!("node-{peer}"), report(peer))).collect();
        json!({"peers": json!(reports).to_string()}).to_string()
    }

    #[test]
    fn its_size_is_that_of_the_changes_wherever_they_are() {
        let old = reports(64, &[]);
        assert!(old.len() > 4000);
        assert!(sent(&old, &reports(64, &[30])) < 150);
        assert!(sent(&old, &reports(65, &[])) < 150);
        assert!(sent(&old, &reports(64, &[1, 33, 62])) < 350);
    }

    #[test]
    fn any_text_leads_to_any_other() {
        let long = "äöü€äöü€äöü€,";
        let texts = ["", ",", ",,a", "ä", long, &long.repeat(3), &long[..20], &reports(3, &[1])];
        for old in texts {
            for new in texts {
                sent(old, new);
            }
        }
    }

    #[test]
    fn another_old_text_and_malformed_deltas_are_refused() {
        let delta = Delta::between(&reports(9, &[]), &reports(9, &[3]));
        assert_eq!(delta.apply(&reports(9, &[]).replace("192.0.2.7", "192.0.2.9")), None);
        assert_eq!(delta.apply(""), None);
        for (start, end) in [(2, 0), (0, 3), (0, 1), (0, usize::MAX)] {
            let delta = Delta { parts: vec![Part::Copy(start, end)], checksum: checksum("") };
            assert_eq!(delta.apply("ä"), None);
        }
        let old = "x".repeat(1 << 20);
        let delta = Delta { parts: vec![Part::Copy(0, old.len()); 17], checksum: checksum(&old.repeat(17)) };
        assert_eq!(delta.apply(&old), None);
    }

    #[test]
    fn the_format_is_that_of_the_first_release() {
        assert_eq!(checksum("foobar"), 0xbf9c_f968);
        let delta = Delta::between("0123456789abcdef,old", "0123456789abcdef,new");
        assert_eq!(json!(delta)["parts"], json!([[0, 17], "new"]));
    }
}
