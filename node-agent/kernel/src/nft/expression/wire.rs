//! Single expressions, to and from netlink attributes (`NFTA_EXPR_…`). The attributes' numbers are those of
//! `enum nft_NAME_attributes` in `linux/netfilter/nf_tables.h`, for the expression with that name.

use super::{Expression, IPV4_TTL_WORD, Origin, Register, TRANSPORT_HEADER, family_number, numbered_family};
use crate::nft::datum::{read_verdict, write_verdict};
use crate::wire::{Attributes, Writer};

/// `NFT_REG_VERDICT`
const VERDICT_REGISTER: u32 = 0;
/// `NFT_REG32_00`
const FIRST_REGISTER: u32 = 8;
/// `NFT_FIB_RESULT_ADDRTYPE`
const ADDRESS_TYPE: u32 = 3;
/// `NFT_FIB_RESULT_OIF`, and `NFTA_FIB_F_SADDR | NFTA_FIB_F_IIF | NFTA_FIB_F_PRESENT`.
const REVERSE_PATH: (u32, u32) = (1, 0x29);
/// `NFT_NG_RANDOM`
const RANDOM: u32 = 1;
/// `NFT_DYNSET_OP_UPDATE`
const UPDATE: u32 = 1;
/// `NF_NAT_RANGE_PROTO_RANDOM_FULLY`
const FULLY_RANDOM: u32 = 0x10;
/// `NF_NAT_RANGE_MAP_IPS` and `NF_NAT_RANGE_PROTO_SPECIFIED`, which the kernel sets itself.
const IMPLIED_NAT_FLAGS: u32 = 0x3;
/// `NFT_PAYLOAD_CSUM_INET`, and the offset of the checksum in a UDP and in an IPv4 header.
const UDP_CHECKSUM: (u32, u32) = (1, 6);
const IPV4_CHECKSUM: (u32, u32) = (1, 10);
/// `NFT_RT_TCPMSS`
const ROUTE_MSS: [(u16, u32); 1] = [(2, 3)];
/// `NFT_BYTEORDER_HTON`, and the bytes in all and of each value.
const HOST_TO_NETWORK: [(u16, u32); 3] = [(3, 1), (4, 2), (5, 2)];
/// `TCPOPT_MSS`; the offset and length of its value, and `NFT_EXTHDR_OP_TCPOPT`.
const MSS_OPTION: ([u8; 1], [(u16, u32); 3]) = ([2], [(3, 2), (4, 2), (6, 1)]);

