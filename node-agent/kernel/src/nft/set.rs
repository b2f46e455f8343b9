//! The declarations of sets, to and from netlink attributes (`NFTA_SET_…`).

pub(super) mod element;
mod userdata;

use litek8s_nft::{Data, Family, Field, SetType};

use super::constants::{VERDICT_TYPE, set_flag};
use super::datum::{length, width};
use crate::wire::{Attributes, Writer};

/// The numbers that `nft` gives to data types. The kernel only stores them, for `nft list` and for our reader.
/// A field's first number is written.
const TYPES: [(Field, u32); 9] = [
    // `classid`, for its 32 bits in host order. An `nft` that understands the user data does not show it.
    (Field::Index, 23),
    // `integer`, as `nft` and earlier agents write it. It has no size, on which nft 0.9.8 aborts, whichever table it lists.
    (Field::Index, 4),
    (Field::Address(Family::V4), 7),
    (Field::Address(Family::V6), 8),
    (Field::Hardware, 9),
    (Field::Protocol, 12),
    (Field::Port, 13),
    (Field::Mark, 19),
    (Field::Interface, 41),
];
/// The bits of one column in the type of a concatenation.
const TYPE_BITS: u32 = 6;
/// The size that the kernel gives a dynamic set without one, when a rule first updates it.
const DEFAULT_SIZE: u32 = 0xffff;

fn pack(fields: &[Field]) -> u32 {
    let numbers = fields.iter().filter_map(|field| TYPES.iter().find(|(known, _)| known == field));
    numbers.fold(0, |packed, (_, number)| packed << TYPE_BITS | number)
}

/// The columns of a type, if we know all of them and they have this size in bytes.
fn unpack(mut packed: u32, size: u32) -> Option<Vec<Field>> {
    let mut fields = Vec::new();
    while packed != 0 {
        fields.insert(0, TYPES.iter().find(|(_, number)| *number == packed % (1 << TYPE_BITS))?.0);
        packed >>= TYPE_BITS;
    }
    (length(&fields) == size).then_some(fields)
}

/// Whether the kernel stores each element with both ends of its key. A range over one column is two elements instead.
fn has_key_ends(kind: &SetType) -> bool {
    kind.interval && kind.key.len() > 1
}

fn flags(kind: &SetType) -> u32 {
    let flags = [
        (kind.interval, set_flag::INTERVAL),
        (has_key_ends(kind), set_flag::CONCATENATION),
        (kind.data != Data::None, set_flag::MAP),
        (kind.dynamic.is_some(), set_flag::DYNAMIC | set_flag::TIMEOUT),
    ];
    flags.into_iter().filter(|(set, _)| *set).fold(0, |all, (_, flag)| all | flag)
}

/// Writes what follows the names of the table and the set.
pub(super) fn write_type(writer: &mut Writer, kind: &SetType) {
    writer.be32(3, flags(kind));
    writer.be32(4, pack(&kind.key));
    writer.be32(5, length(&kind.key));
    match &kind.data {
        Data::None => {}
        Data::Verdict => writer.be32(6, VERDICT_TYPE),
        Data::Fields(fields) => {
            writer.be32(6, pack(fields));
            writer.be32(7, length(fields));
        }
    }
    // Without a size the hash table starts small and grows. With the default size it would take 1 MiB at once.
    if let Some(size) = kind.dynamic.filter(|size| *size != DEFAULT_SIZE) {
        writer.nest(9, |writer| writer.be32(1, size));
    } else if has_key_ends(kind) {
        writer.nest(9, |writer| {
            writer.nest(2, |writer| {
                for field in &kind.key {
                    writer.nest(1, |writer| writer.be32(1, width(*field)));
                }
            });
        });
    }
    // The kernel requires a set id for references within the transaction. We refer to sets by name only.
    writer.be32(10, 1);
    let for_nft = userdata::describe(kind);
    if !for_nft.is_empty() {
        writer.put(13, &for_nft);
    }
}

/// Reads a set's declaration; `None` if the model cannot express it.
pub(super) fn read_type(attributes: Attributes<'_>) -> Option<SetType> {
    let found = attributes.be32(3).unwrap_or_default();
    let data = match attributes.be32(6) {
        None => Data::None,
        Some(VERDICT_TYPE) => Data::Verdict,
        Some(packed) => Data::Fields(unpack(packed, attributes.be32(7)?)?),
    };
    let size = attributes.nest(9).and_then(|description| description.be32(1)).unwrap_or(DEFAULT_SIZE);
    let kind = SetType {
        key: unpack(attributes.be32(4)?, attributes.be32(5)?)?,
        data,
        interval: found & set_flag::INTERVAL != 0,
        dynamic: (found & set_flag::DYNAMIC != 0).then_some(size),
    };
    (flags(&kind) == found).then_some(kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_read_as_an_integer_but_not_written_as_one() {
        let (key, port_and_integer) = (vec![Field::Port, Field::Index], 13 << TYPE_BITS | 4);
        assert_ne!(pack(&key), port_and_integer);
        for packed in [pack(&key), port_and_integer] {
            assert_eq!(unpack(packed, 8).as_ref(), Some(&key));
        }
    }
}
