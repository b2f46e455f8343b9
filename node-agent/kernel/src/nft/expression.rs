//! Translates rules into the kernel's nftables expressions, and expressions back into rules.
//!
//! A rule is a small program over sixteen registers of four bytes. [`Expression`] is one instruction of it, and `wire`
//! its form in netlink. `compile` gives a rule's instructions, and `decompile` is its inverse.

mod compile;
mod decompile;
pub(super) mod fixed;
mod wire;

use litek8s_nft::{Family, Rule, Selector, Verdict, protocol};

use super::constants::{IPV4, IPV6};
use super::datum::width;
use crate::wire::{Attributes, Writer};

/// Writes the rule's expressions into `NFTA_RULE_EXPRESSIONS`.
pub(super) fn write_rule(writer: &mut Writer, rule: &Rule) {
    Program(compile::compile(rule)).write(writer);
}

/// Reads `NFTA_RULE_EXPRESSIONS`; `None` if the model cannot express the rule.
pub(super) fn read_rule(expressions: Attributes<'_>) -> Option<Rule> {
    decompile::decompile(Program::read(expressions)?.0)
}

/// The expressions of one rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Program(Vec<Expression>);

impl Program {
    /// Reads `NFTA_RULE_EXPRESSIONS`; `None` if one of them is unknown.
    pub(super) fn read(expressions: Attributes<'_>) -> Option<Self> {
        expressions.map(|(_, expression)| wire::read(Attributes(expression))).collect::<Option<_>>().map(Self)
    }

    /// Writes the expressions into `NFTA_RULE_EXPRESSIONS`.
    pub(super) fn write(&self, writer: &mut Writer) {
        self.0.iter().for_each(|expression| wire::write(writer, expression));
    }
}

/// The index of a register of four bytes. A wider value continues in the following ones.
type Register = u32;

/// One instruction. A test that fails ends the rule.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Expression {
    Load(Register, Origin),
    Store(Origin, Register),
    Constant(Register, Vec<u8>),
    /// `register = register & mask ^ xor`
    Bitwise {
        register: Register,
        mask: Vec<u8>,
        xor: Vec<u8>,
    },
    /// Tests for a range; `first == last` for a single value.
    Compare {
        register: Register,
        first: Vec<u8>,
        last: Vec<u8>,
        negated: bool,
    },
    Member {
        key: Register,
        set: String,
        negated: bool,
    },
    /// Loads the key's value from a map; into `None` for a verdict.
    Map {
        key: Register,
        map: String,
        into: Option<Register>,
    },
    Update {
        key: Register,
        set: String,
        value: Option<Register>,
        milliseconds: u64,
    },
    Nat {
        destination: bool,
        family: Family,
        address: Register,
        port: Option<Register>,
        fully_random: bool,
    },
    Masquerade {
        fully_random: bool,
    },
    /// `NFT_REJECT_…`, and the code of the ICMP message.
    Reject(u32, u8),
    Verdict(Verdict),
    Counter,
    Notrack,
    /// Ends the rule for packets beyond this rate.
    Limit {
        per_second: u64,
        burst: u32,
    },
    /// Sends the packet to a group of `nfnetlink_log`.
    Log {
        group: u16,
        prefix: String,
    },
    /// Loads the largest TCP segment that fits the packet's route, in the host's byte order.
    RouteMss(Register),
    /// Puts a value of two bytes into the network's byte order.
    HostToNetwork(Register),
    /// Lowers the TCP option "maximum segment size"; the kernel never raises it.
    StoreMss(Register),
    /// Sends the frame out of the interface with this index, and ends the chain.
    Forward(Register),
}

/// Where a register's value comes from, or goes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// `NFT_META_…`
    Meta(u32),
    /// `NFT_PAYLOAD_…_HEADER`, and offset and length in bytes.
    Payload(u32, u32, u32),
    /// `NFT_CT_…` of the connection.
    Ct(u32),
    /// `NFT_CT_…` of the connection's original direction.
    Original(u32),
    /// The routing type of the address that `NFTA_FIB_F_…` selects.
    AddressType(u32),
    /// 1 if a route to the source leads through the input interface, and otherwise 0.
    ReversePath,
    /// A random number below this one.
    Random(u32),
}

const LINK_HEADER: u32 = 0;
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;

