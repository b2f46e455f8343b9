//! The rules and route tables of one routing protocol number, and a VXLAN link that its routes may lead into.
//!
//! WireGuard chooses a peer by a packet's addresses, and so do the routers of most pod networks. Inside VXLAN (RFC 7348)
//! a packet with any addresses reaches the node that its route names. The link has no remote and no neighbours of its
//! own (`external`). Entries of other protocol numbers are never changed.

mod dummy;
mod messages;
mod model;
mod pending;
pub(crate) mod src_valid_mark;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use litek8s_plan::mesh::PRECEDENCE_PROTOCOL;
use litek8s_plan::{Mac, NextHop, NoNextHop, RouteKey};
use rtnetlink::LinkUnspec;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE};
use rtnetlink::packet_route::address::AddressMessage;
use rtnetlink::packet_route::link::InetDevConfRequest;
use rtnetlink::packet_route::route::{RouteMessage, RouteProtocol};
use rtnetlink::packet_route::rule::RuleMessage;
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage as Message};

use crate::links::{delete_link, link_named, list_links, switch_on};
use crate::routing::{FoundAddress, Names, read_address};
use crate::rtnl::Rtnl;
use crate::{KernelError, Netns};
pub use model::{HostRule, PolicyAction, PolicyRoute, PolicyRule, Routing, UdpPorts, Vxlan};

const CREATE: u16 = NLM_F_CREATE | NLM_F_EXCL;

/// The rules and routes that the kernel has of one protocol, and the names of its links.
struct Found {
    names: Names,
    /// `None` for a route that no [`PolicyRoute`] describes.
    routes: BTreeMap<RouteKey, Option<PolicyRoute>>,
    rules: BTreeSet<PolicyRule>,
}

/// Keeps the kernel equal to a [`Routing`].
#[derive(Debug)]
pub struct PolicyRouting {
    rtnl: Rtnl,
    protocol: RouteProtocol,
    link: &'static str,
}

