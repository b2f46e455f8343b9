//! The choice of a cluster's container runtime.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// The values of the agent's `--runtime`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Runtime {
    /// crun if it works, otherwise runc
    #[default]
    Auto,
    /// Only crun
    Crun,
    /// Only runc
    Runc,
    /// Run no pods: a node is only a network namespace
    None,
}

impl fmt::Display for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Auto => "auto",
            Self::Crun => "crun",
            Self::Runc => "runc",
            Self::None => "none",
        })
    }
}
