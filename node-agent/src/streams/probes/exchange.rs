//! Sends one probe, from the node's network namespace or from a pod's.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use litek8s_crds::{Probe, ProbeFailure, ProbeKind};
use litek8s_kernel::Netns;
use tokio::net::{TcpSocket, UdpSocket};

use super::{TIMEOUT, dns};

/// Returns why the probe has failed. `domain` is the cluster's.
pub(super) async fn send(probe: &Probe, domain: &str, pod: Option<&Netns>) -> Option<ProbeFailure> {
    tokio::time::timeout(TIMEOUT, exchange(probe, domain, pod))
        .await
        .unwrap_or(Err(ProbeFailure::Timeout))
        .err()
}

async fn exchange(probe: &Probe, domain: &str, pod: Option<&Netns>) -> Result<(), ProbeFailure> {
    let target = probe.target;
    let (name, record_type) = if probe.kind == ProbeKind::ClusterDns {
        (format!("kubernetes.default.svc.{domain}"), dns::TYPE_A)
    } else if probe.kind == ProbeKind::ForwardedDns {
        (".".to_owned(), dns::TYPE_NS)
    } else {
        let socket = open(pod, || if target.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() })?;
        return socket.connect(target).await.map(drop).map_err(ProbeFailure::from);
    };
    ask(target, &name, record_type, pod).await.map(drop)
}

/// Returns whether the name server at `target` has records for the name.
pub(super) async fn ask(
    target: SocketAddr,
    name: &str,
    record_type: u16,
    pod: Option<&Netns>,
) -> Result<bool, ProbeFailure> {
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = open(pod, || std::net::UdpSocket::bind((any, 0)))?;
    socket.connect(target)?;
    socket.set_nonblocking(true)?;
    let socket = UdpSocket::from_std(socket)?;
    dns::query(&socket, name, record_type).await
}

/// A socket stays in the namespace in which it was created.
fn open<T: Send>(pod: Option<&Netns>, create: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    match pod {
        Some(netns) => netns.run(create).map_err(io::Error::other)?,
        None => create(),
    }
}
