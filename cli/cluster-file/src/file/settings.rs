//! The settings of the cluster file, which become the flags of a daemon.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

const MAX_VALUE_BYTES: usize = 4096;

/// Settings that the file cannot have, and why.
const RESERVED: [(&str, &str); 4] = [
    (
        "token agent-token token-file",
        "the file holds no secrets, and machines get their tokens automatically",
    ),
    ("server join cluster-init", "machines are joined to the file's servers automatically"),
    ("node-name", "use the machine's `name`"),
    (
        "config dry-run unset skip-check timeout change-role help",
        "it is not a setting of a server, witness or agent",
    ),
];

/// A daemon's flags by name. A flag that can be repeated has several values.
pub(crate) type Settings = BTreeMap<String, Vec<String>>;

pub(super) type WrittenSettings = BTreeMap<String, Value>;

/// The values of a setting. There are none if it is empty, which overrides a setting of the role.
pub(super) fn parse(key: &str, value: &Value) -> Result<Vec<String>> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    ensure!(
        key.len() > 1 && !key.starts_with('-') && key.bytes().all(is_plain),
        "write the name of a flag without its dashes, such as `node-ip`"
    );
    if let Some((_, reason)) = RESERVED.iter().find(|(keys, _)| keys.split(' ').any(|it| it == key)) {
        bail!("remove it, because {reason}");
    }
    let values = values(value).context("expected a value or a list of values")?;
    ensure!(
        values.iter().all(|it| it.len() <= MAX_VALUE_BYTES && !it.contains(char::is_control)),
        "a value is one line of at most {MAX_VALUE_BYTES} bytes"
    );
    Ok(values)
}

/// A scalar or a list of scalars as text.
pub(crate) fn values(value: &Value) -> Option<Vec<String>> {
    let scalar = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    match value.as_array() {
        Some(items) => items.iter().map(scalar).collect(),
        None if value.is_null() => Some(Vec::new()),
        None => Some(vec![scalar(value)?]),
    }
}

/// The items of a list that is written as several values, with commas, or both.
pub(crate) fn items<'a>(settings: &'a Settings, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let values = settings.get(key).into_iter().flatten();
    values.flat_map(|value| value.split(',')).map(str::trim).filter(|item| !item.is_empty())
}
