//! The rules that the model cannot express, as programs: those that log, clamp the segment size, test TCP's flags, forward
//! frames, filter ARP, and guard the pods' links.

use std::net::Ipv4Addr;

use litek8s_nft::{Family, Field, Selector, Verdict, protocol};

use super::{
    Expression, ICMP_TYPE, IPV4_TTL_WORD, IPV6_TTL_WORD, LINK_HEADER, NETWORK_HEADER, Origin, PROTOCOL,
    Program, Register, TRANSPORT_HEADER, icmp, origin, words,
};
use crate::nft::ports::{chain, set};

/// `meta protocol`, and its values.
const ETHER_TYPE: Origin = Origin::Meta(1);
const IPV4: [u8; 2] = [0x08, 0x00];
const ARP: [u8; 2] = [0x08, 0x06];
const IPV6: [u8; 2] = [0x86, 0xdd];
/// `meta pkttype`, and `PACKET_OTHERHOST`: a unicast frame that is not addressed to the node.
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
const NO_SYN: ([u8; 1], [u8; 1]) = ([0x02], [0]);
/// `meta iif`, and `PACKET_HOST`.
const INPUT_INDEX: Origin = Origin::Meta(4);
const THIS_HOST: [u8; 1] = [0];
/// The TTL that marks a packet as forwarded. Hosts begin with at most 128 or with 255, and no path has 95 hops.
const FORWARDED_TTL: u8 = 160;
/// The lowest TTL that still counts as that mark: a host that has lost the connection may route the packet back.
const MIN_FORWARDED_TTL: u8 = 129;
/// The bytes of an ICMP error before the packet that it quotes.
const ICMP_HEADER: u32 = 8;
/// A register behind the longest key of a connection.
const NEXT_HOST: Register = 12;

/// The name of the set of an [`ArpFilter`](crate::ArpFilter).
pub(in crate::nft) const HIDDEN_ADDRESSES: &str = "hidden-addresses";

/// `arp saddr ip @hidden-addresses drop`
pub(in crate::nft) fn hide_addresses() -> Program {
    rule().then(Expression::Load(0, ARP_SENDER)).member(HIDDEN_ADDRESSES).drop()
}

/// `tcp flags & syn == 0 drop`
pub(in crate::nft) fn only_syn() -> Program {
    rule().is(PROTOCOL, &[protocol::TCP]).masked(TCP_FLAGS, NO_SYN).then(Expression::Counter).drop()
}

/// `tcp flags & syn == 0 accept`
pub(in crate::nft) fn past_syn() -> Program {
    rule().is(PROTOCOL, &[protocol::TCP]).masked(TCP_FLAGS, NO_SYN).accept()
}

/// The name of the set or map whose keys are a client's and a Service's address and port.
pub(in crate::nft) fn forwarded_connections(family: Family) -> &'static str {
    match family {
        Family::V4 => "connections-ipv4",
        Family::V6 => "connections-ipv6",
    }
}

/// The rules of a [`BridgeExemption`](crate::BridgeExemption). They match the segments that [`forwarding_rules`] forward.
pub(in crate::nft) fn exempting_rules() -> Vec<Program> {
    let exempt = |(family, ether_type): (Family, [u8; 2])| {
        let connection = arriving(ether_type, protocol::TCP).load_unless_forwarded(family, segment(family));
        connection.member(forwarded_connections(family)).then(Expression::Notrack)
    };
    [(Family::V4, IPV4), (Family::V6, IPV6)].map(exempt).into()
}

/// The rules of a [`FrameForwarder`](crate::FrameForwarder): for a connection's segments, and for the errors that path
/// MTU discovery needs, which quote a reply.
pub(in crate::nft) fn forwarding_rules() -> Vec<Program> {
    let mut rules = Vec::new();
    // With the type of the error, the offset and length of the source address, and the length of the IP header.
    for (family, ether_type, error, source, length, header) in
        [(Family::V4, IPV4, 3, 12, 4, 20), (Family::V6, IPV6, 2, 8, 16, 40)]
    {
        let quoted = [(source + length, length), (header + 2, 2), (source, length), (header, 2)]
            .map(|(offset, length)| Origin::Payload(TRANSPORT_HEADER, ICMP_HEADER + offset, length));
        rules.push(arriving(ether_type, protocol::TCP).forward_once(family, segment(family)));
        rules.push(arriving(ether_type, icmp(family)).is(ICMP_TYPE, &[error]).forward_once(family, quoted));
    }
    rules
}

