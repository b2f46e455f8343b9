//! Asks the node's router to forward WireGuard's port, by PCP (RFC 6887), NAT-PMP (RFC 6886) or UPnP IGD, whichever the
//! router supports.
//!
//! When an agent ends, the mapping stays until it expires, as the rest of the node's configuration stays. The router's
//! own statement about its external address is only a last resort for phones, because there may be another NAT behind it.
//! Nodes use the address that other nodes see.

mod upnp;

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use crab_nat::pcp::{BaseMapRequest, Nonce};
use crab_nat::{
    InternetProtocol, PortMapping, PortMappingOptions, PortMappingType, TimeoutConfig, natpmp, pcp,
};
use litek8s_crds::MappedPort;
use litek8s_daemon::backoff::Exponential;
use litek8s_kernel::{Netns, Overlay};
use litek8s_plan::mesh::is_private;
use litek8s_tunnel::KeyPair;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::probe_results::send_if_changed;
use upnp::Upnp;

/// The requested lifetime of a mapping, in seconds. Routers may grant a shorter or a longer one.
const LEASE: u32 = 2 * 60 * 60;
/// The longest time until the router is asked again, even if the mapping lives longer: the router may have been
/// restarted, which removes all mappings, or replaced.
const AGAIN: Duration = Duration::from_secs(10 * 60);
const SOONEST: Duration = Duration::from_secs(30);
/// The pauses after the router granted nothing. It may take longer to boot than the node.
const RETRY: Exponential = Exponential::new(Duration::from_secs(5), AGAIN);
/// The external ports to ask for besides WireGuard's own: the first of the dynamic range, and their number.
const DYNAMIC_PORTS: (u16, u16) = (49_152, 16_384);
/// The first delay before a request is repeated, which doubles each time, and the number of repetitions.
const PATIENCE: Duration = Duration::from_millis(250);
const REPETITIONS: usize = 3;
/// How long a mapping without an expiry stays while nothing needs it. An agent that starts does not know its peers yet.
const UNUSED: Duration = Duration::from_secs(10 * 60);

/// The external port of the router that leads to WireGuard's, and the lifetime of the mapping in seconds.
type Granted = (MappedPort, u32);

/// What the own Node says about the port to ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Preference {
    /// Phones have a relay's port in their configuration, so other nodes leave WireGuard's own port to it.
    pub(super) is_relay: bool,
    /// The port that was granted last, possibly to an earlier agent.
    pub(super) held: Option<u16>,
}

/// The task that maintains the mapping. Dropping this ends the task.
pub(super) struct Mapping {
    /// The external port of the router that leads to WireGuard's port, while there is one.
    pub(super) port: watch::Receiver<Option<MappedPort>>,
    preference: watch::Sender<Option<Preference>>,
    renew: Arc<Notify>,
    /// The endpoints at which other nodes last saw this one.
    seen: BTreeSet<SocketAddr>,
    task: JoinHandle<()>,
}

impl Mapping {
    /// Starts the task for a node with these addresses.
    pub(super) fn start(
        addresses: watch::Receiver<Vec<IpAddr>>,
        port: u16,
        key: &KeyPair,
        state_dir: &Path,
    ) -> Self {
        let (tell, told) = watch::channel(None);
        let (nonce, renew) = (nonce(key), Arc::new(Notify::new()));
        let (requests, (preference, preferred)) = (renew.clone(), watch::channel(None));
        let upnp = Upnp::new(state_dir);
        let task = tokio::spawn(async move {
            if let Some(port) = NonZeroU16::new(port) {
                keep(addresses, preferred, (port, nonce), &upnp, &requests, tell).await;
            }
        });
        Self { port: told, preference, renew, seen: BTreeSet::new(), task }
    }

    /// Without a preference no mapping is asked for, and one that the router has granted expires or is removed.
    pub(super) fn prefer(&self, preference: Option<Preference>) {
        send_if_changed(&self.preference, preference);
    }

    /// Asks the router again now, because it may have lost the mapping.
    pub(super) fn renew(&self) {
        self.renew.notify_one();
    }

