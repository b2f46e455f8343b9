//! The navigator's part in hole punching: it gives each pair's attempt its facts, and turns the effects into tasks.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use litek8s_crds::{NatClass, PathState, Punch, Punches};

use super::{MeshTask, Navigator, Pair, Rewritten};
use crate::mesh::path::PathEvent;
use crate::mesh::punch::{PunchEffect, PunchFacts};

impl Navigator {
    /// Records from which address and port others see packets of a local port.
    pub fn mapped(&mut self, peer: &str, port: u16, at: SocketAddr) {
        if let Some(pair) = self.pairs.get_mut(peer) {
            pair.puncher.mapped(port, at);
        }
    }

    /// Records that one of the packets which a peer sent to many ports has arrived at `port`.
    pub fn hit(&mut self, now: u64, peer: &str, port: u16) -> Vec<MeshTask> {
        let mut tasks = Vec::new();
        if let Some(facts) = self.punch_facts(peer)
            && let Some(pair) = self.pairs.get_mut(peer)
        {
            let effects = pair.puncher.hit(port, &facts);
            self.punch(now, peer, effects, &mut tasks);
        }
        tasks
    }

    /// The facts for an attempt. Another node's report is checked for plausibility, so that it cannot make this node
    /// send packets to arbitrary addresses.
    pub(super) fn punch_facts(&self, peer: &str) -> Option<PunchFacts> {
        let (pair, member) = (self.pairs.get(peer)?, self.members.get(peer)?);
        // Port 0 means that the port is unknown.
        let usable = |at: &SocketAddr| self.around.usable(SocketAddr::new(at.ip(), at.port().max(1)));
        let is_free = |at: &SocketAddr| !self.is_endpoint_of_other(peer, member.nat, *at);
        let theirs = member.punches.of(&self.own.name);
        let theirs =
            theirs.map(|theirs| Punch { at: theirs.at.filter(usable).filter(is_free), ..theirs.clone() });
        // On a common LAN no attempt is needed. It would replace the endpoint that works as soon as the LAN does.
        let beside = self.around.beside(&member.node.candidates);
        Some(PunchFacts {
            leads: self.own.name.as_str() < peer,
            own: self.nat,
            other: if beside { NatClass::Open } else { member.nat },
            direct: pair.path.state() == PathState::Direct,
            theirs,
        })
    }

    /// Whether punching towards `at` would rewrite the port of a working path to another node than `peer`. For a hard NAT
    /// all ports of the address are rewritten, which a node behind another kind of NAT or a firewall would not follow.
    fn is_endpoint_of_other(&self, peer: &str, nat: NatClass, at: SocketAddr) -> bool {
        let is_any_port = nat == NatClass::Hard || at.port() == 0;
        self.pairs.iter().filter(|(name, pair)| *name != peer && pair.path.state() == PathState::Direct).any(
            |(name, pair)| {
                let needs_port = || {
                    self.members
                        .get(name)
                        .is_some_and(|other| matches!(other.nat, NatClass::Easy | NatClass::Firewalled))
                };
                pair.path.endpoint().is_some_and(|used| {
                    if is_any_port { used.ip() == at.ip() && needs_port() } else { used == at }
                })
            },
        )
    }

    /// The ports for the filter that rewrites them. If several peers share an address and their ports are unknown, each
    /// is matched by the port at which it was found.
    pub(super) fn rewritten(&self) -> BTreeMap<SocketAddr, u16> {
        let all = || self.pairs.values().filter_map(|pair| Some((pair, pair.rewritten?)));
        let exact = |(pair, (at, port)): (&Pair, (SocketAddr, u16))| {
            let shared = all().filter(|(_, (other, _))| *other == at).count() > 1;
            let found =
                pair.path.endpoint().filter(|found| found.ip() == at.ip() && at.port() == 0 && shared);
            (found.unwrap_or(at), port)
        };
        all().map(exact).collect()
    }

