//! What `nft` keeps in a set's user data, and needs to list the elements. The kernel does not read it.
//!
//! Without its byte order a single mark is listed with its bytes swapped. And the type `integer` has no size, so a key
//! that holds the result of `numgen` can be taken apart only by `typeof`: an expression for each column.

use litek8s_nft::{Data, Family, Field, SetType};

/// `NFTNL_UDATA_SET_KEYBYTEORDER`, `_DATABYTEORDER`, `_KEY_TYPEOF` and `_DATA_TYPEOF`.
const KEY_BYTE_ORDER: u8 = 0;
const DATA_BYTE_ORDER: u8 = 1;
const KEY_TYPEOF: u8 = 3;
const DATA_TYPEOF: u8 = 4;

/// The numbers of `nft`'s kinds of expressions (`enum expr_types`).
const VERDICT: u32 = 1;
const PAYLOAD: u32 = 7;
const META: u32 = 9;
const CONCATENATION: u32 = 13;
const NUMGEN: u32 = 23;

/// `BYTEORDER_HOST_ENDIAN`
const HOST_ORDER: [u8; 4] = 1_u32.to_ne_bytes();

/// The user data of a set; empty if `nft` needs none.
pub(super) fn describe(kind: &SetType) -> Vec<u8> {
    let in_host_order = |fields: &[Field]| matches!(fields, [Field::Mark | Field::Index | Field::Interface]);
    let mut bytes = Vec::new();
    if in_host_order(&kind.key) {
        bytes.extend(item(KEY_BYTE_ORDER, &HOST_ORDER));
    }
    if matches!(&kind.data, Data::Fields(fields) if in_host_order(fields)) {
        bytes.extend(item(DATA_BYTE_ORDER, &HOST_ORDER));
    }
    if kind.needs_typeof() {
        bytes.extend(type_of(kind));
    }
    bytes
}

fn type_of(kind: &SetType) -> Vec<u8> {
    let mut bytes = item(KEY_TYPEOF, &columns(&kind.key));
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
