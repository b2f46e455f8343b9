//! Asks the node's router to forward WireGuard's port, by PCP (RFC 6887), NAT-PMP (RFC 6886) or UPnP IGD, whichever the
//! router supports.
//!
//! When an agent ends, the mapping stays until it expires, as the rest of the node's configuration stays. The router's
//! own statement about its external address is only a last resort for phones, because there may be another NAT behind it.
//! Nodes use the address that other nodes see.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use crab_nat::pcp::{BaseMapRequest, Nonce};
use crab_nat::{
    InternetProtocol, PortMapping, PortMappingOptions, PortMappingType, TimeoutConfig, natpmp, pcp,
};
use igd_next::aio::tokio::search_gateway;
use igd_next::{AddPortError, PortMappingProtocol, SearchOptions};
use litek8s_crds::MappedPort;
use litek8s_daemon::backoff::Exponential;
use litek8s_kernel::{Netns, Overlay};
use litek8s_plan::mesh::is_private;
use litek8s_tunnel::KeyPair;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::probe_results::send_if_changed;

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
/// How long routers may take to answer the UPnP search.
const SEARCH: Duration = Duration::from_secs(3);
/// The description that users see in the router's list of mappings.
const NAME: &str = "litek8s mesh";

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
    pub(super) fn start(addresses: watch::Receiver<Vec<IpAddr>>, port: u16, key: &KeyPair) -> Self {
        let (tell, told) = watch::channel(None);
        let (nonce, renew) = (nonce(key), Arc::new(Notify::new()));
        let (requests, (preference, preferred)) = (renew.clone(), watch::channel(None));
        let task = tokio::spawn(async move {
            if let Some(port) = NonZeroU16::new(port) {
                keep(addresses, preferred, port, nonce, &requests, tell).await;
            }
        });
        Self { port: told, preference, renew, seen: BTreeSet::new(), task }
    }

    /// Without a preference the router is not asked, and a mapping that it has granted expires.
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
    port: NonZeroU16,
    nonce: Nonce,
    renew: &Notify,
    tell: watch::Sender<Option<MappedPort>>,
) {
    let (mut held, mut failures) = (None::<(MappedPort, Instant)>, 0_u32);
    let mut last_port = None;
    while let Ok(Some(preference)) = preferred.wait_for(Option::is_some).await.map(|known| *known) {
        last_port = held.map(|(mapped, _)| mapped.port).or(last_port).or(preference.held);
        let ports = external_ports(last_port, preference.is_relay.then_some(port.get()), nonce);
        // A node with a public address needs no mapping.
        let own = addresses.borrow_and_update().iter().find_map(|address| match address {
            IpAddr::V4(own) if is_private(*address) => Some(*own),
            IpAddr::V4(_) | IpAddr::V6(_) => None,
        });
        let granted = match own.zip(router().await) {
            Some((own, router)) => ask(router, own, port, &ports, nonce).await,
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
    port: NonZeroU16,
    external_ports: &[u16],
    nonce: Nonce,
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
    match by_upnp(router, SocketAddr::from((own, port.get())), external_ports).await {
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

/// Accepts only an answer of the router itself, because any host on the network can claim to be a UPnP gateway.
async fn by_upnp(router: Ipv4Addr, own: SocketAddr, ports: &[u16]) -> anyhow::Result<Granted> {
    let search = |unicast: Option<Ipv4Addr>| {
        let mut options = SearchOptions::default();
        options.bind_addr = SocketAddr::new(own.ip(), 0);
        options.timeout = Some(SEARCH);
        options.broadcast_address.set_ip(unicast.map_or(options.broadcast_address.ip(), IpAddr::from));
        search_gateway(options)
    };
    let mut found = search(None).await?;
    if found.addr.ip() != router {
        // Another gateway has answered first.
        found = search(Some(router)).await?;
    }
    anyhow::ensure!(found.addr.ip() == router, "{} is not this node's router", found.addr);
    for &port in ports {
        let add = |lease| found.add_port(PortMappingProtocol::UDP, port, own, lease, NAME);
        let added = match add(LEASE).await {
            // Some routers support only mappings without an expiry.
            Err(AddPortError::OnlyPermanentLeasesSupported) => add(0).await,
            added => added,
        };
        if !matches!(added, Err(AddPortError::PortInUse)) {
            added?;
            return Ok((mapped(port, found.get_external_ip().await.ok()), LEASE));
        }
    }
    anyhow::bail!("the ports {ports:?} are mapped to other hosts")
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
                let granted = ask(router, Ipv4Addr::LOCALHOST, port, &[51821], nonce(&key)).await;
                let expected = MappedPort::new(51821, "198.51.100.1".parse().ok());
                assert_eq!(granted, Some((expected, LEASE_OF_ROUTER)), "version {version}");
            }
            running.abort();
        }
    }
}
