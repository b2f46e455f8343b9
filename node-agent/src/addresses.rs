//! Finds the addresses at which other nodes reach this one, and follows them when DHCP or a router advertisement
//! replaces one.
//!
//! An address stays the node's for as long as an interface has it, so a VPN or a second uplink that takes over the
//! default route changes nothing. A VIP is never chosen.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::FutureExt;
use futures::future::BoxFuture;
use litek8s_client::Client;
use litek8s_kernel::{HostAddress, HostAddresses, HostNetwork, Monitor, Netns, Notice};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::Options;
use crate::component::Component;

/// How long to wait for further changes: a DHCP client replaces addresses and routes in several steps.
const SETTLE: Duration = Duration::from_millis(200);
/// The pause after the kernel could not be read or watched.
const RETRY: Duration = Duration::from_secs(1);
/// One destination of each family, from the documentation ranges. Any that a default route covers would do.
const DESTINATIONS: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))];

/// The source of the node's addresses, at most one of each family.
pub(crate) struct NodeAddresses {
    kernel: HostAddresses,
    /// Whether `--node-ip` has named them.
    given: bool,
    current: watch::Sender<Vec<IpAddr>>,
    /// All addresses of the machine, and those of its routers.
    in_use: watch::Sender<BTreeSet<IpAddr>>,
    client: Client,
}

impl NodeAddresses {
    /// Starts with the addresses of `--node-ip`, or else with the sources of the default routes.
    pub(crate) async fn open(options: &Options, client: Client) -> anyhow::Result<Self> {
        let kernel = HostAddresses::open(&Netns::current()?)?;
        let given = options.node_ips()?;
        let first = if given.is_empty() {
            choose(&[], &sources(), &kernel.list().await.context("failed to read the node's addresses")?)
        } else {
            given.to_vec()
        };
        ensure!(
            !first.is_empty(),
            "the node has no default route with an address of its own: give --node-ip"
        );
        // After a failure, `watch` reads them again and warns.
        let in_use =
            watch::Sender::new(HostNetwork::addresses_in_use(&Netns::current()?).await.unwrap_or_default());
        Ok(Self { kernel, given: !given.is_empty(), current: watch::Sender::new(first), in_use, client })
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Vec<IpAddr>> {
        self.current.subscribe()
    }

    pub(crate) fn in_use(&self) -> watch::Receiver<BTreeSet<IpAddr>> {
        self.in_use.subscribe()
    }

    /// Never returns.
    async fn follow(&self) {
        let mut failing = false;
        loop {
            if let Err(error) = self.watch().await
                && !std::mem::replace(&mut failing, true)
            {
                tracing::warn!(
                    error = format!("{error:#}"),
                    retry = true,
                    "failed to watch the node's addresses, retrying"
                );
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Looks at the addresses after each change of the kernel, until that fails.
    async fn watch(&self) -> anyhow::Result<()> {
        let mut monitor = Monitor::without_vips(&Netns::current()?)?;
        let mut missing = Vec::new();
        loop {
            let all = self.kernel.list().await?;
            let current = self.current.borrow().clone();
            if self.given {
                let before = std::mem::replace(&mut missing, current);
                missing.retain(|address| all.iter().all(|found| found.address.addr() != *address));
                for address in missing.iter().filter(|address| !before.contains(address)) {
                    tracing::warn!(%address, "failed to find --node-ip on an interface; without the flag the agent detects the \
                         address and follows DHCP changes");
                }
            } else {
                self.publish(&current, choose(&current, &sources(), &all));
            }
            let in_use = HostNetwork::addresses_in_use(&Netns::current()?).await?;
            self.in_use.send_if_modified(|known| std::mem::replace(known, in_use) != *known);
            while !matches!(
                monitor.next().await.context("the kernel's notifications ended")?,
                Notice::Address | Notice::ForeignRoute | Notice::Lost
            ) {}
            tokio::time::sleep(SETTLE).await;
            while let Some(Some(_)) = monitor.next().now_or_never() {}
        }
    }

    fn publish(&self, old: &[IpAddr], new: Vec<IpAddr>) {
        if new == old {
            return;
        }
        tracing::info!(?old, ?new, "the node's addresses changed");
        self.client.node_status().set_internal_addresses(new.clone());
        // Connections from an address that is gone would take seconds to time out.
        if old.iter().any(|address| !new.contains(address)) {
            self.client.reconnect();
        }
        self.current.send_replace(new);
    }
}

impl Component for NodeAddresses {
    fn name(&self) -> &'static str {
        "addresses"
    }

    fn run(self: Box<Self>, shutdown: CancellationToken) -> BoxFuture<'static, anyhow::Result<()>> {
        Box::pin(async move {
            shutdown.run_until_cancelled(self.follow()).await;
            Ok(())
        })
    }

    async fn cleanup(_: &Options) -> anyhow::Result<()> {
        Ok(())
    }
}

/// The node's addresses, IPv4 first. `sources` are those of the default routes. An address that is gone stays until its
/// family has another one.
fn choose(current: &[IpAddr], sources: &[IpAddr], all: &[HostAddress]) -> Vec<IpAddr> {
    let find = |address: IpAddr| all.iter().find(|found| found.address.addr() == address);
    let is_usable = |found: &&HostAddress| found.vip.is_none() && found.preferred;
    let of_family = |ipv4: bool| {
        let first = |list: &[IpAddr]| list.iter().copied().find(|address| address.is_ipv4() == ipv4);
        let kept = first(current).and_then(find).filter(is_usable);
        let routed = first(sources).and_then(find).and_then(|source| {
            let beside = |found: &&HostAddress| {
                found.interface == source.interface && found.address.addr().is_ipv4() == ipv4
            };
            Some(source).filter(is_usable).or_else(|| all.iter().filter(beside).find(is_usable))
        });
        kept.or(routed).map(|found| found.address.addr()).or(first(current))
    };
    [true, false].into_iter().filter_map(of_family).collect()
}

/// The source addresses of the default routes. Connecting a UDP socket sends nothing; the kernel only looks up the route.
fn sources() -> Vec<IpAddr> {
    let source = |to: IpAddr| {
        let any = if to.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).ok()?;
        socket.connect((to, 9)).ok()?;
        Some(socket.local_addr().ok()?.ip())
    };
    DESTINATIONS.into_iter().filter_map(source).collect()
}

#[cfg(test)]
mod tests {
    use litek8s_plan::Address;

