//! Kernel notifications about changed links, addresses, routes, rules and nftables: a signal to read the state again.
//!
//! A notice says where to look, and its contents are never used as state. After [`Notice::Lost`] anything may have
//! changed.

mod ignored;

use std::io;

use netlink_sys::{AsyncSocket, AsyncSocketExt, SocketAddr, TokioSocket};
use socket2::{SockFilter, SockRef};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::links::POD_LINK;
use crate::nft::{NFTABLES_GROUP, concerns};
use crate::pod_links::POD_PROTOCOL;
use crate::routing::{API_VIP_METRIC, COEXISTENCE_PROTOCOL};
use crate::wire::{Attributes, Received, messages};
use crate::{KernelError, Netns};
pub(crate) use ignored::Ignored;
use litek8s_plan::PROTOCOL;
use litek8s_plan::nft::TABLE;

/// `RTNLGRP_IPV4_RULE` and `_IPV6_RULE` as bits.
const RULE_GROUPS: u32 = 1 << 7 | 1 << 18;
/// Those, `RTNLGRP_LINK`, `_IPV4_NETCONF`, and `_IFADDR` and `_ROUTE` of both families.
const ROUTE_GROUPS: u32 = RULE_GROUPS | 1 | 1 << 4 | 1 << 6 | 1 << 8 | 1 << 10 | 1 << 23;

/// The kind of kernel state that changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Notice {
    /// A link was added, deleted or changed its state or its `rp_filter`.
    Link,
    /// An address.
    Address,
    /// A route with our protocol number.
    Route,
    /// A route of another program. The route to a gateway pod may have changed with it.
    ForeignRoute,
    /// The route to a pod of this node, which comes and goes with the pod.
    PodRoute,
    /// A routing policy rule.
    Rule,
    /// The VIPs' nftables table.
    Nft,
    /// The socket's receive buffer overflowed, and notifications were lost.
    Lost,
}

/// The notices of one network namespace. Dropping the value ends the subscription.
#[derive(Debug)]
pub struct Monitor {
    notices: mpsc::Receiver<Notice>,
    /// One task for each netlink socket.
    tasks: JoinSet<()>,
}

impl Monitor {
    /// Subscribes to notifications. Needs a tokio runtime.
    ///
    /// # Errors
    /// When the sockets cannot be opened.
    pub fn open(namespace: &Netns) -> Result<Self, KernelError> {
        Self::ignoring(namespace, Ignored::Nothing)
    }

    /// As [`open`](Self::open), for a component that does not depend on VIPs and gateways.
    ///
    /// # Errors
    /// When the sockets cannot be opened.
    pub fn without_vips(namespace: &Netns) -> Result<Self, KernelError> {
        Self::ignoring(namespace, Ignored::Vips)
    }

    pub(crate) fn ignoring(namespace: &Netns, ignored: Ignored) -> Result<Self, KernelError> {
        let (sender, notices) = mpsc::channel(256);
        let route = subscribe(namespace, libc::NETLINK_ROUTE, ROUTE_GROUPS)?;
        SockRef::from(route.socket_ref()).attach_filter(&pod_link_filter()).map_err(KernelError::Socket)?;
        let netfilter = subscribe(namespace, libc::NETLINK_NETFILTER, NFTABLES_GROUP)?;
        let mut tasks = JoinSet::new();
        tasks.spawn(watch(route, sender.clone(), {
            let ignored = ignored.clone();
            move |message| route_notice(message).filter(|_| !ignored.has_rtnetlink(message))
        }));
        tasks.spawn(watch(netfilter, sender, move |message| {
            (!ignored.has_netfilter(message) && concerns(message, TABLE)).then_some(Notice::Nft)
        }));
        Ok(Self { notices, tasks })
    }

    /// As [`open`](Self::open), only for [`Notice::Rule`].
    ///
    /// # Errors
    /// When the socket cannot be opened.
    pub fn of_rules(namespace: &Netns) -> Result<Self, KernelError> {
        let (sender, notices) = mpsc::channel(256);
        let mut tasks = JoinSet::new();
        tasks.spawn(watch(subscribe(namespace, libc::NETLINK_ROUTE, RULE_GROUPS)?, sender, route_notice));
        Ok(Self { notices, tasks })
    }

    /// Waits for the next notice. `None` means that one of the sockets failed; the error was logged.
    pub async fn next(&mut self) -> Option<Notice> {
        tokio::select! {
            notice = self.notices.recv() => notice,
            _ = self.tasks.join_next() => {
                self.tasks.abort_all();
                None
            }
        }
    }
}

fn subscribe(namespace: &Netns, protocol: i32, groups: u32) -> Result<TokioSocket, KernelError> {
    let runtime = tokio::runtime::Handle::try_current()
        .map_err(|error| KernelError::Socket(io::Error::other(error)))?;
    let opened = namespace.run(|| {
        let _guard = runtime.enter();
        let socket = TokioSocket::new(protocol)?;
        socket.socket_ref().bind(&SocketAddr::new(0, groups))?;
        Ok(socket)
    })?;
    opened.map_err(KernelError::Socket)
}

