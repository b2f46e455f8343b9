//! The parts of `metadata` that only the server fills in or mends.

use std::collections::BTreeSet;

use litek8s_machinery::object::metadata::{field, set};
use serde_json::Value;

pub(crate) use litek8s_cluster::storage::fresh;

/// Removes duplicate owner references, with a warning.
pub(crate) fn drop_duplicate_owners(object: &mut Value, warnings: &crate::request::Warnings) {
    let Some(list) = field(object, "ownerReferences").and_then(Value::as_array) else { return };
    let mut seen = BTreeSet::new();
    let (kept, repeated): (Vec<&Value>, Vec<&Value>) =
        list.iter().partition(|owner| seen.insert(owner.to_string()));
    let kept: Vec<Value> = kept.into_iter().cloned().collect();
    let duplicates: Vec<&str> = repeated.iter().filter_map(|owner| owner["uid"].as_str()).collect();
    if duplicates.is_empty() {
        return;
    }
    warnings.add(format!(
        ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, and may \
         reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
        duplicates.join(", ")
    ));
    set(object, "ownerReferences", Some(Value::Array(kept)));
}

/// The longest prefix of a generated name, in characters. A longer one is cut.
const GENERATE_NAME_MAX: usize = 58;

/// The characters of the random suffix, without vowels and characters that look alike.
const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// Appends five random characters to the prefix.
pub(crate) fn random_name(prefix: &str) -> String {
    let mut name: String = prefix.chars().take(GENERATE_NAME_MAX).collect();
    let mut random = uuid::Uuid::new_v4().as_u128();
    for _ in 0..5 {
        let index = usize::try_from(random % ALPHABET.len() as u128).unwrap_or(0);
        name.push(char::from(ALPHABET[index]));
        random /= ALPHABET.len() as u128;
    }
    name
}