    use super::*;

    /// Each entry of `all` is `INTERFACE ADDRESS`, followed by `vip` or `deprecated` if that applies.
    fn chosen(current: &[&str], sources: &[&str], all: &[&str]) -> Vec<String> {
        let parse =
            |list: &[&str]| -> Vec<IpAddr> { list.iter().map(|text| text.parse().unwrap()).collect() };
        let read = |entry: &&str| {
            let words: Vec<&str> = entry.split(' ').collect();
            HostAddress {
                interface: words[0].to_owned(),
                address: words[1].parse().unwrap(),
                vip: words.contains(&"vip").then_some(Address {
                    label: None,
                    no_prefix_route: true,
                    seconds: 60,
                }),
                preferred: !words.contains(&"deprecated"),
            }
        };
        let all: Vec<HostAddress> = all.iter().map(read).collect();
        choose(&parse(current), &parse(sources), &all).iter().map(IpAddr::to_string).collect()
    }

    #[test]
    fn a_vip_is_never_the_nodes_address() {
        let all = ["eth1 10.1.0.7/24", "eth0 10.0.0.50/24 vip", "eth0 10.0.0.77/24"];
        assert_eq!(chosen(&["10.0.0.2"], &["10.0.0.50"], &all), ["10.0.0.77"]);
        assert_eq!(chosen(&[], &["10.0.0.50"], &all), ["10.0.0.77"]);
        assert_eq!(chosen(&["10.0.0.2"], &["10.0.0.50"], &all[..2]), ["10.0.0.2"], "between two leases");
        assert_eq!(chosen(&[], &["10.0.0.50"], &all[..2]), [""; 0]);
    }

    #[test]
    fn another_default_route_changes_nothing() {
        let all = ["eth0 10.0.0.2/24", "tun0 10.8.0.6/32"];
        assert_eq!(chosen(&["10.0.0.2"], &["10.8.0.6"], &all), ["10.0.0.2"]);
        assert_eq!(chosen(&["10.0.0.2"], &[], &all), ["10.0.0.2"]);
    }

    #[test]
    fn ipv6_is_taken_up_late_and_follows_a_new_prefix() {
        let all = ["eth0 10.0.0.2/24", "eth0 2001:db8:1::2/64 deprecated", "eth0 2001:db8:2::2/64"];
        let both = ["10.0.0.2", "2001:db8:2::2"];
        assert_eq!(chosen(&["10.0.0.2"], &both, &all), both);
        assert_eq!(chosen(&["10.0.0.2", "2001:db8:1::2"], &both, &all), both);
        assert_eq!(chosen(&["10.0.0.2"], &["10.0.0.2", "fe80::2"], &all[..1]), ["10.0.0.2"]);
    }
}
