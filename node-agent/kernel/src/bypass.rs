//! Finds out with a packet whether what a pod sends to the outside passes netfilter. An eBPF program on the pod's link
//! runs earlier, and can hand it straight to another interface.
//!
//! ```text
//! echo request "from outside" ─► pod ─► reply ─► packet socket ─► tc, eBPF ─┬─► our table counts and drops it
//!                                                                           └─► packet socket, on its way out
//! ```
//!
//! The pod's kernel sends the reply, so the probe needs neither the pod's namespace nor `CAP_BPF`. It changes no link.

#![allow(clippy::wildcard_enum_match_arm, reason = "the kernel's attributes are an open set")]

mod frames;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use litek8s_nft::{Chain, Family, Hook, Match, Rule, Statement, Table, Verdict};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::link::{InfoKind, LinkAttribute, LinkInfo, LinkMessage};

use crate::links::link_of;
use crate::rtnl::Rtnl;
use crate::{KernelError, Link, Netns, TableWriter, host_addresses};
use frames::{Tap, outside};

const TABLE: &str = "litek8s-probe";
const CHAIN: &str = "replies";
/// Before defragmentation, `raw` and conntrack, so that no firewall drops a reply first.
const PRIORITY: i32 = -500;
/// A reply usually arrives before the request's `sendto` returns.
const REPLY_TIMEOUT: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What became of a pod's packet to the outside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodPath {
    /// It reached netfilter.
    Netfilter,
    /// It left by this interface instead.
    Bypassed(String),
    /// It was dropped before netfilter, as a network policy in eBPF does.
    Dropped,
    /// None was seen, or the probe was disturbed.
    Unknown,
}

/// A probe for the links that a namespace had when it was opened.
#[derive(Debug)]
pub struct BypassProbe {
    namespace: Netns,
    /// Those that may lead to a pod. Cilium has no route that would tell which leads to which.
    pod_links: Vec<Link>,
    /// The names of those that may lead out of the node, by index.
    exits: BTreeMap<u32, String>,
    /// Those that delay a packet and then give it back, as for the CNI plugin `bandwidth`.
    queues: BTreeSet<u32>,
}

impl BypassProbe {
    /// Lists the links. Needs a tokio runtime.
    ///
    /// # Errors
    /// When the kernel cannot be read.
    pub async fn open(namespace: Netns) -> Result<Self, KernelError> {
        let rtnl = Rtnl::open(&namespace)?;
        // The uplink of a node in a container is a veth too, but has a subnet.
        let mut subnets = host_addresses::list(&rtnl).await?;
        subnets.retain(|one| one.address.prefix_len() < one.address.max_prefix_len());
        let (mut pod_links, mut exits, mut queues) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
        for message in rtnl.dump(RouteNetlinkMessage::GetLink(LinkMessage::default()), "links").await? {
            let RouteNetlinkMessage::NewLink(message) = message else { continue };
            let Some(link) = link_of(&message) else { continue };
            let may_lead_to_pod = subnets.iter().all(|one| one.interface != link.name)
                && message.attributes.iter().any(|one| matches!(one, LinkAttribute::LinkNetNsId(_)));
            match kind(&message) {
                Some(InfoKind::Veth | InfoKind::Netkit) if may_lead_to_pod => pod_links.push(link),
                Some(InfoKind::Ifb) => queues.extend([link.index]),
                _ => exits.extend([(link.index, link.name)]),
            }
        }
        Ok(Self { namespace, pod_links, exits, queues })
    }

    /// Whether there is a link of this name, other than a pod's.
    pub fn has_link(&self, name: &str) -> bool {
        self.exits.values().any(|exit| exit == name)
    }

    /// Probes the pods with these addresses, and blocks for up to 100 ms for each. The table stays for late replies,
    /// until [`remove`](Self::remove).
    ///
    /// # Errors
    /// When packet sockets or nftables are not allowed.
    pub fn run(&self, pods: &[IpAddr]) -> Result<Vec<PodPath>, KernelError> {
        let mut writer = TableWriter::open(&self.namespace, TABLE)?;
        writer.sync(&table())?;
        let tap = Tap::open(&self.namespace)?;
        let paths = pods.iter().map(|pod| self.follow(*pod, &tap, &mut writer)).collect();
        // After `nft flush ruleset`, a reply passes netfilter and leaves all the same.
        if writer.sync(&table())?.is_empty() { paths } else { Ok(vec![PodPath::Unknown; pods.len()]) }
    }

    /// Removes the table, if there is one.
    ///
    /// # Errors
    /// When nftables is not allowed.
    pub fn remove(namespace: &Netns) -> Result<(), KernelError> {
        TableWriter::open(namespace, TABLE)?.remove()
    }

    fn follow(&self, pod: IpAddr, tap: &Tap, writer: &mut TableWriter) -> Result<PodPath, KernelError> {
        let mut count = || writer.counters().map(|all| all.get(CHAIN).map_or(0, |chain| chain.packets));
        let before = count()?;
        self.pod_links.iter().for_each(|link| tap.request(link, pod));
        let (deadline, mut links) = (Instant::now() + REPLY_TIMEOUT, Vec::new());
        loop {
            let is_last = Instant::now() >= deadline;
            links.extend(tap.replies(pod));
            // This outranks a copy that was mirrored to another interface.
            if count()? > before {
                return Ok(PodPath::Netfilter);
            }
            if is_last {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let exit = links.iter().filter(|seen| seen.is_outgoing).find_map(|seen| self.exits.get(&seen.link));
        Ok(match exit {
            _ if links.is_empty() => PodPath::Unknown,
            Some(exit) => PodPath::Bypassed(exit.clone()),
            None if links.iter().any(|seen| self.queues.contains(&seen.link)) => PodPath::Unknown,
            None => PodPath::Dropped,
        })
    }
}

fn table() -> Table {
    let rules = Family::ALL.map(|family| {
        Rule::new([Match::destination(outside(family))], [Statement::Counter, Verdict::Drop.into()])
    });
    let mut table = Table::new(TABLE);
    table.chains.insert(CHAIN.to_owned(), Chain::filter(Hook::Prerouting, PRIORITY, rules));
    table
}

fn kind(message: &LinkMessage) -> Option<&InfoKind> {
    message.attributes.iter().find_map(|attribute| match attribute {
        LinkAttribute::LinkInfo(infos) => infos.iter().find_map(|info| match info {
            LinkInfo::Kind(kind) => Some(kind),
            _ => None,
        }),
        _ => None,
    })
}
