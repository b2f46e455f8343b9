//! The input of a controller's decision.

use jiff::{SignedDuration, Timestamp};
use litek8s_liveness::Evidence;
use litek8s_machinery::resource::Resource;
use litek8s_store::{Object, View};

use crate::action::Failure;
use crate::index::Index;

/// The facts on which a decision is based.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The state of the store.
    pub view: &'a View,
    /// The index, at the same revision as `view`.
    pub index: &'a Index,
    /// The served resources.
    pub discovery: &'a dyn Discovery,
    /// The cluster's CA certificate, in PEM.
    pub ca: &'a str,
    /// Signs ServiceAccount tokens.
    pub signer: &'a dyn TokenSigner,
    /// How long a node may be silent before its readiness counts as unknown.
    pub node_grace: SignedDuration,
    /// The current time.
    pub now: Timestamp,
    /// The refused write of this sync, if there was one; then only the status is updated.
    pub failed: Option<&'a Failure>,
}

impl<'a> Facts<'a> {
    /// What the agents' reports say about a node now; `None` if it does not exist.
    pub(crate) fn evidence(&self, node: &'a str) -> Option<Evidence<'a>> {
        self.index.nodes().evidence(node, self.now)
    }
}

/// The resources that the API serves, custom ones included.
pub trait Discovery {
    /// The resource of a kind; an empty `version` stands for any.
    fn resource(&self, group: &str, version: &str, kind: &str) -> Option<&Resource>;
}

/// Signs legacy ServiceAccount tokens.
pub trait TokenSigner {
    /// A token for `account` that is valid as long as `secret` exists. `None` if none can be signed at present.
    fn sign(&self, secret: &Object, account: &Object, now: Timestamp) -> Option<String>;

    /// Whether the key that signed `token` was replaced.
    fn is_outdated(&self, _token: &str) -> bool {
        false
    }
}