    /// Renews the mapping when other nodes see this one at a new port, or again after a silence. Behind a symmetric NAT
    /// nothing else shows that the router has restarted.
    pub(super) fn seen_at(&mut self, seen: &BTreeSet<SocketAddr>) {
        if self.port.borrow().is_some() && !seen.is_subset(&self.seen) {
            self.renew();
        }
        self.seen.clone_from(seen);
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn keep(
    mut addresses: watch::Receiver<Vec<IpAddr>>,
    mut preferred: watch::Receiver<Option<Preference>>,
    (port, nonce): (NonZeroU16, Nonce),
    upnp: &Upnp,
    renew: &Notify,
    tell: watch::Sender<Option<MappedPort>>,
) {
    let (mut held, mut failures) = (None::<(MappedPort, Instant)>, 0_u32);
    let mut last_port = None;
    while let Some(preference) = needed(&mut preferred, upnp).await {
        last_port = held.map(|(mapped, _)| mapped.port).or(last_port).or(preference.held);
        let ports = external_ports(last_port, preference.is_relay.then_some(port.get()), nonce);
        // A node with a public address needs no mapping.
        let own = addresses.borrow_and_update().iter().find_map(|address| match address {
            IpAddr::V4(own) if is_private(*address) => Some(*own),
            IpAddr::V4(_) | IpAddr::V6(_) => None,
        });
        let granted = match own.zip(router().await) {
            Some((own, router)) => ask(router, own, (port, nonce), &ports, upnp).await,
            None => None,
        };
        let lease = granted.map(|(_, seconds)| Duration::from_secs(seconds.into()));
        // A granted mapping stays valid until it expires, even if the router does not answer now.
        held = match granted.zip(lease) {
            Some(((port, _), lease)) => Some((port, Instant::now() + lease)),
            None => held.filter(|(_, end)| *end > Instant::now()),
        };
        let mapped = held.map(|(mapped, _)| mapped);
        if tell.send_if_modified(|before| std::mem::replace(before, mapped) != mapped) {
            tracing::info!(port = mapped.map(|mapped| mapped.port), "what the router lets in for WireGuard");
        }
        let pause = lease.map_or(RETRY.delay(failures), |lease| (lease / 2).clamp(SOONEST, AGAIN));
        failures = tokio::select! {
            () = tokio::time::sleep(pause) => if lease.is_some() { 0 } else { failures.saturating_add(1) },
            () = renew.notified() => 0,
            Ok(()) = addresses.changed() => 0,
            _ = preferred.wait_for(Option::is_none) => {
                last_port = held.take().map(|(mapped, _)| mapped.port).or(last_port);
                send_if_changed(&tell, None);
                0
            }
        };
    }
}

/// Waits until a mapping is needed, and meanwhile removes one that does not expire. `None` when the mesh has ended.
async fn needed(preferred: &mut watch::Receiver<Option<Preference>>, upnp: &Upnp) -> Option<Preference> {
    let mut has_warned = false;
    loop {
        let wait = async { preferred.wait_for(Option::is_some).await.ok().and_then(|known| *known) };
        if let Ok(preference) = timeout(UNUSED, wait).await {
            return preference;
        }
        if let Err(error) = upnp.remove_permanent().await
            && !std::mem::replace(&mut has_warned, true)
        {
            upnp::warn_of_leftover(&error);
        }
    }
}

/// Removes a mapping that does not expire. A router that is gone must not keep the node from being removed.
pub(super) async fn cleanup(state_dir: &Path) -> anyhow::Result<()> {
    let upnp = Upnp::new(state_dir);
    upnp.remove_permanent().await.or_else(|error| {
        upnp::warn_of_leftover(&error);
        upnp.forget()
    })
}

/// The mapping nonce, by which a PCP server recognises the owner of a mapping (RFC 6887, section 11.2). It is derived
/// from the node's key, so that the next agent of this node can renew the mapping.
fn nonce(key: &KeyPair) -> Nonce {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key.agree(key.public()));
    let seal = hmac::sign(&key, b"PCP");
    let words = seal.as_ref().as_chunks().0.iter().copied();
    let mut words = words.map(u32::from_be_bytes);
    std::array::from_fn(|_| words.next().unwrap_or_default())
}

/// The IPv4 gateway of the default route.
async fn router() -> Option<Ipv4Addr> {
    let overlay = Netns::current().and_then(|namespace| Overlay::open(&namespace)).ok()?;
    overlay.router().await.ok().flatten()
}

async fn ask(
    router: Ipv4Addr,
    own: Ipv4Addr,
    (port, nonce): (NonZeroU16, Nonce),
    external_ports: &[u16],
    upnp: &Upnp,
) -> Option<Granted> {
    let timing =
        TimeoutConfig { initial_timeout: PATIENCE, max_retries: REPETITIONS, max_retry_timeout: None };
    let options = PortMappingOptions {
        external_port: external_ports.first().copied().and_then(NonZeroU16::new),
        lifetime_seconds: Some(LEASE),
        timeout_config: Some(timing),
    };
    let granted =
        |mapping: &PortMapping, address| (mapped(mapping.external_port().get(), address), mapping.lifetime());
    let request = BaseMapRequest::new(router.into(), own.into(), InternetProtocol::Udp, port);
    match pcp::port_mapping(request, Some(nonce), None, options).await {
        Ok(mapping) => {
            let address = match mapping.mapping_type() {
                PortMappingType::Pcp { external_ip, .. } => Some(external_ip),
                PortMappingType::NatPmp => None,
            };
            return Some(granted(&mapping, address));
        }
        Err(error) => tracing::debug!(%error, %router, "no mapping by PCP"),
    }
    // A router that supports only NAT-PMP may not answer a PCP request at all.
    match natpmp::port_mapping(router.into(), InternetProtocol::Udp, port, options).await {
        Ok(mapping) => {
            let address = natpmp::external_address(router.into(), Some(timing)).await;
            return Some(granted(&mapping, address.ok().map(IpAddr::from)));
        }
        Err(error) => tracing::debug!(%error, %router, "no mapping by NAT-PMP"),
    }
    match upnp.map(router, SocketAddr::from((own, port.get())), external_ports).await {
        Ok(granted) => Some(granted),
        Err(error) => {
            tracing::debug!(error = format!("{error:#}"), %router, "no mapping by UPnP");
            None
        }
    }
}

/// A private address shows that there is another NAT in front of the router, and is left out.
fn mapped(port: u16, address: Option<IpAddr>) -> MappedPort {
    let address = address.map(|address| address.to_canonical());
    MappedPort::new(port, address.filter(|address| !is_private(*address) && !address.is_unspecified()))
}

/// The external ports to ask for, in order. They are the same in each round and for the next agent, so
/// that a mapping is renewed and no further one is added.
fn external_ports(held: Option<u16>, own: Option<u16>, nonce: Nonce) -> Vec<u16> {
    let (first, count) = DYNAMIC_PORTS;
    let derived = nonce.map(|word| first + u16::try_from(word % u32::from(count)).unwrap_or_default());
    let others = own.into_iter().chain(derived).filter(|port| Some(*port) != held);
    held.into_iter().chain(others).collect()
}

#[cfg(test)]
mod tests {
    use tokio::net::UdpSocket;

