//! Keeps a node from routing for the other machines on its networks, in the families that only the agent has turned on.
//!
//! The filter comes after source NAT. Whatever a program has translated was meant to be forwarded, so Docker, libvirt,
//! a hotspot or a VPN server work without being known here. Frames that a bridge passes to netfilter have no input
//! interface at that hook, and are left alone too.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use litek8s_kernel::{HostNetwork, KernelError, Link, LinkKind, Links, Netns, TableWriter};
use litek8s_nft::{
    Chain, CtState, CtStatus, Datum, Family, Field, Hook, Match, Rule, Selector, Set, Statement, Table, Test,
    Verdict,
};
use litek8s_plan::mesh::{LINK_PREFIX, ROUTED_MARK};
use tokio::sync::watch;

/// The name of the table, in family `inet`.
pub(super) const TABLE: &str = "litek8s-forwarding";
const PRIORITY: i32 = 250;
const FROM_NEIGHBOUR: &str = "from-neighbour";
/// How often the links are read, for a new one that has no address.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
const MULTICAST: [IpNet; 2] = [
    IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(224, 0, 0, 0), 4)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0), 8)),
];

pub(super) struct NeighbourFilter {
    netns: Netns,
    writer: TableWriter,
    in_mesh: bool,
    /// Changes when a link gets or loses an address or a router.
    addresses: watch::Receiver<BTreeSet<IpAddr>>,
}

impl NeighbourFilter {
    pub(super) fn open(
        in_mesh: bool,
        addresses: watch::Receiver<BTreeSet<IpAddr>>,
    ) -> Result<Self, KernelError> {
        let netns = Netns::current()?;
        Ok(Self { writer: TableWriter::open(&netns, TABLE)?, netns, in_mesh, addresses })
    }

