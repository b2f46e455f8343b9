//! The rules that the model cannot express, as programs: those that log, clamp the segment size, and guard the pods'
//! bridge ports.

use litek8s_nft::{Family, Selector, Verdict, protocol};

use super::{
    Expression, ICMP_TYPE, LINK_HEADER, NETWORK_HEADER, Origin, PROTOCOL, Program, TRANSPORT_HEADER, origin,
};
use crate::nft::ports::{chain, set};

/// `meta protocol`, and its values.
const ETHER_TYPE: Origin = Origin::Meta(1);
const IPV4: [u8; 2] = [0x08, 0x00];
const ARP: [u8; 2] = [0x08, 0x06];
const IPV6: [u8; 2] = [0x86, 0xdd];
/// `meta pkttype`, and `PACKET_OTHERHOST`: a unicast frame that is not addressed to the bridge.
const PACKET_TYPE: Origin = Origin::Meta(19);
const OTHER_HOST: [u8; 1] = [3];
const HARDWARE_DESTINATION: Origin = Origin::Payload(LINK_HEADER, 0, 6);
/// `ar$sha` and `ar$spa` (RFC 826).
const ARP_SENDER_HARDWARE: Origin = Origin::Payload(NETWORK_HEADER, 8, 6);
const ARP_SENDER: Origin = Origin::Payload(NETWORK_HEADER, 14, 4);
/// The target address of a neighbour advertisement (RFC 4861 §4.4).
const TARGET: Origin = Origin::Payload(TRANSPORT_HEADER, 8, 16);
/// ICMPv6 types.
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
/// Listener report and done (RFC 2710), router solicitation, and listener report of version 2 (RFC 3810).
const OTHER_LINK_TYPES: [u8; 4] = [131, 132, 133, 143];
/// `fe80::/10`
const LINK_LOCAL: ([u8; 16], [u8; 16]) =
    ((0xffc0_u128 << 112).to_be_bytes(), (0xfe80_u128 << 112).to_be_bytes());
/// `01:80:c2:00:00:00/40`. A bridge hands these frames to the node without its prerouting hook.
const BRIDGE_GROUP: ([u8; 6], [u8; 6]) = ([0xff, 0xff, 0xff, 0xff, 0xff, 0], [0x01, 0x80, 0xc2, 0, 0, 0]);
const MULTICAST: ([u8; 6], [u8; 6]) = ([1, 0, 0, 0, 0, 0], [1, 0, 0, 0, 0, 0]);
const TCP_FLAGS: Origin = Origin::Payload(TRANSPORT_HEADER, 13, 1);
const SYN: ([u8; 1], [u8; 1]) = ([0x02], [0x02]);

/// `tcp flags syn tcp option maxseg size set rt mtu`
pub(in crate::nft) fn clamp_mss() -> Program {
    let syn = rule().is(PROTOCOL, &[protocol::TCP]).masked(TCP_FLAGS, SYN);
    syn.then(Expression::RouteMss(0)).then(Expression::HostToNetwork(0)).then(Expression::StoreMss(0))
}

/// `limit rate 1/second burst 5 packets log prefix CHAIN group GROUP`
pub(in crate::nft) fn log(group: u16, chain: &str) -> Program {
    Program(vec![
        Expression::Limit { per_second: 1, burst: 5 },
        Expression::Log { group, prefix: chain.to_owned() },
    ])
}

