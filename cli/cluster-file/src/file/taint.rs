//! A Node's taint, written as for `kubectl taint`.

use std::fmt;

use anyhow::{Result, bail, ensure};
use serde::{Deserialize, Serialize};

use super::syntax::is_label;

/// Its fields are those of the API.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Taint {
    key: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    value: String,
    effect: String,
}

impl Taint {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let Some((pair, effect @ ("NoSchedule" | "PreferNoSchedule" | "NoExecute"))) = text.rsplit_once(':')
        else {
            bail!(
                "the taint `{text}`: expected KEY[=VALUE]:EFFECT, with NoSchedule, PreferNoSchedule or NoExecute"
            );
        };
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        ensure!(
            is_label(key, value),
            "the taint `{text}`: its key and value must be valid as a Kubernetes label"
        );
        Ok(Self { key: key.to_owned(), value: value.to_owned(), effect: effect.to_owned() })
    }

    /// A Node has only one taint for each key and effect.
    pub(crate) fn collides_with(&self, other: &Self) -> bool {
        self.key == other.key && self.effect == other.effect
    }
}

impl fmt::Display for Taint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.value.is_empty() { "" } else { "=" };
        write!(f, "{}{sign}{}:{}", self.key, self.value, self.effect)
    }
}
