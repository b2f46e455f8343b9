//! The `typeof` of a set, in the format that `nft` keeps in the set's user data. The kernel does not read it.
//!
//! The type `integer` has no size, so without this `nft list ruleset` could not take apart a key that holds the result
//! of `numgen`. Each column is described by an expression of its type.

use litek8s_nft::{Data, Family, Field, SetType};

/// `NFTNL_UDATA_SET_KEYBYTEORDER`, `_KEY_TYPEOF` and `_DATA_TYPEOF`.
const KEY_BYTE_ORDER: u8 = 0;
const KEY_TYPEOF: u8 = 3;
const DATA_TYPEOF: u8 = 4;

/// The numbers of `nft`'s kinds of expressions (`enum expr_types`).
const VERDICT: u32 = 1;
const PAYLOAD: u32 = 7;
const META: u32 = 9;
const CONCATENATION: u32 = 13;
const NUMGEN: u32 = 23;

pub(super) fn type_of(kind: &SetType) -> Vec<u8> {
    let host_order = u32::from(kind.key == [Field::Index]);
    let mut bytes =
        [item(KEY_BYTE_ORDER, &host_order.to_ne_bytes()), item(KEY_TYPEOF, &columns(&kind.key))].concat();
    match &kind.data {
        Data::None => {}
        Data::Verdict => bytes.extend(item(DATA_TYPEOF, &expression(VERDICT, &[]))),
        Data::Fields(fields) => bytes.extend(item(DATA_TYPEOF, &columns(fields))),
    }
    bytes
}

fn columns(fields: &[Field]) -> Vec<u8> {
    match fields {
        [field] => column(*field),
        fields => expression(CONCATENATION, &numbered(fields.iter().map(|field| column(*field)))),
    }
}

fn column(field: Field) -> Vec<u8> {
    // For a payload: the header and its field. For `meta`: the key. For `numgen`: type, modulus and offset.
    let (kind, parameters): (u32, &[u32]) = match field {
        Field::Address(Family::V4) => (PAYLOAD, &[12, 12]),
        Field::Address(Family::V6) => (PAYLOAD, &[13, 9]),
        Field::Port => (PAYLOAD, &[11, 2]),
        Field::Hardware => (PAYLOAD, &[17, 2]),
        Field::Protocol => (META, &[16]),
        Field::Mark => (META, &[3]),
        Field::Interface => (META, &[7]),
        Field::Index => (NUMGEN, &[1, 1, 0]),
    };
    expression(kind, &numbered(parameters.iter().map(|number| number.to_ne_bytes().to_vec())))
}

fn expression(kind: u32, details: &[u8]) -> Vec<u8> {
    [item(0, &kind.to_ne_bytes()), item(1, details)].concat()
}

/// These values as items of the types 0, 1, 2 and so on.
fn numbered(values: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    values.zip(0..).flat_map(|(value, kind)| item(kind, &value)).collect()
}

/// A type, a length and a value. Five columns, the most that a key has, take less than 150 bytes.
fn item(kind: u8, value: &[u8]) -> Vec<u8> {
    [&[kind, u8::try_from(value.len()).unwrap_or(u8::MAX)], value].concat()
}
