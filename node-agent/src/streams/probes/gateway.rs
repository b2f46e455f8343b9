//! Pings a VIP's gateway from the VIP. A Linux router answers ARP for each of its addresses on all its links, so only
//! its reply to the VIP shows that the VIP is on the link where the router looks for it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;
use litek8s_crds::{Probe, ProbeFailure, ProbeKind, VipAddress, VipNetwork};
use litek8s_kernel::{Echo, Netns};
use tokio::time::timeout;

const ATTEMPTS: u64 = 5;
const INTERVAL: Duration = Duration::from_secs(1);

/// One of `own` in each VipNetwork. None is a VIP that several nodes advertise, because any of them may get the reply.
pub(super) fn sources(
    own: Vec<VipAddress>,
    networks: &[VipNetwork],
) -> impl Iterator<Item = VipAddress> + use<> {
    let mut sources = BTreeMap::new();
    for address in own {
        let network =
            networks.iter().find(|network| network.metadata.name.as_ref() == Some(&address.spec.network));
        let bgp = network.and_then(|network| network.spec.bgp.as_ref());
        if !bgp.is_some_and(|bgp| bgp.is_anycast(address.spec.egress_enabled)) {
            sources.entry(address.spec.network.clone()).or_insert(address);
        }
    }
    sources.into_values()
}

/// `None` if no ping can be sent: the VIP has just left, or the main table has no IPv6 route to the gateway.
pub(super) async fn ping(address: &VipAddress) -> Option<Probe> {
    let spec = &address.spec;
    let (vip, gateway) =
        (spec.virtual_cidr.parse::<IpNet>().ok()?.addr(), spec.gateway_ip.parse::<IpAddr>().ok()?);
    let echo = Echo::open(&Netns::current().ok()?, &spec.interface, vip).ok()?;
    let service = format!("{}/{}", spec.service.namespace, spec.service.name);
    let mut probe = Probe::new(ProbeKind::Gateway, service, SocketAddr::new(gateway, 0));
    for number in 0..ATTEMPTS {
        echo.ask(gateway, number, 0).ok()?;
        if let Ok(answer) = timeout(INTERVAL, echo.answered()).await {
            return answer.ok().map(|_| probe);
        }
    }
    probe.failure =
        Some(ProbeFailure::Failed(format!("no reply to a ping from {vip} on {}", spec.interface)));
    Some(probe)
}
