//! The paths of the simulated world that are not WireGuard over UDP: TLS connections to servers, and plain routing.

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use super::{Event, Fault, World};
use crate::agent::cidr;
use crate::wireguard::Message;

/// The loopback ports of an agent's ends of its connections, and of a server's. The number of the other node is added.
const AGENT_END: u16 = 40_000;
const SERVER_END: u16 = 41_000;

fn loopback(end: u16, other: usize) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::LOCALHOST, end + u16::try_from(other).unwrap())
}

impl World {
    /// Gives a Node the label `server` or `trusted`, or takes it away.
    pub(crate) fn label(&mut self, id: usize, label: &'static str, is_set: bool) {
        self.at(0, Event::Written(id, label, is_set.to_string()));
    }

    pub(crate) fn is_server(&self, id: usize) -> bool {
        self.nodes[id].get("server") == "true"
    }

    pub(crate) fn is_trusted(&self, id: usize) -> bool {
        self.nodes[id].get("trusted") == "true"
    }

    pub(crate) fn has_tls_link(&self, id: usize) -> bool {
        !self.lines[id].tls.is_empty()
    }

    /// Whether TCP gets from a node to a server.
    fn passes_tcp(&self, node: usize, server: usize) -> bool {
        [node, server].iter().all(|end| self.outage(*end).is_none() && self.now >= self.starts[*end])
    }

    /// Opens or closes a node's TLS connections, as its agent wants. One to a silent server stays open, and carries nothing.
    pub(super) fn follow_tls(&mut self, id: usize) {
        let (wanted, mut links) = (self.agents[id].tls_servers(), self.lines[id].tls.clone());
        links.retain(|server| wanted.contains(server));
        let added = wanted.into_iter().find(|server| !links.contains(server) && self.passes_tcp(id, *server));
        links.extend(added);
        if links != self.lines[id].tls {
            let endpoints = links.iter().map(|server| (*server, loopback(AGENT_END, *server)));
            self.agents[id].set_tls_links(self.now, endpoints);
            self.lines[id].tls = links;
        }
    }

    /// Sends a message to a loopback endpoint. TCP keeps the order.
    pub(super) fn tunnel(&mut self, from: usize, endpoint: SocketAddrV4, message: Message) {
        let is_from_server = endpoint.port() >= SERVER_END;
        let to = usize::from(endpoint.port() - if is_from_server { SERVER_END } else { AGENT_END });
        let (node, server, end) = if is_from_server { (to, from, AGENT_END) } else { (from, to, SERVER_END) };
        if !self.lines[node].tls.contains(&server) || !self.passes_tcp(node, server) {
            return;
        }
        let line = &mut self.lines[node];
        line.tunnelled = line.tunnelled.max(self.now + 20 + line.delay / 2);
        self.at(
            self.lines[node].tunnelled - self.now,
            Event::Tunnelled { from, to, seen: loopback(end, from), message },
        );
    }

    /// Whether an unencrypted packet with a pod's address gets from one node to the other, and is admitted there.
    fn passes_plainly(&self, from: usize, to: usize) -> bool {
        let is_cut = matches!(self.faults.get(&(from, to)), Some(Fault::Cut | Fault::Lan | Fault::Plain));
        self.site[from] == self.site[to] && !is_cut && self.agents[to].lane(from).is_some()
    }

    pub(super) fn probe_lan(&mut self, from: usize, to: IpAddr, number: u64) {
        let peer = (0..self.agents.len()).find(|peer| cidr(*peer).contains(&to)).unwrap();
        if self.passes_plainly(from, peer) && self.passes_plainly(peer, from) {
            self.agents[from].answered(self.now, to, number);
        }
    }

    /// Sends a packet between the pods of two nodes if the sender routes it plainly, and returns whether it does.
    pub(super) fn route_plainly(&mut self, from: usize, to: usize) -> bool {
        let is_routed = self.agents[from].lane(to).is_some_and(|lane| lane.is_routed);
        if is_routed && self.passes_plainly(from, to) {
            self.arrived.insert((from, to), self.now);
        }
        is_routed
    }
}
