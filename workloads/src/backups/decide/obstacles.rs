//! What keeps a task from running. Such a task fails without a backoff, and is retried when the obstacle is gone.
//!
//! # Reasons: Why a backup failed
//!
//! - `NoPassphrase`: The Secret has no passphrase for cluster snapshots, which `litek8s backup init` adds.
//! - `NoNode`, `NodeNotReady`: The node for the job does not exist, or is not ready.
//! - `VolumeMoving`: The volume is being moved, and the backup is retried.
//! - `VolumeSuperseded`: The volume's directory is outdated, so it is not backed up.

use litek8s_crds::backup::{ANNOTATION_EXCLUDE, SNAPSHOT_PASSPHRASE_KEY};
use litek8s_protocol::backup::Reason;
use litek8s_protocol::local_path::inventory;

use super::{Part, Pass};
use crate::backups::cause::Cause;

impl Pass<'_> {
    /// The nodes that may work on the repository for the whole cluster. Others replace the node that the spec names only
    /// while it is away, and only for a remote repository that has worked.
    fn candidates(&self) -> Vec<&String> {
        let Some(node) = &self.spec.node else { return self.trusted_nodes() };
        let is_replaceable = !self.spec.repository.starts_with('/') && !self.status.repository_id.is_empty();
        let others = (is_replaceable && self.node_obstacle(node).is_some()).then(|| self.trusted_nodes());
        others.filter(|others| !others.is_empty()).unwrap_or_else(|| vec![node])
    }

    /// The ready nodes of servers, then those with claims. No other node gets the password unless the spec names it.
    pub(super) fn trusted_nodes(&self) -> Vec<&String> {
        let has_claim = |name: &str| self.claims.values().any(|claim| claim.copy.node == name);
        let ready = self.nodes.iter().filter(|(_, node)| node.is_ready);
        let mut trusted: Vec<_> = ready.filter(|(name, node)| node.is_server || has_claim(name)).collect();
        trusted.sort_by_key(|(_, node)| !node.is_server);
        trusted.into_iter().map(|(name, _)| name).collect()
    }

    /// Keeps the node as long as possible, since it has restic's cache.
    pub(super) fn choose_node(&mut self) {
        if !self.candidates().contains(&&self.status.node) {
            self.choose_next_node();
        }
    }

    /// One node may lack restic or a route to the repository, and the next have both.
    pub(super) fn choose_next_node(&mut self) {
        let candidates = self.candidates();
        let next = candidates.iter().skip_while(|name| ***name != self.status.node).nth(1);
        self.status.node = next.or(candidates.first()).map(|name| (*name).clone()).unwrap_or_default();
    }

    pub(super) fn obstacle(&self, part: &Part) -> Option<Cause> {
        let of_claim = || if let Part::Claim(claim) = part { self.claim_obstacle(claim) } else { None };
        // A task waits for an attempt to open the repository, and fails with it.
        let repository = &self.status.repository;
        let closed =
            repository.failure.as_ref().filter(|_| *part != Part::Repository && !repository.is_active());
        let invalid = self.settings.as_ref().err().cloned();
        invalid
            .or_else(of_claim)
            .or_else(|| self.server_obstacle().filter(|_| *part == Part::Server))
            .or_else(|| self.node_obstacle(&self.status.node))
            .or_else(|| self.duplicate_obstacle(&self.status.repository_id))
            .or_else(|| closed.map(Cause::of))
            .or_else(|| self.source_obstacle().filter(|_| *part == Part::Copying))
    }

    /// Two names of one repository would pass for two copies, and each retention would remove what the other keeps.
    pub(super) fn duplicate_obstacle(&self, repository_id: &str) -> Option<Cause> {
        let first =
            self.first.filter(|first| !repository_id.is_empty() && first.repository_id == repository_id)?;
        let message = format!(
            "this is the repository at {}, or was made by copying its files: choose an empty location",
            first.location
        );
        Some(Cause::new(Reason::InvalidConfig, message))
    }

    fn source_obstacle(&self) -> Option<Cause> {
        let closed = self.first?.why_closed()?;
        Some(Cause::new(&closed.reason, format!("the first repository cannot be read: {}", closed.message)))
    }

    /// The cluster makes up no passphrase: its owner would not have it after losing the cluster.
    pub(super) fn server_obstacle(&self) -> Option<Cause> {
        self.settings.as_ref().ok().filter(|settings| settings.passphrase.is_none())?;
        let message = format!(
            "the cluster snapshot is not stored, because nodes could read the cluster's keys in it. Run \
             `litek8s backup init` to add a {SNAPSHOT_PASSPHRASE_KEY} that differs from the password to the \
             backup Secret and the recovery file"
        );
        Some(Cause::new("NoPassphrase", message))
    }

    pub(super) fn node_obstacle(&self, name: &str) -> Option<Cause> {
        Some(match self.nodes.get(name) {
            Some(node) if node.is_ready => return None,
            Some(_) => Cause::new("NodeNotReady", format!("the node {name} is not ready")),
            None if name.is_empty() => Cause::new(
                "NoNode",
                "no node that runs a server or has a local volume is ready to run restic: set spec.node to a \
                 node that is ready",
            ),
            None => Cause::new("NoNode", format!("the node {name} does not exist")),
        })
    }

    pub(super) fn claim_obstacle(&self, name: &str) -> Option<Cause> {
        let claim = self.claims.get(name)?;
        if claim.is_moving {
            return Some(Cause::new("VolumeMoving", "the volume is being moved or restored"));
        }
        if let Err(failure) = &claim.exclusions {
            return Some(Cause::new(
                failure.reason,
                format!("correct the annotation {ANNOTATION_EXCLUDE}: {failure}"),
            ));
        }
        let newest = inventory::newest(self.nodes.values().map(|node| &node.inventory), &claim.volume);
        if let Some(newest) = newest.filter(|newest| newest.supersedes(&claim.copy)) {
            let at = newest.location();
            let message = format!(
                "the volume has newer data at {at}: to switch to that data, run `litek8s volume rebind \
                     {name} --evict`"
            );
            return Some(Cause::new("VolumeSuperseded", message));
        }
        self.node_obstacle(&claim.copy.node)
    }

    /// Cancels the jobs whose node or directory is going away, and fails the tasks that cannot start.
    pub(super) fn apply_obstacles(&mut self) {
        for part in self.parts() {
            let Some(node) = self.task(&part).job.as_ref().map(|job| job.node.clone()) else { continue };
            let is_leaving = matches!(&part, Part::Claim(claim) if self.claim_obstacle(claim).is_some())
                || (part == Part::Copying && self.source_obstacle().is_some());
            if is_leaving || self.node_obstacle(&node).is_some() {
                self.cancel_job(&part);
            }
        }
        for part in self.parts() {
            let task = self.task(&part);
            let is_blocked = task.failure.as_ref().is_some_and(|failure| failure.retry_time.is_none());
            if task.job.is_none()
                && (task.pending || is_blocked)
                && let Some(cause) = self.obstacle(&part)
            {
                self.task(&part).pending = false;
                self.set_failure(&part, cause, None);
            }
        }
    }
}