impl PolicyRouting {
    /// For the rules and routes of `protocol`, and the VXLAN link called `link`. Changes nothing. Needs a tokio runtime.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open(namespace: &Netns, protocol: u8, link: &'static str) -> Result<Self, KernelError> {
        Ok(Self { rtnl: Rtnl::open(namespace)?, protocol: protocol.into(), link })
    }

    /// Adds the link, routes, rules and addresses in this order, and then removes what is left over in the opposite
    /// one. An empty [`Routing`] removes everything.
    ///
    /// # Errors
    /// The first change that the kernel refuses. The others are made all the same, so that a route that forbids does
    /// not depend on one that allows.
    pub async fn sync(&self, desired: &Routing) -> Result<(), KernelError> {
        let mut result = match &desired.vxlan {
            Some(vxlan) => self.add_link(vxlan).await,
            None => Ok(()),
        };
        let Found { names, mut routes, rules } = self.read().await?;
        // Narrow routes come first, because they are the exceptions to wide ones. A router needs the route to its link.
        let mut wanted: Vec<_> = desired.routes.iter().collect();
        wanted.sort_by_key(|(key, route)| {
            (!matches!(route, PolicyRoute::Link(_)), std::cmp::Reverse(key.destination.prefix_len()))
        });
        for (key, route) in wanted {
            let flags = match routes.remove(key) {
                Some(Some(found)) if found == *route => continue,
                Some(_) => NLM_F_CREATE | NLM_F_REPLACE,
                None => CREATE,
            };
            let what = || format!("route add {} table {}", key.destination, key.table);
            result = result.and(match messages::route(key, route, self.protocol, self.link, &names) {
                Ok(message) => self.rtnl.change(Message::NewRoute(message), flags, what).await,
                Err(error) => Err(error),
            });
        }
        for rule in desired.rules.difference(&rules) {
            let message = Message::NewRule(messages::rule(rule, self.protocol));
            let what = || format!("rule add priority {}", rule.priority);
            result = result.and(self.rtnl.change(message, CREATE, what).await);
        }
        result = result.and(self.sync_addresses(desired.vxlan.as_ref(), &names).await);
        for rule in rules.difference(&desired.rules) {
            let message = Message::DelRule(messages::rule(rule, self.protocol));
            let what = || format!("rule del priority {}", rule.priority);
            result = result.and(self.rtnl.change(message, 0, what).await);
        }
        for key in routes.keys() {
            let message = Message::DelRoute(messages::any_route(key, self.protocol));
            let what = || format!("route del {} table {}", key.destination, key.table);
            result = result.and(self.rtnl.change(message, 0, what).await);
        }
        if desired.vxlan.is_none() && messages::index(self.link, &names).is_ok() {
            result = result.and(delete_link(&self.rtnl, self.link).await);
        }
        result
    }

    /// As [`sync`](Self::sync) if the kernel has `before`, but without reading it. Returns whether that has succeeded: it
    /// can only add routes that throw.
    pub async fn extend(&self, before: &Routing, desired: &Routing) -> bool {
        let (kept, new): (Vec<_>, Vec<_>) =
            desired.routes.iter().partition(|(key, _)| before.routes.contains_key(key));
        let is_extension = (&before.vxlan, &before.rules) == (&desired.vxlan, &desired.rules)
            && kept.into_iter().eq(&before.routes)
            && new.iter().all(|(_, route)| **route == PolicyRoute::Throw);
        if !is_extension {
            return false;
        }
        for (key, route) in new {
            let Ok(message) = messages::route(key, route, self.protocol, self.link, &Names::new()) else {
                return false;
            };
            if self.rtnl.change(Message::NewRoute(message), CREATE, String::new).await.is_err() {
                return false;
            }
        }
        true
    }

    /// The netlink address from which the changes come.
    pub(crate) fn port(&self) -> u32 {
        self.rtnl.port
    }

    /// The node's next hop to each address, or why there is none. A default route does not count.
    ///
    /// # Errors
    /// When the kernel cannot be asked.
    pub async fn next_hops(
        &self,
        addresses: &BTreeSet<IpAddr>,
    ) -> Result<BTreeMap<IpAddr, Result<NextHop, NoNextHop>>, KernelError> {
        crate::resolve::resolve(&self.rtnl, addresses, 0, &BTreeSet::new()).await
    }

    /// As [`Kernel::hardware_addresses`](crate::Kernel::hardware_addresses).
    ///
    /// # Errors
    /// When the kernel cannot be asked.
    pub async fn hardware_addresses(
        &self,
        neighbours: &BTreeMap<IpAddr, String>,
    ) -> Result<BTreeMap<IpAddr, Mac>, KernelError> {
        crate::neighbour::hardware_addresses(&self.rtnl, neighbours).await
    }

    /// The rules of all programs.
    ///
    /// # Errors
    /// When the rules cannot be read.
    pub async fn host_rules(&self) -> Result<Vec<HostRule>, KernelError> {
        let all = self.rtnl.dump(Message::GetRule(RuleMessage::default()), "rules").await?;
        let read =
            |one| if let Message::NewRule(rule) = one { messages::read_host_rule(&rule) } else { None };
        Ok(all.into_iter().filter_map(read).collect())
    }

    /// The bits that are set in any mark that a rule of another protocol matches. The mesh's copies of rules do not count.
    ///
    /// # Errors
    /// When the rules cannot be read.
    pub async fn foreign_marks(&self) -> Result<u32, KernelError> {
        let ours = [self.protocol.into(), PRECEDENCE_PROTOCOL];
        let foreign = self.host_rules().await?.into_iter().filter(|found| !ours.contains(&found.protocol));
        Ok(foreign.fold(0, |bits, found| bits | found.rule.mark))
    }

    async fn read(&self) -> Result<Found, KernelError> {
        let names: Names =
            list_links(&self.rtnl).await?.into_iter().map(|link| (link.index, link.name)).collect();
        let (mut routes, mut rules) = (BTreeMap::new(), BTreeSet::new());
        for message in self.list().await? {
            if let Message::NewRoute(route) = &message {
                routes.extend(messages::read_route(route, self.protocol, self.link, &names));
            } else if let Message::NewRule(rule) = &message {
                rules.extend(messages::read_rule(rule, self.protocol));
            }
        }
        Ok(Found { names, routes, rules })
    }

    /// All rules, and the routes of our protocol.
    async fn list(&self) -> Result<Vec<Message>, KernelError> {
        let mut all = self.rtnl.dump(Message::GetRule(RuleMessage::default()), "rules").await?;
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut request = RouteMessage::default();
            (request.header.address_family, request.header.protocol) = (family, self.protocol);
            all.extend(self.rtnl.dump(Message::GetRoute(request), "routes").await?);
        }
        Ok(all)
    }

    async fn add_link(&self, vxlan: &Vxlan) -> Result<(), KernelError> {
        let name = self.link;
        if let Err(KernelError::NoLink(_)) = link_named(&self.rtnl, name).await {
            let what = || format!("link add {name} type vxlan external dstport {}", vxlan.port);
            self.rtnl.change(Message::NewLink(messages::link(name, vxlan)), CREATE, what).await?;
        }
        let link = link_named(&self.rtnl, name).await?;
        if link.up && link.mtu == vxlan.mtu && !self.is_filter_strict(link.index).await? {
            return Ok(());
        }
        let mut settings = vec![InetDevConfRequest::Forwarding(1), InetDevConfRequest::RpFilter(2)];
        settings.extend(vxlan.src_valid_mark.then_some(InetDevConfRequest::SrcVmark(1)));
        switch_on(&self.rtnl, name, "forwarding", settings).await?;
        let up = LinkUnspec::new_with_ifindex(link.index).mtu(vxlan.mtu).up().build();
        let what = || format!("link set {name} up, with UDP port {}", vxlan.port);
        self.rtnl.change(Message::SetLink(up), 0, what).await
    }

    /// udev applies `net.ipv4.conf.*.rp_filter` of `sysctl.d` to every new link, ours too.
    async fn is_filter_strict(&self, index: u32) -> Result<bool, KernelError> {
        let request = Message::GetLink(LinkUnspec::new_with_ifindex(index).build());
        let answer = self.rtnl.ask(request, || format!("link show {}", self.link)).await?;
        Ok(matches!(answer, Message::NewLink(link) if messages::rp_filter(&link) == Some(1)))
    }

    async fn sync_addresses(&self, vxlan: Option<&Vxlan>, names: &Names) -> Result<(), KernelError> {
        // The routes of a link go with its last address, so one that is about to be deleted keeps them.
        let (Some(vxlan), Ok(index)) = (vxlan, messages::index(self.link, names)) else { return Ok(()) };
        let mut request = AddressMessage::default();
        request.header.index = index;
        let mut missing = vxlan.addresses.clone();
        for message in self.rtnl.dump(Message::GetAddress(request), "addresses").await? {
            if let Message::NewAddress(message) = message
                && let Some(FoundAddress::Foreign(link, found)) = read_address(&message, names)
                && link == self.link
                && found.prefix_len() == found.max_prefix_len()
                && !missing.remove(&found.addr())
            {
                let message = Message::DelAddress(messages::address(index, found.addr()));
                self.rtnl.change(message, 0, || format!("addr del {found} dev {link}")).await?;
            }
        }
        for address in missing {
            let message = Message::NewAddress(messages::address(index, address));
            self.rtnl.change(message, CREATE, || format!("addr add {address} dev {}", self.link)).await?;
        }
        Ok(())
    }
}
