//! Encodes changes of a table as netlink messages.

use litek8s_nft::{Base, Change, Elements, Key, SetType, Value};

use super::constants::{SUBSYSTEM, message, verdict};
use super::dialect::Dialect;
use super::expression::write_rule;
use super::set::{element, write_type};
use crate::wire::{NLM_F_APPEND, NLM_F_CREATE, NLM_F_EXCL, NLM_F_REQUEST, Writer};

/// The size in bytes at which a list of elements continues in another message. A netlink attribute has to stay below
/// 64 KiB, and an element takes less than 1 KiB.
const LIST_SIZE: usize = 60 << 10;

/// A message of a transaction, kept so that the kernel's error can be traced to the change or element it is about.
pub(super) struct Sent<'a> {
    pub(super) change: &'a Change,
    /// Where the message begins in the batch.
    pub(super) start: usize,
    /// The offset of each element within the message, with its key and value.
    pub(super) elements: Vec<(usize, &'a Key, &'a Value)>,
}

/// Appends changes to a batch. The sequence number of a message is one more than its index in `sent`.
pub(super) struct Encoder<'a> {
    pub(super) table: &'a str,
    pub(super) dialect: Dialect,
    pub(super) writer: Writer,
    pub(super) sent: Vec<Sent<'a>>,
}

impl<'a> Encoder<'a> {
    /// Writes the messages of one change.
    pub(super) fn change(&mut self, change: &'a Change) {
        const NEW: u16 = NLM_F_CREATE | NLM_F_EXCL;
        match change {
            Change::AddTable => self.message(change, message::NEW_TABLE, NEW, |_| {}),
            Change::DeleteTable => self.message(change, message::DELETE_TABLE, 0, |_| {}),
            Change::AddSet(name, kind) => self.message(change, message::NEW_SET, NEW, |writer| {
                writer.string(2, name);
                write_type(writer, kind);
            }),
            Change::DeleteSet(name) => {
                self.message(change, message::DELETE_SET, 0, |writer| writer.string(2, name))
            }
            Change::AddElements(name, kind, elements) | Change::DeleteElements(name, kind, elements) => {
                self.elements(change, name, kind, elements);
            }
            Change::AddChain(name, base) => {
                let device = self.dialect.device(name);
                self.message(change, message::NEW_CHAIN, NEW, |writer| {
                    write_chain(writer, name, *base, device)
                });
            }
            Change::DeleteChain(name) => {
                self.message(change, message::DELETE_CHAIN, 0, |writer| writer.string(3, name));
            }
            // Without a rule handle the kernel deletes all rules of the chain.
            Change::FlushChain(name) => {
                self.message(change, message::DELETE_RULE, 0, |writer| writer.string(2, name));
            }
            Change::AddRule(chain, rule) => {
                self.message(change, message::NEW_RULE, NLM_F_CREATE | NLM_F_APPEND, |writer| {
                    writer.string(2, chain);
                    writer.nest(4, |writer| write_rule(writer, rule));
                });
            }
        }
    }

    /// Writes the fixed rules of the chain that `change` has added or flushed, if it has any.
    pub(super) fn fixed_rules(&mut self, change: &'a Change, chain: &str) {
        for program in self.dialect.fixed_rules(chain).into_iter().flatten() {
            self.message(change, message::NEW_RULE, NLM_F_CREATE | NLM_F_APPEND, |writer| {
                writer.string(2, chain);
                writer.nest(4, |writer| program.write(writer));
            });
        }
    }

    /// The sequence number of the last message.
    pub(super) fn sequence(&self) -> u32 {
        u32::try_from(self.sent.len()).unwrap_or(u32::MAX)
    }

    /// Writes one message. In every kind of message, the first attribute is the table's name.
    fn message(&mut self, change: &'a Change, kind: u16, flags: u16, body: impl FnOnce(&mut Writer)) {
        self.sent.push(Sent { change, start: self.writer.bytes.len(), elements: Vec::new() });
        let (table, family, sequence) = (self.table, self.dialect.family(), self.sequence());
        self.writer.message(SUBSYSTEM << 8 | kind, NLM_F_REQUEST | flags, sequence, (family, 0), |writer| {
            writer.string(1, table);
            body(writer);
        });
    }

    fn elements(&mut self, change: &'a Change, set: &str, kind: &SetType, elements: &'a Elements) {
        let adding = matches!(change, Change::AddElements(..));
        let (verb, flags) =
            if adding { (message::NEW_ELEMENTS, NLM_F_CREATE) } else { (message::DELETE_ELEMENTS, 0) };
        let mut rest = elements.iter().peekable();
        while rest.peek().is_some() {
            let start = self.writer.bytes.len();
            let mut places = Vec::new();
            self.message(change, verb, flags, |writer| {
                writer.string(2, set);
                writer.nest(3, |writer| {
                    while let Some((key, value)) = rest.next_if(|_| writer.bytes.len() - start < LIST_SIZE) {
                        places.push((writer.bytes.len() - start, key, value));
                        element::write(writer, kind, key, if adding { value } else { &Value::None });
                    }
                });
            });
            if let Some(sent) = self.sent.last_mut() {
                sent.elements = places;
            }
        }
    }
}

fn write_chain(writer: &mut Writer, name: &str, base: Option<Base>, device: Option<&str>) {
    writer.string(3, name);
    if let Some(base) = base {
        writer.nest(4, |writer| {
            writer.be32(1, base.hook as u32);
            writer.put(2, &base.priority.to_be_bytes());
            if let Some(device) = device {
                writer.string(3, device);
            }
        });
        writer.put(5, &verdict::ACCEPT.to_be_bytes());
        writer.string(7, base.kind.name());
    }
}
