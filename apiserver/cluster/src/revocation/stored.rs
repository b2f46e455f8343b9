//! The stored form of a revocation of lost machines, which the leader carries out. It is sealed
//! with the keys, so a stage and its change of keys are one write.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A revocation and its progress. It holds no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Revocation {
    /// The epoch in which it began; 0 for one that is only planned.
    pub begun: u32,
    /// The epoch in which the old keys were retired; 0 before that.
    pub retired: u32,
    /// What is to be done next.
    pub stage: Stage,
    /// The lost machines.
    pub machines: Vec<Machine>,
    /// Whether the servers' keys are replaced, and not only the join tokens.
    pub all_keys: bool,
    /// How long old tokens stay valid after all pods have new ones.
    pub grace_seconds: u32,
    /// The nodes that are not waited for.
    pub skipped: BTreeSet<String>,
    /// The Secrets that the lost nodes could read, as `NAMESPACE/NAME`.
    pub secrets: BTreeSet<String>,
}

/// A lost machine. The ids tell it from a replacement with the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Machine {
    /// Its name as a member or a node.
    pub name: String,
    /// Its Raft node id, if it is a server or a witness.
    pub member: Option<String>,
    /// Whether the member is a witness.
    pub witness: bool,
    /// The UID of its Node, if it has one.
    pub node_uid: Option<String>,
}

/// What is to be done next, in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Stage {
    /// First, or a machine that still runs would join again.
    #[default]
    ReplaceTokens,
    /// Removes the members, the nodes and the bootstrap tokens.
    Remove,
    /// All servers verify with the new keys before any of them signs.
    DistributeKeys,
    /// Signs with a new CA and the new keys.
    SwitchKeys,
    /// Waits for new certificates of members and nodes, and new tokens of pods.
    AwaitRenewals,
    /// Stops trusting the old keys.
    RetireKeys,
    /// Waits until members and nodes have stopped trusting them too.
    AwaitRetirement,
    /// Waits until the members' disks are encrypted with a new key.
    AwaitEncryption,
    /// Nothing is left.
    Done,
}

impl Revocation {
    /// Its stages, without [`Stage::Done`].
    pub fn stages(&self) -> &'static [Stage] {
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

    /// Goes on to the next stage.
    pub fn advance(&mut self) {
        self.stage = self.stages().iter().copied().find(|stage| *stage > self.stage).unwrap_or(Stage::Done);
    }
}

impl Machine {
    /// Whether `found` is this machine, or what is left of it in the cluster.
    pub fn covers(&self, found: &Self) -> bool {
        self.name == found.name
            && (found.member.is_none() || found.member == self.member)
            && (found.node_uid.is_none() || found.node_uid == self.node_uid)
    }
}