    /// Never returns.
    pub(super) async fn run(mut self, mut families: watch::Receiver<Vec<Family>>) {
        let mut warned = None;
        loop {
            let filtered = families.borrow_and_update().clone();
            let result = self.sync(&filtered).await;
            let pause = if result.is_ok() { RESYNC_INTERVAL } else { super::POLL_INTERVAL };
            super::warn_once(&mut warned, "stop routing for neighbours", result);
            tokio::select! {
                Ok(()) = families.changed() => {}
                Ok(()) = self.addresses.changed() => {}
                () = self.writer.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    pub(super) async fn sync(&mut self, families: &[Family]) -> Result<(), KernelError> {
        if families.is_empty() {
            return self.writer.remove();
        }
        let links = Links::open(&self.netns)?.list().await?;
        let defaults =
            HostNetwork::list(&self.netns).await?.into_iter().filter(|to| to.network.prefix_len() == 0);
        let uplinks = defaults.filter_map(|route| route.interface).collect();
        let (from, to) = closed_links(&links, &uplinks);
        self.writer.sync(&table(families, &from, &to, self.in_mesh)).map(drop)
    }
}

/// The links on which neighbours are, and those of the machine that they must not be routed to. The bridges and tunnels
/// of other programs are left to those programs' rules.
fn closed_links<'a>(links: &'a [Link], uplinks: &BTreeSet<String>) -> (Vec<&'a str>, Vec<&'a str>) {
    let has_cable = |bridge: &Link| {
        links.iter().any(|port| port.master == Some(bridge.index) && port.kind == LinkKind::Cable)
    };
    let has_neighbours = |link: &&Link| {
        uplinks.contains(&link.name)
            || match link.kind {
                // A node that is a container has veths for cables.
                LinkKind::Cable | LinkKind::Veth => link.master.is_none(),
                LinkKind::Bridge => has_cable(link),
                LinkKind::Other => false,
            }
    };
    let foreign = links.iter().filter(|link| !link.name.starts_with(LINK_PREFIX));
    let from: Vec<&str> = foreign.filter(has_neighbours).map(|link| link.name.as_str()).collect();
    // Docker before version 28 protects its containers only if it has turned forwarding on itself.
    let is_dockers = |name: &&str| {
        let id = name.strip_prefix("br-").filter(|id| id.len() == 12);
        *name == "docker0" || id.is_some_and(|id| id.bytes().all(|digit| digit.is_ascii_hexdigit()))
    };
    let of_docker = links.iter().map(|link| link.name.as_str()).filter(is_dockers);
    let to = from.iter().copied().chain(of_docker).collect();
    (from, to)
}

fn table(families: &[Family], from: &[&str], to: &[&str], in_mesh: bool) -> Table {
    let mut table = Table::new(TABLE);
    for (name, links) in [("neighbours", from), ("closed", to)] {
        let mut set = Set::new([Field::Interface]);
        links.iter().for_each(|link| set.insert([Datum::interface(link)]));
        table.sets.insert(name.to_owned(), set);
    }
    let known = Test::CtState(CtState::ESTABLISHED | CtState::RELATED | CtState::UNTRACKED);
    let mut base = vec![Rule::new([known.into()], [Verdict::Accept.into()])];
    // Without the mesh, other nodes route to the pods' addresses.
    let of_cluster = in_mesh.then(|| Match::output_prefix(LINK_PREFIX));
    for closed in [Match::member([Selector::OutputInterface], "closed")].into_iter().chain(of_cluster) {
        base.extend(families.iter().map(|family| {
            let from = Match::member([Selector::InputInterface], "neighbours");
            let goto = Verdict::Goto(FROM_NEIGHBOUR.to_owned());
            Rule::new([from, closed.clone(), Test::Family(*family).into()], [goto.into()])
        }));
    }
    let allowed = [
        Test::CtStatus(CtStatus::SNAT | CtStatus::DNAT).into(),
        Match::is(Selector::CtMark(ROUTED_MARK), Datum::Mark(ROUTED_MARK)),
        // The kernel's own neighbour discovery, IGMP and MLD have an input interface here.
        Test::LocalSource.into(),
    ];
    let allowed = allowed.into_iter().chain(MULTICAST.map(Match::destination));
    let rules = allowed.map(|condition| Rule::new([condition], [Verdict::Accept.into()]));
    let rules = rules.chain([Rule::new([], [Statement::Counter, Verdict::Drop.into()])]);
    let base = Chain::filter(Hook::Postrouting, PRIORITY, base);
    table
        .chains
        .extend([("postrouting".to_owned(), base), (FROM_NEIGHBOUR.to_owned(), Chain::regular(rules))]);
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_are_on_cables_and_uplinks_and_not_on_the_links_of_other_programs() {
        let links = [
            ("eth0", LinkKind::Cable, None),
            ("br0", LinkKind::Bridge, None),
            ("eth1", LinkKind::Cable, Some(1)),
            ("docker0", LinkKind::Bridge, None),
            ("veth1", LinkKind::Veth, Some(3)),
            ("virbr0", LinkKind::Bridge, None),
            ("tailscale0", LinkKind::Other, None),
            ("ppp0", LinkKind::Other, None),
            ("litek8s-dns", LinkKind::Veth, None),
        ];
        let links = Vec::from_iter((0..).zip(links).map(|(index, (name, kind, master))| Link {
            index,
            name: name.to_owned(),
            up: true,
            carrier: true,
            carrier_ups: 1,
            wireguard: false,
            mac: None,
            mtu: 1500,
            kind,
            master,
        }));
        let uplinks = ["ppp0".to_owned()].into();
        let (from, to) = closed_links(&links, &uplinks);
        assert_eq!(from, ["eth0", "br0", "ppp0"]);
        assert_eq!(to[3..], ["docker0"]);
    }

    #[tokio::test]
    async fn a_table_that_is_in_force_is_not_written_again() {
        let mut writer = TableWriter::open(&Netns::unnamed().unwrap(), TABLE).unwrap();
        let table = table(&Family::ALL, &["eth0"], &["eth0"], true);
        assert!(!writer.sync(&table).unwrap().is_empty());
        assert_eq!(writer.sync(&table).unwrap(), []);
    }
}