    pub(super) fn punch(
        &mut self,
        now: u64,
        peer: &str,
        effects: Vec<PunchEffect>,
        tasks: &mut Vec<MeshTask>,
    ) {
        let at = self.punch_facts(peer).and_then(|facts| facts.theirs?.at);
        let (Some(pair), Some(member)) = (self.pairs.get_mut(peer), self.members.get(peer)) else { return };
        let other = member.nat;
        for effect in effects {
            match effect {
                PunchEffect::Hush(on) => {
                    pair.path.on(now, PathEvent::Hush(on));
                    self.changed |= pair.hushed != on;
                    pair.hushed = on;
                }
                PunchEffect::Aim(at) => {
                    self.changed = true;
                    self.aims.insert(peer.to_owned(), at);
                }
                PunchEffect::Discover { port } => {
                    tasks.push(MeshTask::Discover { peer: peer.to_owned(), port });
                }
                PunchEffect::Open { ports, to } => {
                    tasks.push(MeshTask::Open { peer: peer.to_owned(), ports, to });
                }
                PunchEffect::Spray { from, to, count } => {
                    tasks.push(MeshTask::Spray { peer: peer.to_owned(), from, to, count });
                }
                PunchEffect::Rewrite(port) => {
                    self.changed = true;
                    // Packets from behind a hard NAT come from a port that is unknown in advance.
                    let with =
                        at.map(|at| if other == NatClass::Hard { SocketAddr::new(at.ip(), 0) } else { at });
                    pair.rewritten = with.zip(port);
                }
            }
        }
    }

    /// The ports that replace WireGuard's for some peers. They have to be saved: if the next agent does not know them,
    /// the sessions with these peers end.
    pub fn punched(&self) -> Rewritten {
        // Until all peers are known, also keep the saved ports of peers that are not listed yet.
        let unknown = self.punched.clone().into_iter().filter(|_| !self.listed);
        let known = self.pairs.iter().filter_map(|(name, pair)| Some((name.clone(), pair.rewritten?)));
        unknown.chain(known).collect()
    }

    /// The state of this node's attempts at hole punching, for the annotation of the own Node.
    pub fn punches(&self) -> Punches {
        let said = |(name, pair): (&String, &Pair)| Some((name.clone(), pair.puncher.said()?));
        Punches::new(self.pairs.iter().filter_map(said).collect())
    }
}

#[cfg(test)]
mod tests {
    use litek8s_crds::{PunchStep, Routes};

    use super::*;
    use crate::mesh::Member;
    use crate::mesh::compile::tests::{facts, node};

    #[test]
    fn no_hole_is_punched_towards_the_endpoint_of_another_peer() {
        for (at, nat, others_nat, is_used) in [
            ("203.0.113.7:4000", NatClass::Easy, NatClass::Easy, false),
            ("203.0.113.7:0", NatClass::Hard, NatClass::Easy, false),
            // Two nodes in one home.
            ("203.0.113.7:4001", NatClass::Easy, NatClass::Easy, true),
            ("203.0.113.7:0", NatClass::Hard, NatClass::Hard, true),
        ] {
            let punch = Punch { epoch: 1, step: PunchStep::Opened, at: at.parse().ok() };
            let punches = Punches::new([("node-1".to_owned(), punch)].into());
            let members =
                [(2, nat, punches), (3, others_nat, Punches::default())].map(|(number, nat, punches)| {
                    (
                        node(number).name,
                        Member { node: node(number), reports: Default::default(), punches, nat },
                    )
                });
            let known = r#"{"node-3": {"state": "direct"}}"#.parse().unwrap();
            let mut navigator = Navigator::new(facts().own, known, Rewritten::new(), 0);
            navigator.set_members(0, members.into(), Routes::default(), &Routes::default());
            let counters =
                PathEvent::Counters { endpoint: "203.0.113.7:4000".parse().ok(), received: 1, sent: 1 };
            navigator.pairs.get_mut("node-3").unwrap().path.on(0, counters);
            assert_eq!(
                navigator.punch_facts("node-2").unwrap().theirs.unwrap().at.is_some(),
                is_used,
                "{at} {others_nat:?}"
            );
        }
    }
}
