//! Leads a client's queries to the agent. Any other DNS server in the cluster, or on a node, would forward them past the
//! gateway.

use litek8s_kernel::DNS_DEVICE;
use litek8s_nft::protocol::{TCP, UDP};
use litek8s_nft::{Datum, Family, Match, Nat, Selector, Statement, Test};

use super::part::Part;
use super::{DROP, is_translated};
use crate::gateway_clients::plan::{DNS_PORT, relay_address};
use crate::pod_attribution::held;

impl Part<'_> {
    pub(super) fn dns(&mut self) {
        let (family, relay) = (self.family, relay_address(self.family));
        self.add("relay", self.is_unidentified(), [held::record_source(self.family)]);
        for protocol in [UDP, TCP] {
            let query = |more: &[Match]| {
                [&[Match::protocol(protocol), Match::destination_port(DNS_PORT)], more].concat()
            };
            for service in self.plan.relayed().into_iter().filter(|service| Family::of(*service) == family) {
                self.add("dnat", query(&[Match::destination(service)]), [self.goto("relay")]);
            }
            self.add("input", query(&[self.source("confined")]), [self.goto("refuse")]);
            let inside = [self.source("confined"), self.destination("cluster"), !Match::output(DNS_DEVICE)];
            self.add("guard", query(&inside), [self.goto("refuse")]);
            // A Service may lead to another port.
            let translated = Match::is(Selector::OriginalDestinationPort, Datum::port(DNS_PORT));
            let opened = self.member(Selector::OriginalSource(family), "confined");
            self.add(
                "guard",
                [Match::protocol(protocol), translated, opened].into_iter().chain(inside),
                [self.goto("refuse")],
            );
            if self.plan.defaults().next().is_some() {
                let held = [query(&self.is_unidentified()), vec![!Match::from(Test::LocalSource)]].concat();
                // What shows that the sender is on this node, where its address does not.
                let is_local = |sign: Match| self.plan.has_own_pools.then_some(sign);
                let (to_node, to_pod) = (is_local(!self.destination("cluster")), is_local(is_translated()));
                self.add("input", held.iter().cloned().chain(to_node), [self.goto("withhold")]);
                self.add(
                    "guard",
                    held.into_iter().chain([self.destination("cluster")]).chain(to_pod),
                    [self.goto("withhold")],
                );
            }
            for senders in [vec![self.source("confined")], self.is_unidentified()] {
                self.add(
                    "relay",
                    [Match::protocol(protocol)].into_iter().chain(senders),
                    [Statement::Dnat(Nat::Socket(relay))],
                );
            }
        }
        self.add("input", [Match::destination(relay.ip()), !is_translated()], [DROP]);
    }
}
