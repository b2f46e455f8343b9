//! The kernel state of the pod network: for each pod a veth pair into its network namespace, and a route to that.
//!
//! The bridge has the pods' gateway addresses, and the route that makes a free address unreachable. No packet of a routed
//! pod passes it. Its ports are the pods that 0.4.0 has started, and all pods of a host whose firewall needs that.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ipnet::IpNet;
use litek8s_kernel::{
    HostNetwork, KernelError, Link, Links, Netns, PodEnd, PodTables, PortMapping, Wiring, enable_forwarding,
    forget_udp_flows, pod_link, pod_link_number,
};
use litek8s_plan::Family;
use litek8s_plan::mesh::{DEVICE, pod_side};

use super::BRIDGE;
use super::book::Pod;
use super::protocol::{Connected, End, Failure};

const MAC_PREFIX: [u8; 2] = [0x0a, 0x58];

/// The name of the node's end of a pod's veth pair.
pub(super) fn host_end(pod: &Pod) -> String {
    pod_link(pod.number)
}

/// Manages links in the node's own network namespace.
#[derive(Debug)]
pub(super) struct Cables {
    netns: Netns,
    links: Links,
    pub(super) tables: PodTables,
    /// How each pod that has a veth pair is reached, by its number.
    wirings: BTreeMap<u32, Wiring>,
    /// The addresses whose new connections are dropped.
    pub(super) limited: Vec<IpAddr>,
    /// The index and the addresses of the bridge when its sysctls and its table were last written.
    configured: Option<(u32, BTreeSet<IpNet>)>,
}

impl Cables {
    pub(super) fn open(netns: Netns) -> Result<Self, KernelError> {
        let links = Links::open(&netns)?;
        let tables = PodTables::open(&netns)?;
        Ok(Self { netns, links, tables, wirings: BTreeMap::new(), limited: Vec::new(), configured: None })
    }

    /// `None` while the pod has no veth pair.
    pub(super) fn wiring(&self, pod: &Pod) -> Option<Wiring> {
        self.wirings.get(&pod.number).copied()
    }

    /// Creates the bridge or corrects it: it gets exactly these addresses, forwards packets of pods, and masquerades
    /// those that leave the cluster.
    pub(super) async fn keep_bridge(
        &mut self,
        addresses: BTreeSet<IpNet>,
        mtu: u32,
    ) -> Result<Link, KernelError> {
        let bridge = self.configure_bridge(&addresses, mtu).await?;
        // The kernel takes longer to look up a sysctl of the node with each pod's namespace.
        let wanted = (bridge.index, addresses);
        if self.configured.as_ref() != Some(&wanted) {
            self.configure_routing(&wanted.1)?;
            self.configured = Some(wanted);
        }
        Ok(bridge)
    }

    /// The same while no pod is connected: the bridge has its addresses, and no nftables tables. Fails if the machine
    /// has joined one of these networks meanwhile.
    pub(super) async fn keep_empty_bridge(
        &mut self,
        addresses: &BTreeSet<IpNet>,
        mtu: u32,
    ) -> Result<(), KernelError> {
        self.invalidate();
        let host_networks = HostNetwork::list(&self.netns).await?;
        addresses.iter().try_for_each(|address| HostNetwork::check_free(&host_networks, *address))?;
        self.configure_bridge(addresses, mtu).await?;
        self.remove_tables()
    }

    async fn configure_bridge(&self, addresses: &BTreeSet<IpNet>, mtu: u32) -> Result<Link, KernelError> {
        let found = match self.links.get(BRIDGE).await {
            Err(KernelError::NoLink(_)) => {
                self.links.add_bridge(BRIDGE).await?;
                self.links.get(BRIDGE).await?
            }
            other => other?,
        };
        // Without an address of its own, a bridge takes the lowest hardware address of its ports. When that changed,
        // the pods' neighbour entries for the node would be outdated. So it also keeps the one of a former network.
        let kept = found.mac.filter(|mac| mac.starts_with(&MAC_PREFIX));
        let own = kept.or(addresses.first().map(|first| mac(first.addr())));
        if let Some(own) = own
            && found.mac != Some(own)
        {
            self.links.set_mac(BRIDGE, own).await?;
        }
        if found.mtu != mtu {
            self.links.set_mtu(BRIDGE, mtu).await?;
        }
        let present = self.links.addresses(BRIDGE).await?;
        for &address in addresses {
            if !present.contains(&address) {
                HostNetwork::check_free(&HostNetwork::list(&self.netns).await?, address)?;
                self.links.add_address(BRIDGE, address).await?;
            }
        }
        for address in present {
            if !addresses.contains(&address) {
                self.links.delete_address(BRIDGE, address).await?;
            }
        }
        if !found.up {
            self.links.set_up(BRIDGE).await?;
        }
        Ok(Link { up: true, mac: own.or(found.mac), mtu, ..found })
    }

