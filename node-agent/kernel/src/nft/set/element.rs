//! The elements of sets, to and from netlink attributes (`NFTA_SET_ELEM_…`).
//!
//! A range over a single column is two elements for the kernel: its first value, and the value behind its last one,
//! which a range up to the highest value lacks. A range over several columns is one element with two keys.

use litek8s_nft::{Data, Datum, Elements, Key, SetType, Value};

use super::has_key_ends;
use crate::nft::constants::INTERVAL_END;
use crate::nft::datum::{End, extend, octets, read_data, read_verdict, write_verdict};
use crate::wire::{Attributes, Writer};

/// Writes one element into a list of elements.
pub(in crate::nft) fn write(writer: &mut Writer, kind: &SetType, key: &[Datum], value: &Value) {
    let put = |writer: &mut Writer, attribute: u16, data: &[Datum], end: End| {
        writer.nest(attribute, |writer| writer.attribute(1, |writer| extend(&mut writer.bytes, data, end)));
    };
    writer.nest(1, |writer| {
        put(writer, 1, key, End::First);
        if has_key_ends(kind) {
            put(writer, 10, key, End::Last);
        }
        match value {
            Value::None => {}
            Value::Verdict(verdict) => writer.nest(2, |writer| write_verdict(writer, verdict)),
            Value::Data(data) => put(writer, 2, data, End::First),
        }
    });
    if kind.interval
        && let [range] = key
        && let Some(behind) = step(octets(*range, End::Last), u8::overflowing_add)
    {
        writer.nest(1, |writer| {
            writer.nest(1, |writer| writer.put(1, &behind));
            writer.be32(3, INTERVAL_END);
        });
    }
}

/// Adds or subtracts one from a number in network byte order; `None` if that overflows.
fn step(mut number: Vec<u8>, by: fn(u8, u8) -> (u8, bool)) -> Option<Vec<u8>> {
    let overflows = number.iter_mut().rev().all(|byte| {
        let (result, carry) = by(*byte, 1);
        *byte = result;
        carry
    });
    (!overflows).then_some(number)
}

/// Collects the elements of one set from a dump.
pub(in crate::nft) struct Collector<'a> {
    kind: &'a SetType,
    elements: Vec<(Key, Value)>,
    /// The bounds of ranges over a single column. The first value of a range has the element's value.
    bounds: Vec<(Vec<u8>, Option<Value>)>,
    foreign: bool,
}

impl<'a> Collector<'a> {
    pub(in crate::nft) fn new(kind: &'a SetType) -> Self {
        Self { kind, elements: Vec::new(), bounds: Vec::new(), foreign: false }
    }

    pub(in crate::nft) fn push(&mut self, element: Attributes<'_>) {
        self.foreign |= self.read(element).is_none();
    }

    fn read(&mut self, element: Attributes<'_>) -> Option<()> {
        let first = element.nest(1)?.get(1)?;
        if self.kind.interval && !has_key_ends(self.kind) {
            let ends = element.be32(3).is_some_and(|flags| flags & INTERVAL_END != 0);
            let value = if ends { None } else { Some(self.value(element)?) };
            self.bounds.push((first.to_vec(), value));
        } else {
            let last = element.nest(10).and_then(|key| key.get(1)).unwrap_or(first);
            let read = (read_data(&self.kind.key, first, last)?, self.value(element)?);
            self.elements.push(read);
        }
        Some(())
    }

    fn value(&self, element: Attributes<'_>) -> Option<Value> {
        match &self.kind.data {
            Data::None => Some(Value::None),
            Data::Verdict => read_verdict(element.nest(2)?).map(Value::Verdict),
            Data::Fields(fields) => {
                let bytes = element.nest(2)?.get(1)?;
                read_data(fields, bytes, bytes).map(Value::Data)
            }
        }
    }

    /// The elements; `None` if the model cannot express one of them, such as a catch-all.
    pub(in crate::nft) fn finish(mut self) -> Option<Elements> {
        // Where one range ends and the next begins, the end sorts first.
        self.bounds.sort();
        let mut bounds = self.bounds.into_iter().peekable();
        while let Some((first, value)) = bounds.next() {
            let Some(value) = value else { continue };
            let last = match bounds.peek() {
                Some((behind, None)) => step(behind.clone(), u8::overflowing_sub)?,
                Some((_, Some(_))) => return None,
                None => vec![u8::MAX; first.len()],
            };
            self.elements.push((read_data(&self.kind.key, &first, &last)?, value));
        }
        (!self.foreign).then(|| self.elements.into_iter().collect())
    }
}