/// The value of one attribute of an expression.
enum Argument<'a> {
    Number(u32),
    Register(Register),
    Name(&'a str),
    Bytes(&'a [u8]),
    /// `NFTA_DATA_VALUE`, nested.
    Data(&'a [u8]),
}

pub(super) fn write(writer: &mut Writer, expression: &Expression) {
    use Argument::{Bytes, Data, Name, Number, Register};
    let random = |fully: bool| Number(if fully { FULLY_RANDOM } else { 0 });
    let number = |(attribute, value): (u16, u32)| (attribute, Number(value));
    match expression {
        Expression::Load(register, origin) => write_origin(writer, *origin, *register, false),
        Expression::Store(origin, register) => write_origin(writer, *origin, *register, true),
        Expression::Constant(register, value) => {
            put(writer, "immediate", [(1, Register(*register)), (2, Data(value))])
        }
        Expression::Bitwise { register, mask, xor } => {
            let length = Number(u32::try_from(mask.len()).unwrap_or_default());
            let registers = [(1, Register(*register)), (2, Register(*register))];
            put(
                writer,
                "bitwise",
                registers.into_iter().chain([(3, length), (4, Data(mask)), (5, Data(xor))]),
            );
        }
        Expression::Compare { register, first, last, negated } => {
            let (name, last) = if first == last { ("cmp", None) } else { ("range", Some((4, Data(last)))) };
            let arguments = [(1, Register(*register)), (2, Number((*negated).into())), (3, Data(first))];
            put(writer, name, arguments.into_iter().chain(last));
        }
        Expression::Member { key, set, negated } => {
            put(writer, "lookup", [(1, Name(set)), (2, Register(*key)), (5, Number((*negated).into()))]);
        }
        Expression::Map { key, map, into } => {
            let into = into.map_or(Number(VERDICT_REGISTER), Register);
            put(writer, "lookup", [(1, Name(map)), (2, Register(*key)), (3, into)]);
        }
        Expression::Update { key, set, value, milliseconds } => {
            let timeout = milliseconds.to_be_bytes();
            let arguments = [(1, Name(set)), (3, Number(UPDATE)), (4, Register(*key)), (6, Bytes(&timeout))];
            put(writer, "dynset", arguments.into_iter().chain(value.map(|value| (5, Register(value)))));
        }
        Expression::Nat { destination, family, address, port, fully_random } => {
            let (kind, family) = (Number((*destination).into()), Number(family_number(*family).into()));
            let arguments = [(1, kind), (2, family), (3, Register(*address)), (7, random(*fully_random))];
            put(writer, "nat", arguments.into_iter().chain(port.map(|port| (5, Register(port)))));
        }
        Expression::Masquerade { fully_random } => put(writer, "masq", [(1, random(*fully_random))]),
        Expression::Reject(kind, code) => put(writer, "reject", [(1, Number(*kind)), (2, Bytes(&[*code]))]),
        Expression::Verdict(verdict) => named(writer, "immediate", |writer| {
            writer.be32(1, VERDICT_REGISTER);
            writer.nest(2, |writer| write_verdict(writer, verdict));
        }),
        Expression::Forward(interface) => put(writer, "fwd", [(1, Register(*interface))]),
        Expression::Counter => put(writer, "counter", []),
        Expression::Notrack => put(writer, "notrack", []),
        Expression::Limit { per_second, burst } => {
            let (rate, seconds) = (per_second.to_be_bytes(), 1_u64.to_be_bytes());
            put(writer, "limit", [(1, Bytes(&rate)), (2, Bytes(&seconds)), (3, Number(*burst))]);
        }
        Expression::Log { group, prefix } => {
            put(writer, "log", [(1, Bytes(&group.to_be_bytes())), (2, Name(prefix))]);
        }
        Expression::RouteMss(register) => {
            put(writer, "rt", [(1, Register(*register))].into_iter().chain(ROUTE_MSS.map(number)));
        }
        Expression::HostToNetwork(register) => {
            let registers = [(1, Register(*register)), (2, Register(*register))];
            put(writer, "byteorder", registers.into_iter().chain(HOST_TO_NETWORK.map(number)));
        }
        Expression::StoreMss(register) => {
            let option = [(7, Register(*register)), (2, Bytes(&MSS_OPTION.0))];
            put(writer, "exthdr", option.into_iter().chain(MSS_OPTION.1.map(number)));
        }
    }
}

/// A load and a store differ in the attribute that names the register.
fn write_origin(writer: &mut Writer, origin: Origin, register: Register, store: bool) {
    use Argument::{Bytes, Number};
    let register = |when_stored: u16| (if store { when_stored } else { 1 }, Argument::Register(register));
    match origin {
        Origin::Meta(key) => put(writer, "meta", [register(3), (2, Number(key))]),
        Origin::Ct(key) => put(writer, "ct", [register(4), (2, Number(key))]),
        Origin::Original(key) => put(writer, "ct", [register(4), (2, Number(key)), (3, Bytes(&[0]))]),
        Origin::Payload(header, offset, length) => {
            let place = [register(5), (2, Number(header)), (3, Number(offset)), (4, Number(length))];
            let checksum =
                checksum_of(origin).filter(|_| store).map(|(kind, at)| [(6, Number(kind)), (7, Number(at))]);
            put(writer, "payload", place.into_iter().chain(checksum.into_iter().flatten()));
        }
        Origin::AddressType(of) => {
            put(writer, "fib", [register(1), (2, Number(ADDRESS_TYPE)), (3, Number(of))])
        }
        Origin::ReversePath => {
            put(writer, "fib", [register(1), (2, Number(REVERSE_PATH.0)), (3, Number(REVERSE_PATH.1))])
        }
        Origin::Random(modulus) => {
            put(writer, "numgen", [register(1), (2, Number(modulus)), (3, Number(RANDOM))])
        }
    }
}

/// The checksum that a store has to update. UDP's is the only transport header that we write to.
fn checksum_of(origin: Origin) -> Option<(u32, u32)> {
    let udp = matches!(origin, Origin::Payload(TRANSPORT_HEADER, ..)).then_some(UDP_CHECKSUM);
    udp.or((origin == IPV4_TTL_WORD).then_some(IPV4_CHECKSUM))
}

fn put<'a>(writer: &mut Writer, name: &str, arguments: impl IntoIterator<Item = (u16, Argument<'a>)>) {
    named(writer, name, |writer| {
        for (attribute, argument) in arguments {
            match argument {
                Argument::Number(number) => writer.be32(attribute, number),
                Argument::Register(register) => writer.be32(attribute, FIRST_REGISTER + register),
                Argument::Name(name) => writer.string(attribute, name),
                Argument::Bytes(bytes) => writer.put(attribute, bytes),
                Argument::Data(bytes) => writer.nest(attribute, |writer| writer.put(1, bytes)),
            }
        }
    });
}

fn named(writer: &mut Writer, name: &str, body: impl FnOnce(&mut Writer)) {
    writer.nest(1, |writer| {
        writer.string(1, name);
        writer.nest(2, body);
    });
}

