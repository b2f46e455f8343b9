//! What the labels of a namespace ask for: a level of the standards in one of their versions, for each mode.

use std::fmt;

use serde_json::{Map, Value};

use super::pod::Pod;
use super::violation::Violation;
use super::{baseline, restricted};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Privileged,
    Baseline,
    Restricted,
}

/// Shown as `baseline:v1.30`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Standard {
    level: Level,
    /// The minor version of Kubernetes; `None` is `latest`.
    minor: Option<u32>,
}

pub(super) struct Policy {
    pub(super) enforce: Standard,
    pub(super) audit: Standard,
    pub(super) warn: Standard,
}

impl Policy {
    pub(super) fn of(labels: &Map<String, Value>) -> Self {
        let label =
            |name: &str| labels.get(&format!("pod-security.kubernetes.io/{name}")).and_then(Value::as_str);
        let standard = |mode: &str, default: Standard| {
            let level = label(mode).map(|name| match name {
                "privileged" => Level::Privileged,
                "baseline" => Level::Baseline,
                // A misspelt level is the strictest.
                _ => Level::Restricted,
            });
            let minor = match label(&format!("{mode}-version")) {
                Some(version) => version.strip_prefix("v1.").and_then(|minor| minor.parse().ok()),
                None => default.minor.filter(|_| level.is_none()),
            };
            Standard { level: level.unwrap_or(default.level), minor }
        };
        let none = Standard { level: Level::Privileged, minor: None };
        let enforce = standard("enforce", none);
        // Without a warning, a Deployment would be accepted and silently get no pods.
        Self { enforce, audit: standard("audit", none), warn: standard("warn", enforce) }
    }
}

impl Standard {
    pub(super) fn allows_all(self) -> bool {
        self.level == Level::Privileged
    }

    /// Whether it may refuse a pod that `other` allows.
    pub(super) fn may_exceed(self, other: Self) -> bool {
        !self.allows_all() && (self.level > other.level || self.minor != other.minor)
    }

    pub(super) fn violations(self, pod: &Pod) -> Vec<Violation> {
        let minor = self.minor.unwrap_or(u32::MAX);
        match self.level {
            Level::Privileged => Vec::new(),
            Level::Baseline => baseline::check(pod, minor, false),
            Level::Restricted => {
                baseline::check(pod, minor, true).into_iter().chain(restricted::check(pod, minor)).collect()
            }
        }
    }

    /// The standard and all its violations in one message; `None` if there are none.
    pub(super) fn describe_violations(self, pod: &Pod) -> Option<String> {
        let texts: Vec<_> =
            self.violations(pod).iter().map(|it| format!("{} ({})", it.reason, it.detail)).collect();
        (!texts.is_empty()).then(|| format!("PodSecurity \"{self}\": {}", texts.join(", ")))
    }
}

impl fmt::Display for Standard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = match self.level {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        };
        match self.minor {
            Some(minor) => write!(f, "{level}:v1.{minor}"),
            None => write!(f, "{level}:latest"),
        }
    }
}
