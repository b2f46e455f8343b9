//! The paths of the simulated world that are not WireGuard over UDP: TLS connections to servers, and plain routing.

use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use super::{Event, Fault, World};
use crate::agent::cidr;
use crate::wireguard::Message;

/// The loopback port of an agent's end of its connection. That of a server's end is this plus one plus the node's number.
const AGENT_END: u16 = 40_000;

fn loopback(port: u16) -> SocketAddrV4 {
    SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)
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
        self.lines[id].tls.is_some()
    }

    /// Opens or closes a node's TLS connection, as its agent wants.
    pub(super) fn follow_tls(&mut self, id: usize) {
        let mut wanted = self.agents[id].tls_servers();
        wanted.retain(|server| {
            [id, *server].iter().all(|end| self.outage(*end).is_none() && self.now >= self.starts[*end])
        });
        let link = self.lines[id].tls.filter(|server| wanted.contains(server)).or(wanted.first().copied());
        if std::mem::replace(&mut self.lines[id].tls, link) != link {
            self.agents[id].set_tls_link(self.now, link.map(|server| (server, loopback(AGENT_END))));
        }
    }

    /// Sends a message to a loopback endpoint. TCP keeps the order.
    pub(super) fn tunnel(&mut self, from: usize, endpoint: SocketAddrV4, message: Message) {
        let (node, to, seen) = match endpoint.port().checked_sub(AGENT_END + 1).map(usize::from) {
            Some(node) => (node, (self.lines[node].tls == Some(from)).then_some(node), AGENT_END),
            None => (from, self.lines[from].tls, AGENT_END + 1 + u16::try_from(from).unwrap()),
        };
        let Some(to) = to else { return };
        let line = &mut self.lines[node];
        line.tunnelled = line.tunnelled.max(self.now + 20 + line.delay / 2);
        self.at(
            self.lines[node].tunnelled - self.now,
            Event::Tunnelled { from, to, seen: loopback(seen), message },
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
