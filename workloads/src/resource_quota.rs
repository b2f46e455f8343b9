//! Recalculates the usage in the status of ResourceQuotas. Admission adds what a write needs; this controller accounts
//! for everything else: deleted objects, finished pods, and objects that are older than the quota.

use std::sync::Arc;

use litek8s_store::Object;
use serde_json::Value;

use crate::action::{Action, Decision};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::{quota, read};

/// The writes that a ResourceQuota needs.
pub(crate) fn decide(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    let Some(mut value) = read::value(object) else { return Decision::nothing() };
    let status = quota::status(&facts.index.quota_usage, facts.view, &object.key, &value["spec"]);
    // Compared exactly, because a usage of "0" differs from a missing entry.
    if value["status"]["used"] == status["used"] && is_same(&value["status"]["hard"], &status["hard"]) {
        return Decision::nothing();
    }
    value["status"] = status;
    vec![Action::status(Kind::ResourceQuota, value)].into()
}

fn is_same(a: &Value, b: &Value) -> bool {
    a == b || read::same(a, b)
}

#[cfg(test)]
mod tests;
