//! Values as the kernel holds them in registers and elements: addresses and ports in network byte order, marks and
//! indexes in the host's.

use std::net::IpAddr;

use litek8s_nft::{Datum, Family, Field, InterfaceName, Verdict};

use super::constants::verdict;
use crate::wire::{Attributes, Writer, read_address};

/// One end of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    First,
    Last,
}

/// The size of a column in bytes.
pub(super) fn width(field: Field) -> u32 {
    match field {
        Field::Protocol => 1,
        Field::Port => 2,
        Field::Address(Family::V4) | Field::Mark | Field::Index => 4,
        Field::Hardware => 6,
        Field::Address(Family::V6) | Field::Interface => 16,
    }
}

/// The size of a key or value in bytes. In a concatenation every column is padded to four bytes.
pub(super) fn length(fields: &[Field]) -> u32 {
    match fields {
        [field] => width(*field),
        fields => fields.iter().map(|field| width(*field).next_multiple_of(4)).sum(),
    }
}

/// Appends one end of these columns to `bytes`.
pub(super) fn extend(bytes: &mut Vec<u8>, data: &[Datum], end: End) {
    let start = bytes.len();
    for datum in data {
        match *datum {
            Datum::Addresses(first, last) => match if end == End::First { first } else { last } {
                IpAddr::V4(address) => bytes.extend_from_slice(&address.octets()),
                IpAddr::V6(address) => bytes.extend_from_slice(&address.octets()),
            },
            Datum::Protocol(number) => bytes.push(number),
            Datum::Ports(first, last) => {
                let port = if end == End::First { first } else { last };
                bytes.extend_from_slice(&port.to_be_bytes());
            }
            Datum::Mark(number) | Datum::Index(number) => bytes.extend_from_slice(&number.to_ne_bytes()),
            Datum::Interface(name) => bytes.extend_from_slice(&name.octets()),
            Datum::Hardware(octets) => bytes.extend_from_slice(&octets),
        }
        if data.len() > 1 {
            bytes.resize(start + (bytes.len() - start).next_multiple_of(4), 0);
        }
    }
}

/// One end of a single column.
pub(super) fn octets(datum: Datum, end: End) -> Vec<u8> {
    let mut bytes = Vec::new();
    extend(&mut bytes, &[datum], end);
    bytes
}

/// The column with these ends. `None` for a wrong size, and for a range of a type that has none in the model.
pub(super) fn read_datum(field: Field, first: &[u8], last: &[u8]) -> Option<Datum> {
    let port = |bytes: &[u8]| bytes.try_into().ok().map(u16::from_be_bytes);
    let datum = match field {
        Field::Address(_) => Datum::Addresses(read_address(first)?, read_address(last)?),
        Field::Port => Datum::Ports(port(first)?, port(last)?),
        Field::Protocol => Datum::Protocol(u8::from_ne_bytes(first.try_into().ok()?)),
        Field::Mark => Datum::Mark(u32::from_ne_bytes(first.try_into().ok()?)),
        Field::Index => Datum::Index(u32::from_ne_bytes(first.try_into().ok()?)),
        Field::Interface => Datum::Interface(InterfaceName::new(first.get(..16)?)),
        Field::Hardware => Datum::Hardware(first.try_into().ok()?),
    };
    (datum.field() == field && (first == last || datum.is_range())).then_some(datum)
}

/// The columns of a key or value with these ends.
pub(super) fn read_data(fields: &[Field], first: &[u8], last: &[u8]) -> Option<Vec<Datum>> {
    let mut data = Vec::with_capacity(fields.len());
    let mut at = 0;
    for field in fields {
        let end = at + usize::try_from(width(*field)).ok()?;
        data.push(read_datum(*field, first.get(at..end)?, last.get(at..end)?)?);
        at = end.next_multiple_of(4);
    }
    Some(data)
}

/// Writes `NFTA_DATA_VERDICT`.
pub(super) fn write_verdict(writer: &mut Writer, verdict: &Verdict) {
    let (code, chain) = match verdict {
        Verdict::Accept => (verdict::ACCEPT, None),
        Verdict::Drop => (verdict::DROP, None),
        Verdict::Return => (verdict::RETURN, None),
        Verdict::Jump(chain) => (verdict::JUMP, Some(chain)),
        Verdict::Goto(chain) => (verdict::GOTO, Some(chain)),
    };
    writer.nest(2, |writer| {
        writer.put(1, &code.to_be_bytes());
        if let Some(chain) = chain {
            writer.string(2, chain);
        }
    });
}

/// Reads `NFTA_DATA_VERDICT`.
pub(super) fn read_verdict(data: Attributes<'_>) -> Option<Verdict> {
    let attributes = data.nest(2)?;
    let code = i32::from_be_bytes(attributes.get(1)?.try_into().ok()?);
    let chain = || attributes.string(2).map(str::to_owned);
    match code {
        verdict::ACCEPT => Some(Verdict::Accept),
        verdict::DROP => Some(Verdict::Drop),
        verdict::RETURN => Some(Verdict::Return),
        verdict::JUMP => chain().map(Verdict::Jump),
        verdict::GOTO => chain().map(Verdict::Goto),
        _ => None,
    }
}