    /// Makes the next [`keep_bridge`](Self::keep_bridge) write the sysctls again.
    pub(super) fn invalidate(&mut self) {
        self.configured = None;
    }

    fn configure_routing(&self, addresses: &BTreeSet<IpNet>) -> Result<(), KernelError> {
        // Answers to pods, and clients of host ports, may arrive on any interface.
        for address in addresses {
            enable_forwarding(&self.netns, Family::of(address.addr()))?;
        }
        self.masquerade(addresses.iter().copied())?;
        self.netns.write_sysctl(&format!("net/ipv4/conf/{BRIDGE}/forwarding"), "1")?;
        // No pod may become the node's router. A kernel without IPv6 lacks the setting.
        let _ = self.netns.write_sysctl(&format!("net/ipv6/conf/{BRIDGE}/accept_ra"), "0");
        Ok(())
    }

    /// Masquerades the pods' packets to destinations outside the pod networks. Does nothing if that is already set up.
    pub(super) fn masquerade(&self, bridge: impl IntoIterator<Item = IpNet>) -> Result<(), KernelError> {
        let networks: Vec<IpNet> = bridge.into_iter().map(|address| address.trunc()).collect();
        self.tables.masquerade(&networks, &self.limited)
    }

    /// Sets the host ports, and deletes the flows of the UDP ports that have changed.
    pub(super) fn map_ports(&self, mappings: &[PortMapping], changed_udp: &[u16]) -> Result<(), KernelError> {
        self.tables.map_host_ports(&self.netns, mappings, BRIDGE)?;
        if changed_udp.is_empty() { Ok(()) } else { forget_udp_flows(&self.netns, changed_udp) }
    }