/// Reads one expression; `None` if [`write`] could not have written it.
pub(super) fn read(expression: Attributes<'_>) -> Option<Expression> {
    let data = expression.nest(2).unwrap_or(Attributes(&[]));
    let number = |attribute: u16| data.be32(attribute).unwrap_or_default();
    let register = |attribute: u16| read_register(data.be32(attribute)?);
    let value = |attribute: u16| data.nest(attribute)?.get(1).map(<[u8]>::to_vec);
    let flag = |attribute: u16| (number(attribute) <= 1).then_some(number(attribute) == 1);
    let random = |flags: u32| (flags & !FULLY_RANDOM == 0).then_some(flags != 0);
    let has = |all: &[(u16, u32)]| all.iter().all(|&(attribute, value)| number(attribute) == value);
    let set = || data.string(1).map(str::to_owned);
    let access = |origin: Origin, when_stored: u16| match register(when_stored) {
        Some(from) => Some(Expression::Store(origin, from)),
        None => Some(Expression::Load(register(1)?, origin)),
    };
    Some(match expression.string(1)? {
        "meta" => access(Origin::Meta(number(2)), 3)?,
        "ct" if data.get(3).is_none() => access(Origin::Ct(number(2)), 4)?,
        "ct" if data.get(3)? == [0] => access(Origin::Original(number(2)), 4)?,
        "payload" => {
            let origin = Origin::Payload(number(2), number(3), number(4));
            let checksum = register(5).and(checksum_of(origin)).unwrap_or_default();
            access(origin, 5).filter(|_| (number(6), number(7)) == checksum)?
        }
        "fib" if number(2) == ADDRESS_TYPE => Expression::Load(register(1)?, Origin::AddressType(number(3))),
        "fib" if (number(2), number(3)) == REVERSE_PATH => {
            Expression::Load(register(1)?, Origin::ReversePath)
        }
        "numgen" if (number(3), number(4)) == (RANDOM, 0) => {
            Expression::Load(register(1)?, Origin::Random(number(2)))
        }
        "immediate" if number(1) == VERDICT_REGISTER => Expression::Verdict(read_verdict(data.nest(2)?)?),
        "immediate" => Expression::Constant(register(1)?, value(2)?),
        "bitwise" if number(1) == number(2) => {
            Expression::Bitwise { register: register(1)?, mask: value(4)?, xor: value(5)? }
        }
        "cmp" => Expression::Compare {
            register: register(1)?,
            first: value(3)?,
            last: value(3)?,
            negated: flag(2)?,
        },
        "range" => Expression::Compare {
            register: register(1)?,
            first: value(3)?,
            last: value(4)?,
            negated: flag(2)?,
        },
        "lookup" if data.get(3).is_none() => {
            Expression::Member { key: register(2)?, set: set()?, negated: flag(5)? }
        }
        "lookup" => Expression::Map { key: register(2)?, map: set()?, into: register(3) },
        // Attributes 7 and 10 are expressions for each element, and 9 has the flags.
        "dynset" if number(3) == UPDATE && number(9) == 0 && data.get(7).or(data.get(10)).is_none() => {
            Expression::Update {
                key: register(4)?,
                set: set()?,
                value: register(5),
                milliseconds: data.be64(6)?,
            }
        }
        // The kernel reports a single address or port as a range with equal ends.
        "nat" if (number(3), number(5)) == (number(4), number(6)) => Expression::Nat {
            destination: flag(1)?,
            family: numbered_family(number(2))?,
            address: register(3)?,
            port: register(5),
            fully_random: random(number(7) & !IMPLIED_NAT_FLAGS)?,
        },
        "masq" if register(2).is_none() => Expression::Masquerade { fully_random: random(number(1))? },
        "reject" => {
            Expression::Reject(number(1), data.get(2).and_then(<[u8]>::first).copied().unwrap_or_default())
        }
        "fwd" if data.get(2).is_none() => Expression::Forward(register(1)?),
        "counter" => Expression::Counter,
        "notrack" => Expression::Notrack,
        // Attribute 4 is the unit, packets or bytes, and 5 has the flag that inverts the limit.
        "limit" if (data.be64(2)?, number(4), number(5)) == (1, 0, 0) => {
            Expression::Limit { per_second: data.be64(1)?, burst: number(3) }
        }
        "log" => Expression::Log {
            group: u16::from_be_bytes(data.get(1)?.try_into().ok()?),
            prefix: data.string(2)?.to_owned(),
        },
        "rt" if has(&ROUTE_MSS) => Expression::RouteMss(register(1)?),
        "byteorder" if number(1) == number(2) && has(&HOST_TO_NETWORK) => {
            Expression::HostToNetwork(register(1)?)
        }
        "exthdr" if data.get(2)? == MSS_OPTION.0 && has(&MSS_OPTION.1) => Expression::StoreMss(register(7)?),
        _ => return None,
    })
}

/// The kernel names a register at a multiple of 16 bytes by its older number, from `NFT_REG_1` to `NFT_REG_4`.
fn read_register(number: u32) -> Option<Register> {
    match number {
        1..=4 => Some((number - 1) * 4),
        number => number.checked_sub(FIRST_REGISTER),
    }
}