/// The rules of a chain of the [`PortGuard`](crate::PortGuard).
pub(in crate::nft) fn port_rules(name: &str) -> Option<Vec<Program>> {
    let (source4, source6) = (origin(Selector::Source(Family::V4)), origin(Selector::Source(Family::V6)));
    let forged = || rule().goto(chain::FORGED);
    let icmp =
        |kind: u8| rule().is(ETHER_TYPE, &IPV6).is(PROTOCOL, &[protocol::ICMPV6]).is(ICMP_TYPE, &[kind]);
    let ipv6 = || rule().is(ETHER_TYPE, &IPV6);
    Some(match name {
        chain::PREROUTING => vec![
            rule()
                .port_in(set::PORTS)
                .port_has(origin(Selector::HardwareSource), set::HARDWARE)
                .goto(chain::FROM_POD),
            rule().port_in(set::PORTS).goto(chain::FORGED),
        ],
        chain::INPUT => vec![rule().port_in(set::PORTS).masked(HARDWARE_DESTINATION, BRIDGE_GROUP).drop()],
        // What still passes between ports is unicast that `br_netfilter` has translated to another pod.
        chain::FORWARD => vec![rule().port_in(set::PORTS).masked(HARDWARE_DESTINATION, MULTICAST).drop()],
        chain::FROM_POD => {
            let mut rules = vec![
                rule().is(PACKET_TYPE, &OTHER_HOST).goto(chain::FORGED),
                rule().is(ETHER_TYPE, &IPV4).port_has(source4, set::SOURCES_IPV4).accept(),
                icmp(ADVERTISEMENT).goto(chain::ADVERTISEMENT),
                ipv6().port_has(source6, set::SOURCES_IPV6).accept(),
                rule()
                    .is(ETHER_TYPE, &ARP)
                    .port_has(ARP_SENDER, set::SOURCES_IPV4)
                    .port_has(ARP_SENDER_HARDWARE, set::HARDWARE)
                    .accept(),
                icmp(SOLICITATION).goto(chain::LINK_LOCAL),
            ];
            rules.extend(OTHER_LINK_TYPES.map(|kind| icmp(kind).goto(chain::LINK_LOCAL)));
            // Linux asks for its next hop in the name of the packet that waits, which may be from any of its links.
            rules.extend(
                [IPV4, ARP, IPV6].map(|kind| rule().is(ETHER_TYPE, &kind).port_in(set::ROUTERS).accept()),
            );
            rules.push(forged());
            rules
        }
        chain::ADVERTISEMENT => vec![
            icmp(ADVERTISEMENT).port_has(TARGET, set::SOURCES_IPV6).accept(),
            icmp(ADVERTISEMENT).masked(TARGET, LINK_LOCAL).accept(),
            forged(),
        ],
        chain::LINK_LOCAL => {
            vec![ipv6().masked(source6, LINK_LOCAL).accept(), ipv6().is(source6, &[0; 16]).accept(), forged()]
        }
        chain::FORGED => vec![Program(vec![Expression::Counter]).drop()],
        _ => return None,
    })
}

fn rule() -> Program {
    Program(Vec::new())
}

impl Program {
    fn is(self, origin: Origin, value: &[u8]) -> Self {
        self.then(Expression::Load(0, origin)).equals(value)
    }

    fn masked<const N: usize>(self, origin: Origin, (mask, value): ([u8; N], [u8; N])) -> Self {
        let bitwise = Expression::Bitwise { register: 0, mask: mask.to_vec(), xor: vec![0; N] };
        self.then(Expression::Load(0, origin)).then(bitwise).equals(&value)
    }

    fn equals(self, value: &[u8]) -> Self {
        self.then(Expression::Compare {
            register: 0,
            first: value.to_vec(),
            last: value.to_vec(),
            negated: false,
        })
    }

    /// `iifname @set`
    fn port_in(self, set: &str) -> Self {
        self.then(Expression::Load(0, origin(Selector::InputInterface))).member(set)
    }

    /// `iifname . VALUE @set`. A name takes four registers.
    fn port_has(self, value: Origin, set: &str) -> Self {
        self.then(Expression::Load(0, origin(Selector::InputInterface)))
            .then(Expression::Load(4, value))
            .member(set)
    }

    fn member(self, set: &str) -> Self {
        self.then(Expression::Member { key: 0, set: set.to_owned(), negated: false })
    }

    fn accept(self) -> Self {
        self.then(Expression::Verdict(Verdict::Accept))
    }

    fn drop(self) -> Self {
        self.then(Expression::Verdict(Verdict::Drop))
    }

    fn goto(self, chain: &str) -> Self {
        self.then(Expression::Verdict(Verdict::Goto(chain.to_owned())))
    }

    fn then(mut self, expression: Expression) -> Self {
        self.0.push(expression);
        self
    }
}
