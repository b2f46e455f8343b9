//! The name of a cluster, which distinguishes its namespaces and files from those of others.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Lower-case letters and digits, at most 16. Dashes are not allowed, so that `litek8s-a-…` can never be a prefix of
/// another cluster's names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ClusterName(String);

/// The name a cluster has when none is given.
pub(crate) const DEFAULT_NAME: &str = "default";
/// The maximum length.
const LONGEST: usize = 16;

impl ClusterName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name of the cluster's context in the user's kubeconfig.
    pub fn context(&self) -> String {
        format!("litek8s-{}", if self.0 == DEFAULT_NAME { "dev" } else { &self.0 })
    }
}

/// A text that cannot be the name of a cluster.
#[derive(Debug, thiserror::Error)]
#[error("a cluster name must consist of 1 to {LONGEST} lower-case letters and digits")]
pub struct InvalidClusterName;

impl FromStr for ClusterName {
    type Err = InvalidClusterName;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        if text.is_empty() || text.len() > LONGEST || !text.chars().all(allowed) {
            return Err(InvalidClusterName);
        }
        Ok(Self(text.to_owned()))
    }
}

impl TryFrom<String> for ClusterName {
    type Error = InvalidClusterName;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ClusterName> for String {
    fn from(name: ClusterName) -> Self {
        name.0
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_could_be_part_of_another_is_refused() {
        for bad in ["", "a-b", "A", "a.b", "../x", "aaaaaaaaaaaaaaaaa", "ü"] {
            assert!(bad.parse::<ClusterName>().is_err(), "{bad:?}");
        }
        assert_eq!("ci7".parse::<ClusterName>().unwrap().as_str(), "ci7");
    }
}
