//! Why a pod has not got an interface, or has lost it. Each text is an event of the pod.

use std::io;

use litek8s_kernel::KernelError;

pub(crate) type Result<T> = std::result::Result<T, AttachmentError>;

/// What prescribes the way by which a pod's traffic leaves.
#[derive(Debug, thiserror::Error)]
pub enum Confinement {
    /// The pod is a client of the VipGateway with this name.
    #[error("the pod must use the VipGateway {0}")]
    Gateway(String),
    /// A Service with required egress selects it.
    #[error("the pod must use the VIP of a Service with netwrangler.dev/egress=required")]
    Vip,
}

/// Why a pod has not got an interface, or has lost it.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the message of each variant describes it")]
pub enum AttachmentError {
    #[error("the annotation k8s.v1.cni.cncf.io/networks is invalid: {0}")]
    Annotation(String),
    #[error("eth0 cannot be replaced: remove the annotation v1.multus-cni.io/default-network")]
    DefaultNetwork,
    #[error("{0}, which a second interface would bypass: remove the annotation k8s.v1.cni.cncf.io/networks")]
    Confined(Confinement),
    #[error("NetworkAttachmentDefinition {0}: {1}")]
    Of(String, Box<AttachmentError>),
    #[error("it does not exist; see `kubectl get net-attach-def -A`")]
    NoDefinition,
    #[error("failed to read it: {0}")]
    Unavailable(String),
    #[error(
        "it is not granted to the namespace {0}; an administrator can add the namespace to its annotation \
         litek8s.dev/namespaces"
    )]
    NotGranted(String),
    #[error("spec.config is invalid: {0}")]
    Config(String),
    #[error("the pod cannot choose {0}")]
    NotSelectable(&'static str),
    #[error("the node has no interface {0:?}; create it, or give the pod a nodeSelector")]
    NoParent(String),
    #[error(
        "the node has no CNI plugin {name:?} in {searched}; the package containernetworking-plugins has the standard ones"
    )]
    NoPlugin { name: String, searched: String },
    #[error("the CNI plugin {0} failed: {1}")]
    Plugin(String, String),
    #[error("the CNI plugin {0} did not finish within {1} s, and was killed")]
    Timeout(String, u64),
    #[error("{0}; check that a DHCP server answers on that network")]
    NoLease(Box<AttachmentError>),
    #[error("the CNI plugins did not create the interface {0}")]
    NotAssigned(String),
    #[error("the interface {0} is gone; its parent interface on the node may have been deleted")]
    LinkGone(String),
    #[error("the DHCP lease of {0} has expired")]
    LeaseEnded(String),
    #[error("the node's record of the pod's interfaces is unusable: {0}")]
    Record(String),
    #[error("failed to {0}: {1}")]
    Io(&'static str, io::Error),
    #[error(transparent)]
    Kernel(#[from] KernelError),
}

impl AttachmentError {
    /// Names the definition that the error is about.
    pub(crate) fn of(self, network: &str) -> Self {
        Self::Of(network.to_owned(), Box::new(self))
    }
}