async fn watch(
    socket: TokioSocket,
    notices: mpsc::Sender<Notice>,
    read: impl Fn(&Received<'_>) -> Option<Notice>,
) {
    loop {
        let received = socket.recv_from_full().await;
        let found: Vec<Notice> = match received {
            Ok((datagram, _)) => {
                let mut found: Vec<Notice> =
                    messages(&datagram).filter_map(|message| read(&message)).collect();
                found.sort();
                found.dedup();
                found
            }
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => vec![Notice::Lost],
            Err(error) => {
                tracing::error!(%error, "failed to receive kernel notifications, closing the monitor");
                return;
            }
        };
        for notice in found {
            if notices.send(notice).await.is_err() {
                return;
            }
        }
    }
}

fn route_notice(message: &Received<'_>) -> Option<Notice> {
    let bytes = message.bytes;
    match message.kind {
        16 | 17 if is_feature_change(bytes) => None,
        16 | 17 => Some(Notice::Link),
        20 | 21 if is_of_api_vip(bytes) => None,
        20 | 21 => Some(Notice::Address),
        // Byte 5 of `struct rtmsg` is `rtm_protocol`.
        24 | 25 => Some(match bytes.get(16 + 5) {
            Some(&(PROTOCOL | COEXISTENCE_PROTOCOL)) => Notice::Route,
            Some(&POD_PROTOCOL) => Notice::PodRoute,
            _ => Notice::ForeignRoute,
        }),
        32 | 33 => Some(Notice::Rule),
        80 if is_rp_filter_change(bytes) => Some(Notice::Link),
        _ => None,
    }
}

/// A socket filter that drops the link messages about pods' links, so that they wake nobody. These come
/// and go with every pod, and nothing that is observed depends on them.
///
/// The kernel puts `IFLA_IFNAME` (3) first, after the header and `struct ifinfomsg`, of 16 bytes each. A filter loads in
/// network byte order, and netlink has the host's.
fn pod_link_filter() -> [SockFilter; 14] {
    let half = |value: u16| u32::from(value.to_be());
    let prefix = |word: usize| u32::from_be_bytes(POD_LINK.as_bytes().as_chunks().0[word]);
    [
        SockFilter::new(0x28, 0, 0, 4),           // ldh [4]
        SockFilter::new(0x15, 1, 0, half(16)),    // jeq #RTM_NEWLINK
        SockFilter::new(0x15, 0, 10, half(17)),   // jeq #RTM_DELLINK
        SockFilter::new(0x28, 0, 0, 34),          // ldh [34]
        SockFilter::new(0x15, 0, 8, half(3)),     // jeq #IFLA_IFNAME
        SockFilter::new(0x20, 0, 0, 36),          // ld [36]
        SockFilter::new(0x15, 0, 6, prefix(0)),   // jeq #"lite"
        SockFilter::new(0x20, 0, 0, 40),          // ld [40]
        SockFilter::new(0x15, 0, 4, prefix(1)),   // jeq #"k8s-"
        SockFilter::new(0x30, 0, 0, 44),          // ldb [44]
        SockFilter::new(0x35, 0, 2, b'0'.into()), // jge #'0'
        SockFilter::new(0x25, 1, 0, b'9'.into()), // jgt #'9'
        SockFilter::new(0x06, 0, 0, 0),           // ret #0
        SockFilter::new(0x06, 0, 0, u32::MAX),    // ret #-1
    ]
}

/// Whether a link message only says that offloads were recomputed, as a bridge's are for each new port:
/// `IFLA_EVENT` (44) is `IFLA_EVENT_FEATURES` (2).
fn is_feature_change(bytes: &[u8]) -> bool {
    bytes.get(32..).and_then(|attributes| Attributes(attributes).get(44)) == Some(&2_u32.to_ne_bytes())
}

/// Whether an `RTM_NEWNETCONF` has `NETCONFA_RP_FILTER` (3) alone. That of a new link has `_FORWARDING` (2) too.
fn is_rp_filter_change(bytes: &[u8]) -> bool {
    let has = |kind| bytes.get(20..).and_then(|attributes| Attributes(attributes).get(kind)).is_some();
    has(3) && !has(2)
}

/// Whether an address message is about the API's VIP, which is renewed several times a second. `IFA_RT_PRIORITY` (9) is
/// among the attributes after the 8 bytes of `struct ifaddrmsg`.
fn is_of_api_vip(bytes: &[u8]) -> bool {
    bytes.get(24..).and_then(|attributes| Attributes(attributes).get(9))
        == Some(&API_VIP_METRIC.to_ne_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_the_events_of_a_link_only_a_change_of_features_is_ignored() {
        let event = |event: u32| {
            [&[0; 32][..], &8_u16.to_ne_bytes(), &44_u16.to_ne_bytes(), &event.to_ne_bytes()].concat()
        };
        assert!(is_feature_change(&event(2)));
        assert!(!is_feature_change(&event(3)) && !is_feature_change(&[0; 32]));
    }

    #[tokio::test]
    async fn a_monitor_that_hears_only_half_has_ended() {
        let (sender, notices) = mpsc::channel(1);
        let mut tasks = JoinSet::new();
        tasks.spawn(async {});
        tasks.spawn(async move {
            sender.closed().await;
        });
        let mut monitor = Monitor { notices, tasks };
        for _ in 0..3 {
            assert_eq!(monitor.next().await, None);
        }
    }
}
