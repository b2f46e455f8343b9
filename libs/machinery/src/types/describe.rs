//! One-line descriptions of kinds and of the most common fields, for `kubectl explain`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

/// Lines `type text` and `type.field text`; `*` stands for any type. Sorted.
const TEXTS: &str = include_str!("descriptions.txt");

/// The description of a type.
pub(super) fn kind(name: &str) -> Option<Arc<str>> {
    lookup(name, "")
}

/// The description of a field: the one for this type or else the one for the field in any type.
pub(super) fn field(owner: &str, field: &str) -> Option<Arc<str>> {
    lookup(owner, field).or_else(|| lookup("*", field))
}

fn lookup(ty: &str, field: &str) -> Option<Arc<str>> {
    // Every field of every type asks twice.
    static BY_KEY: LazyLock<BTreeMap<(&str, &str), &str>> = LazyLock::new(|| {
        let lines = TEXTS.lines().filter_map(|line| line.split_once(' '));
        lines.map(|(key, text)| (split(key), text)).collect()
    });
    BY_KEY.get(&(ty, field)).copied().map(Arc::from)
}

/// The type and the field of a key. The name of a type has a dot of its own.
fn split(key: &str) -> (&str, &str) {
    key.rsplit_once('.').filter(|(ty, _)| *ty == "*" || ty.contains('.')).unwrap_or((key, ""))
}
