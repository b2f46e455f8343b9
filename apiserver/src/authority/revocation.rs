//! The stored form of a revocation of lost machines, which [`revocation`](crate::revocation) carries out. It is sealed
//! with the keys, so a stage and its change of keys are one write.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A revocation and its progress. It holds no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Revocation {
    /// The epoch in which it began; 0 for one that is only planned.
    pub(crate) begun: u32,
    /// The epoch in which the old keys were retired; 0 before that.
    pub(crate) retired: u32,
    pub(crate) stage: Stage,
    pub(crate) machines: Vec<Machine>,
    /// Whether the servers' keys are replaced, and not only the join tokens.
    pub(crate) all_keys: bool,
    /// How long old tokens stay valid after all pods have new ones.
    pub(crate) grace_seconds: u32,
    /// The nodes that are not waited for.
    pub(crate) skipped: BTreeSet<String>,
    /// The Secrets that the lost nodes could read, as `NAMESPACE/NAME`.
    pub(crate) secrets: BTreeSet<String>,
}

/// A lost machine. The ids tell it from a replacement with the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Machine {
    pub(crate) name: String,
    /// Its Raft node id, if it is a server or a witness.
    pub(crate) member: Option<String>,
    pub(crate) witness: bool,
    pub(crate) node_uid: Option<String>,
}

/// What is to be done next, in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Stage {
    /// First, or a machine that still runs would join again.
    #[default]
    ReplaceTokens,
    Remove,
    /// All servers verify with the new keys before any of them signs.
    DistributeKeys,
    SwitchKeys,
    AwaitRenewals,
    RetireKeys,
    AwaitRetirement,
    AwaitEncryption,
    Done,
}

impl Revocation {
    /// Its stages, without [`Stage::Done`].
    pub(crate) fn stages(&self) -> &'static [Stage] {
        const ALL: &[Stage] = &[
            Stage::ReplaceTokens,
            Stage::Remove,
            Stage::DistributeKeys,
            Stage::SwitchKeys,
            Stage::AwaitRenewals,
            Stage::RetireKeys,
            Stage::AwaitRetirement,
            Stage::AwaitEncryption,
        ];
        if self.all_keys { ALL } else { &[Stage::ReplaceTokens, Stage::Remove] }
    }

    pub(crate) fn advance(&mut self) {
        self.stage = self.stages().iter().copied().find(|stage| *stage > self.stage).unwrap_or(Stage::Done);
    }
}

impl Machine {
    /// Whether `found` is this machine, or what is left of it in the cluster.
    pub(crate) fn covers(&self, found: &Self) -> bool {
        self.name == found.name
            && (found.member.is_none() || found.member == self.member)
            && (found.node_uid.is_none() || found.node_uid == self.node_uid)
    }
}