const MARK: Origin = Origin::Meta(3);
const LINK_TYPE: Origin = Origin::Meta(8);
const FAMILY: Origin = Origin::Meta(15);
const PROTOCOL: Origin = Origin::Meta(16);
/// The 16 bits of the IP header with the TTL or hop limit: checksums are updated in such words.
const IPV4_TTL_WORD: Origin = Origin::Payload(NETWORK_HEADER, 8, 2);
const IPV6_TTL_WORD: Origin = Origin::Payload(NETWORK_HEADER, 6, 2);
const ICMP_TYPE: Origin = Origin::Payload(TRANSPORT_HEADER, 0, 1);
const SOURCE_PORT: Origin = Origin::Payload(TRANSPORT_HEADER, 0, 2);
const DESTINATION_PORT: Origin = Origin::Payload(TRANSPORT_HEADER, 2, 2);
const CT_STATE: Origin = Origin::Ct(0);
const CT_STATUS: Origin = Origin::Ct(2);
const CT_MARK: Origin = Origin::Ct(3);
const SOURCE_TYPE: Origin = Origin::AddressType(1);
const DESTINATION_TYPE: Origin = Origin::AddressType(2);

/// `ARPHRD_ETHER`
const ETHERNET: [u8; 2] = 1_u16.to_ne_bytes();
/// `RTN_LOCAL`
const LOCAL: [u8; 4] = 2_u32.to_ne_bytes();

/// Each kind of rejection with its `NFT_REJECT_…` and its `NFT_REJECT_ICMPX_…`.
const REJECTS: [(litek8s_nft::Reject, u32, u8); 4] = [
    (litek8s_nft::Reject::TcpReset, 1, 0),
    (litek8s_nft::Reject::PortUnreachable, 2, 1),
    (litek8s_nft::Reject::HostUnreachable, 2, 2),
    (litek8s_nft::Reject::AdminProhibited, 2, 3),
];

/// Where the kernel has a property. A mark is masked after it is loaded.
fn origin(selector: Selector) -> Origin {
    match selector {
        Selector::Source(Family::V4) => Origin::Payload(NETWORK_HEADER, 12, 4),
        Selector::Destination(Family::V4) => Origin::Payload(NETWORK_HEADER, 16, 4),
        Selector::Source(Family::V6) => Origin::Payload(NETWORK_HEADER, 8, 16),
        Selector::Destination(Family::V6) => Origin::Payload(NETWORK_HEADER, 24, 16),
        Selector::Protocol => PROTOCOL,
        Selector::SourcePort => SOURCE_PORT,
        Selector::DestinationPort => DESTINATION_PORT,
        Selector::HardwareSource => Origin::Payload(LINK_HEADER, 6, 6),
        Selector::InputInterface => Origin::Meta(6),
        Selector::OutputInterface => Origin::Meta(7),
        Selector::Mark(_) => MARK,
        Selector::CtMark(_) => CT_MARK,
        Selector::OriginalSourcePort => Origin::Original(11),
        Selector::OriginalDestinationPort => Origin::Original(12),
        Selector::OriginalSource(Family::V4) => Origin::Original(19),
        Selector::OriginalDestination(Family::V4) => Origin::Original(20),
        Selector::OriginalSource(Family::V6) => Origin::Original(21),
        Selector::OriginalDestination(Family::V6) => Origin::Original(22),
        Selector::Random(modulus) => Origin::Random(modulus),
    }
}

/// The inverse of [`origin`].
fn selector(of: Origin) -> Option<Selector> {
    if let Origin::Random(modulus) = of {
        return Some(Selector::Random(modulus));
    }
    let addresses =
        [Selector::Source, Selector::Destination, Selector::OriginalSource, Selector::OriginalDestination];
    let others = [
        Selector::Protocol,
        Selector::SourcePort,
        Selector::DestinationPort,
        Selector::HardwareSource,
        Selector::InputInterface,
        Selector::OutputInterface,
        Selector::Mark(u32::MAX),
        Selector::CtMark(u32::MAX),
        Selector::OriginalSourcePort,
        Selector::OriginalDestinationPort,
    ];
    let mut all = addresses.into_iter().flat_map(|address| Family::ALL.map(address)).chain(others);
    all.find(|selector| origin(*selector) == of)
}

/// The number of registers that a column occupies.
fn words(field: litek8s_nft::Field) -> u32 {
    width(field).div_ceil(4)
}

/// The family that these columns restrict a rule to.
fn family_of(columns: &[Selector]) -> Option<Family> {
    columns.iter().find_map(|selector| {
        if let litek8s_nft::Field::Address(family) = selector.field() { Some(family) } else { None }
    })
}

/// `NFPROTO_…`
fn family_number(family: Family) -> u8 {
    match family {
        Family::V4 => IPV4,
        Family::V6 => IPV6,
    }
}

fn numbered_family(number: u32) -> Option<Family> {
    Family::ALL.into_iter().find(|family| u32::from(family_number(*family)) == number)
}

/// The protocol number of the family's ICMP.
fn icmp(family: Family) -> u8 {
    match family {
        Family::V4 => protocol::ICMP,
        Family::V6 => protocol::ICMPV6,
    }
}