/// Matches the frames of a protocol that are addressed to this host.
fn arriving(ether_type: [u8; 2], protocol: u8) -> Program {
    rule().is(PACKET_TYPE, &THIS_HOST).is(ETHER_TYPE, &ether_type).is(PROTOCOL, &[protocol])
}

/// Where a client's segment has the key of its connection.
fn segment(family: Family) -> [Origin; 4] {
    [Selector::Source(family), Selector::SourcePort, Selector::Destination(family), Selector::DestinationPort]
        .map(origin)
}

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

/// The rules of the [`PortGuard`](crate::PortGuard) at the ingress of the link of a routed pod with this `address`. The
/// first decides about almost every packet, and needs no lookup.
pub(in crate::nft) fn routed_port_rules(address: Option<Ipv4Addr>) -> Vec<Program> {
    let source = origin(Selector::Source(Family::V4));
    let own = address.map(|address| rule().is(ETHER_TYPE, &IPV4).is(source, &address.octets()).accept());
    let others = [
        rule().port_has(origin(Selector::HardwareSource), set::HARDWARE).goto(chain::SOURCES),
        rule().goto(chain::FORGED),
    ];
    own.into_iter().chain(others).collect()
}

/// The rules of another chain of the [`PortGuard`](crate::PortGuard).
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
                .goto(chain::SOURCES),
            rule().port_in(set::PORTS).goto(chain::FORGED),
        ],
        chain::INPUT => vec![rule().port_in(set::PORTS).masked(HARDWARE_DESTINATION, BRIDGE_GROUP).drop()],
        // What still passes between ports is unicast that `br_netfilter` has translated to another pod.
        chain::FORWARD => vec![rule().port_in(set::PORTS).masked(HARDWARE_DESTINATION, MULTICAST).drop()],
        chain::SOURCES => {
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

    /// `ip ttl != 129-160`, and then loads the key of a connection.
    fn load_unless_forwarded(mut self, family: Family, key: [Origin; 4]) -> Self {
        let ttl_offset = match family {
            Family::V4 => 8,
            Family::V6 => 7,
        };
        self.0.extend([
            Expression::Load(0, Origin::Payload(NETWORK_HEADER, ttl_offset, 1)),
            Expression::Compare {
                register: 0,
                first: vec![MIN_FORWARDED_TTL],
                last: vec![FORWARDED_TTL],
                negated: true,
            },
        ]);
        let address = words(Field::Address(family));
        let columns = [0, address, address + 1, 2 * address + 1].into_iter().zip(key);
        self.0.extend(columns.map(|(register, column)| Expression::Load(register, column)));
        self
    }

    /// `ip ttl != 129-160 ether saddr set ether daddr ether daddr set KEY map @connections ip ttl set 160 fwd to iif`,
    /// with the lookup before all changes.
    fn forward_once(mut self, family: Family, key: [Origin; 4]) -> Self {
        let (ttl_word, mask, xor) = match family {
            Family::V4 => (IPV4_TTL_WORD, vec![0, 0xff], vec![FORWARDED_TTL, 0]),
            Family::V6 => (IPV6_TTL_WORD, vec![0xff, 0], vec![0, FORWARDED_TTL]),
        };
        self = self.load_unless_forwarded(family, key);
        self.0.extend([
            Expression::Map { key: 0, map: forwarded_connections(family).to_owned(), into: Some(NEXT_HOST) },
            Expression::Load(0, HARDWARE_DESTINATION),
            Expression::Store(origin(Selector::HardwareSource), 0),
            Expression::Store(HARDWARE_DESTINATION, NEXT_HOST),
            Expression::Load(0, ttl_word),
            Expression::Bitwise { register: 0, mask, xor },
            Expression::Store(ttl_word, 0),
            Expression::Counter,
            Expression::Load(0, INPUT_INDEX),
            Expression::Forward(0),
        ]);
        self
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
