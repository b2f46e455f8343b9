//! Rules, and the matches that select their packets.

use std::ops::{BitOr, Not};

use crate::{Datum, Family, Field, Statement};

/// A rule: the statements run, in order, for packets that pass all matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The conditions, evaluated in order.
    pub matches: Vec<Match>,
    /// What is done. A lookup that finds nothing ends the rule, and the next rule follows.
    pub statements: Vec<Statement>,
}

impl Rule {
    /// A rule in the kernel that the model cannot express. It equals no desired one.
    pub const FOREIGN: Self = Self { matches: Vec::new(), statements: Vec::new() };

    /// A rule of these matches and statements.
    pub fn new(
        matches: impl IntoIterator<Item = Match>,
        statements: impl IntoIterator<Item = Statement>,
    ) -> Self {
        Self { matches: matches.into_iter().collect(), statements: statements.into_iter().collect() }
    }

    /// A rule of one statement, for all packets.
    pub fn always(statement: impl Into<Statement>) -> Self {
        Self::new([], [statement.into()])
    }

    /// The sets and maps that the rule refers to.
    pub fn sets(&self) -> impl Iterator<Item = &str> {
        let matched = self.matches.iter().filter_map(|condition| {
            if let Test::Member(_, set) = &condition.test { Some(set.as_str()) } else { None }
        });
        matched.chain(self.statements.iter().filter_map(Statement::set))
    }
}

/// A property of a packet or of its connection. One that names a family restricts the rule to packets of that family,
/// also in a negated match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selector {
    /// `ip saddr`
    Source(Family),
    /// `ip daddr`
    Destination(Family),
    /// `meta l4proto`
    Protocol,
    /// `th sport`: means something only for TCP, UDP and SCTP.
    SourcePort,
    /// `th dport`: means something only for TCP, UDP and SCTP.
    DestinationPort,
    /// `ether saddr`
    HardwareSource,
    /// `iifname`
    InputInterface,
    /// `oifname`
    OutputInterface,
    /// `meta mark & mask`
    Mark(u32),
    /// `ct mark & mask`
    CtMark(u32),
    /// `ct original ip saddr`
    OriginalSource(Family),
    /// `ct original ip daddr`: the destination before DNAT.
    OriginalDestination(Family),
    /// `ct original proto-src`
    OriginalSourcePort,
    /// `ct original proto-dst`: the port before DNAT.
    OriginalDestinationPort,
    /// `numgen random mod n`: an [`Field::Index`] below `n`, which must not be zero.
    Random(u32),
}

impl Selector {
    /// The type of the property.
    pub fn field(self) -> Field {
        match self {
            Self::Source(family)
            | Self::Destination(family)
            | Self::OriginalSource(family)
            | Self::OriginalDestination(family) => Field::Address(family),
            Self::Protocol => Field::Protocol,
            Self::SourcePort
            | Self::DestinationPort
            | Self::OriginalSourcePort
            | Self::OriginalDestinationPort => Field::Port,
            Self::HardwareSource => Field::Hardware,
            Self::InputInterface | Self::OutputInterface => Field::Interface,
            Self::Mark(_) | Self::CtMark(_) => Field::Mark,
            Self::Random(_) => Field::Index,
        }
    }
}

/// A condition of a rule. `!condition` is its opposite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Match {
    /// What is tested.
    pub test: Test,
    /// Whether the test has to fail.
    pub negated: bool,
}

impl Match {
    /// `ip daddr 10.0.0.0/8`
    pub fn is(selector: Selector, datum: impl Into<Datum>) -> Self {
        Test::Is(selector, datum.into()).into()
    }

    /// `ip daddr . th dport @set`
    pub fn member(key: impl Into<Vec<Selector>>, set: impl Into<String>) -> Self {
        Test::Member(key.into(), set.into()).into()
    }

    /// `ip saddr 10.0.0.0/8`, in the network's family.
    pub fn source(network: impl Into<ipnet::IpNet>) -> Self {
        let network = network.into();
        Self::is(Selector::Source(Family::of(network.addr())), network)
    }

    /// `ip daddr 10.0.0.0/8`, in the network's family.
    pub fn destination(network: impl Into<ipnet::IpNet>) -> Self {
        let network = network.into();
        Self::is(Selector::Destination(Family::of(network.addr())), network)
    }

    /// `meta l4proto tcp`
    pub fn protocol(number: u8) -> Self {
        Self::is(Selector::Protocol, Datum::Protocol(number))
    }

    /// `th dport 80`
    pub fn destination_port(port: u16) -> Self {
        Self::is(Selector::DestinationPort, Datum::port(port))
    }

    /// `iifname "eth0"`
    pub fn input(interface: &str) -> Self {
        Self::is(Selector::InputInterface, Datum::interface(interface))
    }

    /// `oifname "eth0"`
    pub fn output(interface: &str) -> Self {
        Self::is(Selector::OutputInterface, Datum::interface(interface))
    }

    /// `iifname "eth*"`
    pub fn input_prefix(prefix: &str) -> Self {
        Test::Prefix(Selector::InputInterface, prefix.to_owned()).into()
    }

    /// `oifname "eth*"`
    pub fn output_prefix(prefix: &str) -> Self {
        Test::Prefix(Selector::OutputInterface, prefix.to_owned()).into()
    }
}

impl From<Test> for Match {
    fn from(test: Test) -> Self {
        Self { test, negated: false }
    }
}

impl Not for Match {
    type Output = Self;

    fn not(self) -> Self {
        Self { negated: !self.negated, ..self }
    }
}

/// What a [`Match`] tests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Test {
    /// The property has this value, or lies in this range.
    Is(Selector, Datum),
    /// The name of the interface begins with this text, of 1 to 15 bytes.
    Prefix(Selector, String),
    /// The key is in this set.
    Member(Vec<Selector>, String),
    /// `meta nfproto ipv4`
    Family(Family),
    /// `icmp type 5`, or `icmpv6`. Restricts the rule to ICMP, also when negated.
    IcmpType(Family, u8),
    /// `fib saddr type local`: the source is an address of this node.
    LocalSource,
    /// `fib daddr type local`: the destination is an address of this node.
    LocalDestination,
    /// `fib saddr . iif oif exists`: without a mark, a reply would leave by the interface at which the packet arrived.
    ReversePath,
    /// `ct state new,related`: the connection is in one of these states.
    CtState(CtState),
    /// `ct status dnat`: the connection has one of these bits.
    CtStatus(CtStatus),
}

/// States of connection tracking (`NF_CT_STATE_…_BIT`), combined with `|`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CtState(pub u32);

impl CtState {
    /// The packet fits no connection.
    pub const INVALID: Self = Self(0x1);
    /// Packets were seen in both directions.
    pub const ESTABLISHED: Self = Self(0x2);
    /// The packet belongs to another connection, as an ICMP error does.
    pub const RELATED: Self = Self(0x4);
    /// No answer was seen yet.
    pub const NEW: Self = Self(0x8);
    /// The packet is exempt from tracking.
    pub const UNTRACKED: Self = Self(0x40);
}

impl BitOr for CtState {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// Status bits of a connection (`IPS_…`), combined with `|`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CtStatus(pub u32);

impl CtStatus {
    /// Its first packet has passed all hooks.
    pub const CONFIRMED: Self = Self(0x8);
    /// Its source is translated.
    pub const SNAT: Self = Self(0x10);
    /// Its destination is translated.
    pub const DNAT: Self = Self(0x20);
}

impl BitOr for CtStatus {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}
