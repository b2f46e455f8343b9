//! The settings and names of what the controllers do about dead and cut-off nodes.

/// The reason of `Ready=False` on a pod that was ready when its node was cut off. The kubelet's next report replaces it.
pub(crate) const REASON_NODE_CUT_OFF: &str = "NodeCutOff";
/// The same on a dead node, if the pod gets a stand-in before the grace period is over.
pub(crate) const REASON_NODE_DEAD: &str = "NodeDead";
/// For how long kube-apiserver lets a pod tolerate a node that is not ready or unreachable.
pub const DEFAULT_TOLERATION_SECONDS: u32 = 300;

/// The cluster's settings for failed nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    pub(crate) uses_reports: bool,
    pub(crate) default_toleration_seconds: u32,
}

impl Settings {
    /// Without `uses_reports` no node is found dead or cut off, as in kube-controller-manager.
    /// `default_toleration_seconds` is what admission gives a pod for an unreachable node.
    pub fn new(uses_reports: bool, default_toleration_seconds: u32) -> Self {
        Self { uses_reports, default_toleration_seconds }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::new(true, DEFAULT_TOLERATION_SECONDS)
    }
}
