//! Builds the network that a topology describes: namespaces, bridges, cables, addresses, routes and routers.

use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use ipnet::{IpNet, Ipv4Net};
use litek8s_kernel::{Links, Netns};
use nix::sys::statfs::{NSFS_MAGIC, fstatfs};

use crate::topology::{everywhere, pod_address, pod_gateway, pod_v6, within};
use crate::{Cable, Member, Segment, Topology, router};

/// The prefix of bridges without other ports. The port of a cut cable moves to such a bridge and thus keeps its
/// carrier, like a broken switch.
const NOWHERE_PREFIX: &str = "x-";

/// Builds the whole network. After a failure, `down` removes the parts that exist.
pub(crate) async fn build(topology: &Topology) -> Result<()> {
    for member in topology.members() {
        add_member(topology, &member).await.with_context(|| format!("build {member}"))?;
    }
    let lan = Links::open(&open(topology, &Member::Lan)?)?;
    for segment in topology.segments() {
        lan.add_bridge(&segment.bridge()).await?;
        lan.set_up(&segment.bridge()).await?;
    }
    for (home, number) in topology.layout().homes.iter().zip(1u8..) {
        let member = Member::Home(number);
        let rules = router::nft(&open(topology, &member)?, &router::rules(home));
        rules.with_context(|| format!("rules of {member}"))?;
    }
    for cable in topology.cables() {
        plug_in(topology, &lan, &cable, None).await.with_context(|| format!("plug in {}", cable.port()))?;
        lan.attach(&cable.port(), &cable.segment.bridge()).await?;
    }
    for member in topology.members() {
        address(topology, &member).await.with_context(|| format!("address {member}"))?;
    }
    Ok(())
}

/// Replaces a member's namespace by a new one, as it was built. Its devices keep their hardware addresses, which the
/// neighbours have cached, and have no carrier until [`heal`].
pub(crate) async fn rebuild(topology: &Topology, member: &Member) -> Result<()> {
    let lan = Links::open(&open(topology, &Member::Lan)?)?;
    let old = Links::open(&open(topology, member)?)?;
    let mut cables = Vec::new();
    for cable in topology.cables().into_iter().filter(|cable| cable.member == *member) {
        let mac = old.get(cable.device()).await.ok().and_then(|link| link.mac);
        // The kernel destroys a namespace and its devices only some time after its last user is gone.
        if lan.get(&cable.port()).await.is_ok() {
            lan.delete(&cable.port()).await?;
        }
        cables.push((cable, mac));
    }
    Netns::delete(&topology.namespace(member))?;
    add_member(topology, member).await?;
    for (cable, mac) in cables {
        plug_in(topology, &lan, &cable, mac).await.with_context(|| format!("plug in {}", cable.port()))?;
    }
    address(topology, member).await
}

/// Opens the namespace of a member.
pub(crate) fn open(topology: &Topology, member: &Member) -> Result<Netns> {
    let name = topology.namespace(member);
    let cluster = topology.name();
    let namespace = Netns::open(&name).with_context(|| format!("cluster {cluster} has no {member}"))?;
    // In a container that was restarted, the files of `/run/netns` have outlasted the namespaces mounted on them.
    ensure!(
        fstatfs(&namespace)?.filesystem_type() == NSFS_MAGIC,
        "cluster {cluster} has stopped: start it with `litek8s dev up --name {cluster}` and the flags that created it"
    );
    Ok(namespace)
}

async fn add_member(topology: &Topology, member: &Member) -> Result<()> {
    let namespace = Netns::create(&topology.namespace(member))?;
    for (key, value) in topology.sysctls(member) {
        if has_ipv6() || !key.starts_with("net/ipv6/") {
            namespace.write_sysctl(key, value)?;
        }
    }
    if let Member::Home(_) = member {
        // Its line shares a segment with machines that are really far away, and must not find the home's addresses.
        namespace.write_sysctl("net/ipv4/conf/all/arp_ignore", "1")?;
        namespace.write_sysctl("net/ipv4/conf/all/arp_announce", "2")?;
    }
    let links = Links::open(&namespace)?;
    Ok(links.set_up("lo").await?)
}

/// Creates a cable. Its port is down, and on no bridge.
async fn plug_in(topology: &Topology, lan: &Links, cable: &Cable, mac: Option<[u8; 6]>) -> Result<()> {
    let far = open(topology, &cable.member)?;
    lan.add_veth(&cable.port(), cable.device(), &far).await?;
    let far = Links::open(&far)?;
    if let Some(mac) = mac {
        far.set_mac(cable.device(), mac).await?;
    }
    Ok(far.set_up(cable.device()).await?)
}

async fn address(topology: &Topology, member: &Member) -> Result<()> {
    let links = Links::open(&open(topology, member)?)?;
    for interface in topology.addresses(member) {
        if has_ipv6() || interface.address.addr().is_ipv4() {
            links.add_address(interface.device, interface.address).await?;
        }
    }
    for route in topology.routes(member) {
        if has_ipv6() || route.to.addr().is_ipv4() {
            links.add_route(route.to, route.via, route.device).await?;
        }
    }
    Ok(())
}

/// Whether this machine's kernel has IPv6.
pub(crate) fn has_ipv6() -> bool {
    Path::new("/proc/sys/net/ipv6").exists()
}

