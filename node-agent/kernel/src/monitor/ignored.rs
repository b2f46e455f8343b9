//! The notifications that a [`Monitor`](super::Monitor) passes over. Each notice makes its receiver read all addresses or
//! routes again, which takes longer the more VIPs the node has.

use litek8s_plan::{LABEL_PREFIX, PROTOCOL};

use crate::routing::COEXISTENCE_PROTOCOL;
use crate::wire::{Attributes, Received};

/// `RT_TABLE_LOCAL` and `RTPROT_KERNEL`.
const LOCAL_TABLE: u8 = 255;
const KERNEL_PROTOCOL: u8 = 2;

#[derive(Debug, Clone)]
pub(crate) enum Ignored {
    Nothing,
    /// The addresses, routes and rules of VIPs and gateways, whoever changes them.
    Vips,
    /// The changes that the sockets with these ports request.
    Own {
        rtnetlink: Vec<u32>,
        netfilter: u32,
    },
}

impl Ignored {
    pub(super) fn has_rtnetlink(&self, message: &Received<'_>) -> bool {
        let bytes = message.bytes;
        // The kernel adds a local route with each address, which has a notification of its own. Bytes 4 and 5 of
        // `struct rtmsg` are the table and the protocol.
        let is_local_route = matches!(message.kind, 24 | 25)
            && bytes.get(16 + 4..16 + 6) == Some(&[LOCAL_TABLE, KERNEL_PROTOCOL]);
        match self {
            Self::Nothing => false,
            Self::Vips => is_local_route || is_of_vip(message),
            Self::Own { rtnetlink, .. } => {
                // The notification of an IPv6 address does not name the socket. Its deletion still counts.
                let is_new_ipv6_vip = message.kind == 20
                    && message.family().map(i32::from) == Some(libc::AF_INET6)
                    && is_of_vip(message);
                is_local_route
                    || is_new_ipv6_vip
                    || sender(message).is_some_and(|port| rtnetlink.contains(&port))
            }
        }
    }

    pub(super) fn has_netfilter(&self, message: &Received<'_>) -> bool {
        match self {
            Self::Nothing => false,
            Self::Vips => true,
            Self::Own { netfilter, .. } => sender(message) == Some(*netfilter),
        }
    }
}

/// `nlmsg_pid`: the port of the socket that has requested the change.
fn sender(message: &Received<'_>) -> Option<u32> {
    Some(u32::from_ne_bytes(message.bytes.get(12..16)?.try_into().ok()?))
}

fn is_of_vip(message: &Received<'_>) -> bool {
    let attribute = |header: usize, kind| Attributes(message.bytes.get(16 + header..)?).get(kind);
    match message.kind {
        // `IFA_LABEL` (3) and `IFA_PROTO` (11), after `struct ifaddrmsg`.
        20 | 21 => {
            attribute(8, 3).is_some_and(|label| label.starts_with(LABEL_PREFIX.as_bytes()))
                || attribute(8, 11) == Some(&[PROTOCOL])
        }
        24 | 25 => matches!(message.bytes.get(16 + 5), Some(&(PROTOCOL | COEXISTENCE_PROTOCOL))),
        // `FRA_PROTOCOL` (21), after `struct fib_rule_hdr`.
        32 | 33 => attribute(12, 21) == Some(&[PROTOCOL]),
        _ => false,
    }
}
