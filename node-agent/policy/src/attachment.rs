//! The pods that the agent itself has connected.

use std::net::IpAddr;

use litek8s_kernel::{PodPort, Wiring};

/// A pod's interface to its node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    /// The Pod's UID. Without one, the pod is recognised by the addresses in its status.
    pub uid: Option<String>,
    /// The name of the node's end of the veth pair.
    pub link: String,
    /// `None` while the pair does not exist.
    pub wiring: Option<Wiring>,
    /// The hardware address of the pod's end.
    pub mac: [u8; 6],
    /// The pod's addresses.
    pub addresses: Vec<IpAddr>,
    /// Whether it sends to its neighbours through the node. A pod that an early release connected may have them on-link.
    pub is_routed: bool,
}

/// The ports to guard. There are none while a pod has its neighbours on-link, since they could not answer it.
pub(crate) fn ports(attachments: &[Attachment], is_router: impl Fn(&Attachment) -> bool) -> Vec<PodPort> {
    if !attachments.iter().all(|pod| pod.is_routed) {
        return Vec::new();
    }
    let port = |pod: &Attachment| {
        Some(PodPort {
            link: pod.link.clone(),
            wiring: pod.wiring?,
            mac: pod.mac,
            addresses: pod.addresses.clone(),
            is_router: is_router(pod),
        })
    };
    attachments.iter().filter_map(port).collect()
}