/// Adds a namespace for a pod to a node's bridge `cni0`, as another CNI plugin would. The pod's networks are not the
/// cluster's own. Returns its IPv4 address; its IPv6 address has the same last number.
pub(crate) async fn add_pod(topology: &Topology, node: u8, name: &str, index: u8) -> Result<Ipv4Net> {
    let member = Member::Pod(name.to_owned());
    let address = pod_address(node, index).with_context(|| format!("no address left on node {node}"))?;
    let pod = Netns::create(&topology.namespace(&member))?;
    let host = Links::open(&open(topology, &Member::Node(node))?)?;
    if host.get("cni0").await.is_err() {
        host.add_bridge("cni0").await?;
        host.set_up("cni0").await?;
        host.add_address("cni0", Ipv4Net::new(pod_gateway(node), address.prefix_len())?.into()).await?;
        if has_ipv6() {
            host.add_address("cni0", within(pod_v6(node, 1))).await?;
        }
    }
    // This name fits the kernel's limit, whatever the pod is called.
    let end = format!("pod{node}x{index}");
    host.add_veth(&end, "eth0", &pod).await?;
    host.attach(&end, "cni0").await?;
    let inside = Links::open(&pod)?;
    inside.set_up("lo").await?;
    inside.set_up("eth0").await?;
    let mut addresses = vec![(IpNet::V4(address), IpAddr::V4(pod_gateway(node)))];
    if has_ipv6() {
        let six = pod_v6(node, address.addr().octets()[3]);
        addresses.push((within(six), pod_v6(node, 1).into()));
    }
    for (address, gateway) in addresses {
        inside.add_address("eth0", address).await?;
        inside.add_route(everywhere(gateway), Some(gateway), "eth0").await?;
    }
    Ok(address)
}

/// Adds a namespace to the network of a home, with the IPv4 address that ends in `number`.
pub(crate) async fn add_host(topology: &Topology, host: &Member, home: &Member, number: u8) -> Result<()> {
    let inside = topology.addresses(home).into_iter().find(|interface| interface.device == "eth1");
    let (&Member::Home(index), Some(IpNet::V4(router))) = (home, inside.map(|interface| interface.address))
    else {
        bail!("{home} is not a home with IPv4");
    };
    let mut address = router.addr().octets();
    address[3] = number;
    add_member(topology, host).await?;
    let (lan, namespace) = (Links::open(&open(topology, &Member::Lan)?)?, open(topology, host)?);
    let port = format!("h{index}-host-{number}");
    lan.add_veth(&port, "eth0", &namespace).await?;
    lan.attach(&port, &Segment::Home(index).bridge()).await?;
    let (links, gateway) = (Links::open(&namespace)?, IpAddr::V4(router.addr()));
    links.set_up("eth0").await?;
    links.add_address("eth0", Ipv4Net::new(address.into(), router.prefix_len())?.into()).await?;
    Ok(links.add_route(everywhere(gateway), Some(gateway), "eth0").await?)
}

/// Detaches a cable's port from its bridge: packets are lost, while both ends keep their carrier.
pub(crate) async fn cut(topology: &Topology, cable: &Cable) -> Result<()> {
    let lan = Links::open(&open(topology, &Member::Lan)?)?;
    let nowhere = cut_bridge(cable);
    if lan.get(&nowhere).await.is_err() {
        lan.add_bridge(&nowhere).await?;
    }
    lan.set_up(&nowhere).await?;
    Ok(lan.attach(&cable.port(), &nowhere).await?)
}

/// Undoes [`cut`].
pub(crate) async fn heal(topology: &Topology, cable: &Cable) -> Result<()> {
    let lan = Links::open(&open(topology, &Member::Lan)?)?;
    let shaped = shaper_bridge(cable);
    let bridge = if lan.get(&shaped).await.is_ok() { shaped } else { cable.segment.bridge() };
    lan.attach(&cable.port(), &bridge).await?;
    if is_cut(&lan, cable).await {
        lan.set_down(&cut_bridge(cable)).await?;
    }
    Ok(())
}

/// The bridge of a cut cable. It is up for as long as the cut lasts.
fn cut_bridge(cable: &Cable) -> String {
    format!("{NOWHERE_PREFIX}{}", cable.port())
}

async fn is_cut(lan: &Links, cable: &Cable) -> bool {
    lan.get(&cut_bridge(cable)).await.is_ok_and(|bridge| bridge.up)
}

/// The bridge between a cable and its shaper. It exists for as long as the cable has one.
pub(crate) fn shaper_bridge(cable: &Cable) -> String {
    format!("s-{}", cable.port())
}

/// Moves a cable's port to a bridge. A cable that is cut or has no carrier stays so.
pub(crate) async fn move_port(lan: &Links, cable: &Cable, bridge: &str) -> Result<()> {
    if is_cut(lan, cable).await {
        return Ok(());
    }
    let port = lan.get(&cable.port()).await?;
    lan.attach(&port.name, bridge).await?;
    if !port.up {
        lan.set_down(&port.name).await?;
    }
    Ok(())
}

/// Sets the bridge's end of a cable up or down, so that the member's device regains or loses its carrier.
pub(crate) async fn set_carrier(topology: &Topology, cable: &Cable, carrier: bool) -> Result<()> {
    let lan = Links::open(&open(topology, &Member::Lan)?)?;
    if carrier {
        lan.set_up(&cable.port()).await?
    } else {
        lan.set_down(&cable.port()).await?
    }
    Ok(())
}

#[cfg(test)]
mod tests;