    use super::*;

    const LEASE_OF_ROUTER: u32 = 120;

    /// Simulates a router that supports one of the protocols: PCP (RFC 6887, sections 7.2 and 11.1) or NAT-PMP (RFC
    /// 6886, section 3.3). With PCP, only the owner of the first nonce gets a mapping.
    async fn answer(router: UdpSocket, version: u8) {
        let (mut request, mut owner) = ([0; 1100], None);
        loop {
            let (length, from) = router.recv_from(&mut request).await.unwrap();
            if request[0] != version {
                continue;
            }
            let mut answer = request[..length].to_vec();
            answer[1] |= 0x80;
            if version == 2 {
                let nonce = request[24..36].to_vec();
                // NOT_AUTHORIZED
                answer[3] = if *owner.get_or_insert(nonce.clone()) == nonce { 0 } else { 2 };
                answer[4..8].copy_from_slice(&LEASE_OF_ROUTER.to_be_bytes());
                answer[8..24].fill(0);
                answer[44..60].copy_from_slice(&Ipv4Addr::new(198, 51, 100, 1).to_ipv6_mapped().octets());
            } else if request[1] == 0 {
                answer = vec![0, 0x80, 0, 0, 0, 0, 0, 9, 198, 51, 100, 1];
            } else {
                let head = [0, answer[1], 0, 0, 0, 0, 0, 9];
                answer = [&head[..], &request[4..8], &LEASE_OF_ROUTER.to_be_bytes()[..]].concat();
            }
            router.send_to(&answer, from).await.unwrap();
        }
    }

    #[test]
    fn the_port_that_was_granted_is_asked_for_first() {
        let nonce = [1, 16_384 + 2, u32::MAX];
        assert_eq!(external_ports(None, Some(51820), nonce), [51820, 49153, 49154, 65535]);
        assert_eq!(external_ports(Some(49154), Some(51820), nonce), [49154, 51820, 49153, 65535]);
        assert_eq!(external_ports(None, None, nonce), [49153, 49154, 65535], "of a node that is no relay");
    }

    #[tokio::test]
    async fn a_router_that_speaks_any_protocol_grants_the_next_agent_what_it_granted_the_last() {
        let directory = tempfile::tempdir().unwrap();
        for (version, last) in [(2, 71), (0, 72)] {
            let router = Ipv4Addr::new(127, 0, 0, last);
            let running = tokio::spawn(answer(UdpSocket::bind((router, 5351)).await.unwrap(), version));
            for _ in ["an agent", "the next one"] {
                let key = KeyPair::at(&directory.path().join("key")).unwrap();
                let port = NonZeroU16::new(51820).unwrap();
                let granted = ask(
                    router,
                    Ipv4Addr::LOCALHOST,
                    (port, nonce(&key)),
                    &[51821],
                    &Upnp::new(directory.path()),
                )
                .await;
                let expected = MappedPort::new(51821, "198.51.100.1".parse().ok());
                assert_eq!(granted, Some((expected, LEASE_OF_ROUTER)), "version {version}");
            }
            running.abort();
        }
    }
}