    /// The MTU of the mesh's device in bytes; `None` while the mesh does not carry these networks yet.
    pub(super) async fn mesh_mtu(&self, networks: &[IpNet]) -> Result<Option<u32>, KernelError> {
        let Some(first) = networks.first() else { return Ok(None) };
        let link = match self.links.get(DEVICE).await {
            Ok(link) => link,
            Err(KernelError::NoLink(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        // The device gets its MTU before it gets the node's address in the pod network, so the MTU is final once that
        // address exists.
        let own = pod_side(*first);
        let there = self.links.addresses(DEVICE).await?.iter().any(|address| address.addr() == own);
        Ok(there.then_some(link.mtu))
    }

    /// Removes the bridge and its nftables tables. A missing bridge is no error.
    pub(super) async fn remove_bridge(&self) -> Result<(), KernelError> {
        // The bridge is removed last, so its absence means that nothing else is left.
        if self.links.get(BRIDGE).await.is_ok() {
            self.remove_tables()?;
        }
        self.remove(BRIDGE).await
    }

    fn remove_tables(&self) -> Result<(), KernelError> {
        self.tables.masquerade(&[], &[])?;
        self.map_ports(&[], &[])
    }

    /// Lets the node reach the pod's host ports from 127.0.0.1. [`Cables::map_ports`] must have written the table that
    /// keeps pods away from the node's loopback addresses.
    pub(super) fn allow_loopback(&self, pod: &Pod) -> Result<(), KernelError> {
        self.netns.write_sysctl(&format!("net/ipv4/conf/{}/route_localnet", host_end(pod)), "1")
    }

    /// Creates a pod's veth pair and configures both ends. After a failure, [`Cables::unplug`] removes what was
    /// created.
    pub(super) async fn plug(
        &mut self,
        pod: &Pod,
        netns: &str,
        bridge: &Link,
        is_bridged: bool,
    ) -> Result<Connected, Failure> {
        let inside = self.inside(netns)?;
        let (host, interface) = (host_end(pod), pod.key.interface.as_str());
        let links = Links::open(&inside)?;
        if links.get(interface).await.is_ok() {
            return Err(Failure::new(
                Failure::ENVIRONMENT,
                format!("the container already has an interface {interface}"),
            ));
        }
        // The hardware address is derived from the IP address. When a later pod gets the same IP address, the neighbour
        // entries of other pods stay valid.
        let mac = pod_mac(pod);
        self.links
            .add_pod_link(&host, bridge, is_bridged, PodEnd { namespace: &inside, name: interface, mac })
            .await?;
        inside.run(|| set_sysctls(&inside, pod, interface))??;
        let (port, end) = (self.links.get(&host).await?, links.get(interface).await?);
        let addresses: Vec<_> = pod.given.iter().map(|given| (given.address, given.gateway)).collect();
        links.set_pod_end_up(&end, &addresses).await?;
        self.set_ipv6(&host, !is_bridged && has_ipv6(pod))?;
        if is_bridged {
            self.attach(pod, &port, bridge).await?;
        } else {
            for given in &pod.given {
                if let (Some(of_node), Some(of_pod)) = (port.mac, end.mac) {
                    links.pin_neighbour(&end, given.gateway, of_node).await?;
                    self.links.pin_neighbour(&port, given.address.addr(), of_pod).await?;
                }
            }
            self.links.route_to_pod(&port, &addresses).await?;
        }
        self.wirings.insert(pod.number, Wiring::of(&port));
        let ends = [port, end].map(|link| End { name: link.name, mac: text(link.mac) });
        Ok(Connected { ends, mtu: bridge.mtu, addresses: pod.given.clone() })
    }

    /// Prepares the node's end of a veth pair, which gets no IPv6 address even if it `is_routed` in that family.
    fn set_ipv6(&self, link: &str, is_routed: bool) -> Result<(), KernelError> {
        let set = |key, value| self.netns.write_sysctl(&format!("net/ipv6/conf/{link}/{key}"), value);
        if !is_routed {
            // A kernel without IPv6 lacks the setting.
            let _ = set("disable_ipv6", "1");
            return Ok(());
        }
        // No pod may become the node's router.
        let settings = [("accept_ra", "0"), ("addr_gen_mode", "1"), ("disable_ipv6", "0")];
        settings.into_iter().try_for_each(|(key, value)| set(key, value))
    }

    /// Sets a pod's port of the bridge up.
    async fn attach(&self, pod: &Pod, port: &Link, bridge: &Link) -> Result<(), KernelError> {
        self.links.set_pod_port_up(port).await?;
        // If somebody tried an address while it was free, the node may still be resolving it. The pod's first clients
        // would wait up to a second for the next request, or be told "no route to host" if the last one is already out.
        for (address, mac) in pod.given.iter().filter_map(|given| Some((given.address.addr(), pod_mac(pod)?)))
        {
            if let Err(error) = self.links.replace_neighbour(bridge, address, mac).await {
                tracing::warn!(%error, "failed to add a pod's neighbour entry; the kernel will resolve it");
            }
        }
        Ok(())
    }

    /// Gives every pod that is not on the bridge the wiring [`Wiring::Joining`], and returns whether there is one.
    pub(super) fn announce_joining(&mut self) -> bool {
        for wiring in self.wirings.values_mut() {
            if let Wiring::Routed { index } = *wiring {
                *wiring = Wiring::Joining { index };
            }
        }
        self.wirings.values().any(|wiring| *wiring != Wiring::Bridged)
    }

    /// Moves a running pod to the bridge, unless it is there. The pod notices nothing, because the node's end of its
    /// veth pair already has the bridge's hardware address.
    pub(super) async fn join_bridge(&mut self, pod: &Pod) -> Result<(), KernelError> {
        if self.wiring(pod).is_none_or(|wiring| wiring == Wiring::Bridged) {
            return Ok(());
        }
        let (port, bridge) = (self.links.get(&host_end(pod)).await?, self.links.get(BRIDGE).await?);
        // The routes go first, so that an agent which ends here leaves a pod that the next one moves again.
        self.links.delete_pod_routes(&port, &addresses(pod)).await?;
        self.links.add_pod_port(&port, &bridge).await?;
        self.set_ipv6(&port.name, false)?;
        self.attach(pod, &port, &bridge).await?;
        self.wirings.insert(pod.number, Wiring::Bridged);
        Ok(())
    }

    /// Removes a pod's veth pair, routes and neighbour entries; missing ones are no error.
    pub(super) async fn unplug(&mut self, pod: &Pod) -> Result<(), KernelError> {
        let (host, addresses) = (host_end(pod), addresses(pod));
        if let Ok(link) = self.links.get(&host).await
            && let Err(error) = self.links.delete_pod_routes(&link, &addresses).await
        {
            tracing::debug!(%error, "failed to delete a pod's routes; they end with its link");
        }
        self.remove(&host).await?;
        self.wirings.remove(&pod.number);
        // Until the entries expired, the bridge would flood the pod's packets to all other pods.
        self.links.delete_neighbours(BRIDGE, &addresses).await
    }

    /// Checks that a pod's veth pair and addresses are still in place.
    pub(super) async fn check(&self, pod: &Pod, netns: &str) -> Result<(), Failure> {
        let broken = |what: String| Failure::new(Failure::BROKEN, what);
        let inside = Links::open(&self.inside(netns)?)?;
        let (host, interface) = (host_end(pod), pod.key.interface.as_str());
        for (links, name) in [(&self.links, BRIDGE), (&self.links, &host), (&inside, interface)] {
            match links.get(name).await {
                Ok(link) if link.up => {}
                Ok(_) => return Err(broken(format!("{name} is down"))),
                Err(error) => return Err(broken(error.to_string())),
            }
        }
        let present = inside.addresses(interface).await?;
        match pod.given.iter().find(|given| !present.contains(&given.address)) {
            Some(given) => Err(broken(format!("{interface} lost {}", given.address))),
            None => Ok(()),
        }
    }

    /// The numbers of the pods that have a veth pair.
    pub(super) async fn connected(&self) -> Result<BTreeSet<u32>, KernelError> {
        Ok(self.links.list().await?.iter().filter_map(|link| pod_link_number(&link.name)).collect())
    }

    /// Takes over the veth pairs of these pods, and removes all others.
    pub(super) async fn adopt(&mut self, pods: &[Pod]) -> Result<(), KernelError> {
        let links = self.links.list().await?;
        let numbered = links.iter().filter_map(|link| Some((pod_link_number(&link.name)?, link)));
        let (own, strays): (Vec<_>, Vec<_>) =
            numbered.partition(|(number, _)| pods.iter().any(|pod| pod.number == *number));
        self.wirings = own.into_iter().map(|(number, link)| (number, Wiring::of(link))).collect();
        for (_, link) in strays {
            self.remove(&link.name).await?;
        }
        Ok(())
    }

    async fn remove(&self, name: &str) -> Result<(), KernelError> {
        match self.links.delete(name).await {
            Err(KernelError::NoLink(_)) => Ok(()),
            other => other,
        }
    }

    /// Opens the network namespace of a container, which must not be the node's own.
    fn inside(&self, path: &str) -> Result<Netns, Failure> {
        let unusable = |why: String| Failure::new(Failure::ENVIRONMENT, format!("CNI_NETNS={path}: {why}"));
        let netns = Netns::at(path.as_ref()).map_err(|error| unusable(Failure::from(error).details))?;
        match netns.is_same(&self.netns) {
            Ok(false) => Ok(netns),
            Ok(true) => Err(unusable("that is the node's own network namespace".to_owned())),
            Err(error) => Err(unusable(error.to_string())),
        }
    }
}

fn pod_mac(pod: &Pod) -> Option<[u8; 6]> {
    pod.given.first().map(|first| mac(first.address.addr()))
}

fn addresses(pod: &Pod) -> Vec<IpAddr> {
    pod.given.iter().map(|given| given.address.addr()).collect()
}

fn has_ipv6(pod: &Pod) -> bool {
    pod.given.iter().any(|given| given.address.addr().is_ipv6())
}

/// Sets up a pod's interface before it goes up. Outside the pod's namespace, each write would need a thread.
fn set_sysctls(inside: &Netns, pod: &Pod, interface: &str) -> Result<(), KernelError> {
    if has_ipv6(pod) {
        inside.write_sysctl(&format!("net/ipv6/conf/{interface}/disable_ipv6"), "0")?;
    }
    // No router advertises itself on this link, and hardware addresses are unique. A kernel without IPv6 lacks the settings.
    for setting in ["accept_ra", "accept_dad"] {
        let _ = inside.write_sysctl(&format!("net/ipv6/conf/{interface}/{setting}"), "0");
    }
    // A pod must not learn, by an ICMP redirect of the node, that its neighbours are on its own link.
    for given in &pod.given {
        // IPv4 accepts them if either setting does.
        let (family, scopes) = match given.address {
            IpNet::V4(_) => ("ipv4", &["all", interface][..]),
            IpNet::V6(_) => ("ipv6", &[interface][..]),
        };
        for scope in scopes {
            inside.write_sysctl(&format!("net/{family}/conf/{scope}/accept_redirects"), "0")?;
        }
    }
    Ok(())
}

/// A unique, locally administered hardware address that contains the last four bytes of the IP address.
pub(super) fn mac(address: IpAddr) -> [u8; 6] {
    let [a, b, c, d] = match address {
        IpAddr::V4(address) => address.octets(),
        IpAddr::V6(address) => address.to_bits().to_be_bytes().last_chunk().copied().unwrap_or_default(),
    };
    [MAC_PREFIX[0], MAC_PREFIX[1], a, b, c, d]
}

fn text(mac: Option<[u8; 6]>) -> String {
    let bytes: Vec<String> = mac.into_iter().flatten().map(|byte| format!("{byte:02x}")).collect();
    bytes.join(":")
}
