//! Reads a table from the kernel into the model.
//!
//! A table takes several dumps, so the result is consistent only if nobody changed the table meanwhile. The caller
//! checks that. Transactions on other tables may go on: waiting for a pause in them could take for ever.

use std::collections::{BTreeMap, HashSet};
use std::io::ErrorKind;

use litek8s_nft::{Base, Chain, ChainType, Elements, Hook, Rule, SetType, Table};

use super::constants::{CHAIN_BINDING, SUBSYSTEM, TABLE_DORMANT, message, set_flag, verdict};
use super::dialect::Dialect;
use super::expression::{Program, read_rule};
use super::set::element::Collector;
use super::set::read_type;
use crate::KernelError;
use crate::wire::{Attributes, NLM_F_DUMP, NLM_F_REQUEST, NetfilterSocket, Received, Writer};

/// How often a read is attempted while what it reads keeps changing.
pub(super) const ATTEMPTS: usize = 20;

/// The table with this name, or `None` if there is none.
pub(super) fn read_table(
    socket: &mut NetfilterSocket,
    dialect: Dialect,
    name: &str,
) -> Result<Option<Table>, KernelError> {
    socket.discard_answers();
    let family = dialect.family();
    let get = request(message::GET_TABLE, 0, family, &[name]);
    let flags = socket.get(&get, "nftables table", |message| message.attributes().be32(2))?;
    let Some(flags) = flags else { return Ok(None) };
    let mut table = Table::new(name);
    let chains = list(socket, message::GET_CHAIN, family, name, |chain| {
        let bound = chain.be32(10).is_some_and(|flags| flags & CHAIN_BINDING != 0);
        let base = chain
            .nest(4)
            .map(|_| read_base(chain).filter(|_| flags & TABLE_DORMANT == 0).unwrap_or(Base::FOREIGN));
        Some((chain.string(3).filter(|_| !bound)?.to_owned(), Chain { base, rules: Vec::new() }))
    })?;
    table.chains.extend(chains);
    let rules = list(socket, message::GET_RULE, family, name, |rule| {
        Some((rule.string(2)?.to_owned(), rule.get(4).unwrap_or_default().to_vec()))
    })?;
    let mut by_chain = BTreeMap::<String, Vec<Vec<u8>>>::new();
    for (chain, expressions) in rules {
        by_chain.entry(chain).or_default().push(expressions);
    }
    for (name, chain) in &mut table.chains {
        chain.rules = read_rules(dialect, name, &by_chain.remove(name).unwrap_or_default());
    }
    for (set, kind) in read_types(socket, family, name)? {
        let elements = if kind.dynamic.is_some() {
            Some(Elements::new())
        } else {
            read_elements(socket, family, name, &set, &kind)?
        };
        let read = elements.map_or(SetType::FOREIGN.into(), |elements| litek8s_nft::Set { kind, elements });
        table.sets.insert(set, read);
    }
    Ok(Some(table))
}

/// The rules of a chain. To the model, a chain with fixed rules is empty while it has exactly those.
fn read_rules(dialect: Dialect, chain: &str, rules: &[Vec<u8>]) -> Vec<Rule> {
    let rules = rules.iter().map(|expressions| Attributes(expressions));
    let Some(fixed) = dialect.fixed_rules(chain) else {
        return rules.map(|rule| read_rule(rule).unwrap_or(Rule::FOREIGN)).collect();
    };
    if rules.map(Program::read).eq(fixed.into_iter().map(Some)) { Vec::new() } else { vec![Rule::FOREIGN] }
}

/// The named sets of a table. An anonymous set is part of a rule, and goes with it.
pub(super) fn read_types(
    socket: &mut NetfilterSocket,
    family: u8,
    table: &str,
) -> Result<Vec<(String, SetType)>, KernelError> {
    list(socket, message::GET_SET, family, table, |set| {
        let anonymous = set.be32(3).is_some_and(|flags| flags & set_flag::ANONYMOUS != 0);
        Some((set.string(2).filter(|_| !anonymous)?.to_owned(), read_type(set).unwrap_or(SetType::FOREIGN)))
    })
}

/// The elements of a set; `None` if the model cannot express them.
pub(super) fn read_elements(
    socket: &mut NetfilterSocket,
    family: u8,
    table: &str,
    set: &str,
    kind: &SetType,
) -> Result<Option<Elements>, KernelError> {
    if kind.key.is_empty() {
        return Ok(None);
    }
    let request = request(message::GET_ELEMENTS, NLM_F_DUMP, family, &[table, set]);
    for _ in 0..ATTEMPTS {
        let (mut collector, mut seen, mut repeats) = (Collector::new(kind), HashSet::new(), false);
        // The kernel calls this dump interrupted after any transaction, but its position counts only this set's elements.
        dump(socket, &request, |message| {
            for (_, element) in message.attributes().nest(3).into_iter().flatten() {
                repeats |= kind.dynamic.is_none() && !seen.insert(element.to_vec());
                collector.push(Attributes(element));
            }
        })?;
        // The kernel resizes a hash table some time after the transaction. That reorders the elements, so a dump which
        // it overlaps lists some twice and misses others.
        if !repeats {
            return Ok(collector.finish());
        }
    }
    Err(KernelError::Interrupted("nftables"))
}

/// What `read` makes of each chain, rule or set of a table.
pub(super) fn list<T>(
    socket: &mut NetfilterSocket,
    kind: u16,
    family: u8,
    table: &str,
    read: impl Fn(Attributes<'_>) -> Option<T>,
) -> Result<Vec<T>, KernelError> {
    // The kernel lists the chains of all tables, whatever the request names.
    collect(socket, &request(kind, NLM_F_DUMP, family, &[table]), |message| {
        Some(message.attributes()).filter(|attributes| attributes.string(1) == Some(table)).and_then(&read)
    })
}

/// What `read` makes of each message of a dump that no transaction interrupted.
pub(super) fn collect<T>(
    socket: &mut NetfilterSocket,
    request: &Writer,
    read: impl Fn(&Received<'_>) -> Option<T>,
) -> Result<Vec<T>, KernelError> {
    for _ in 0..ATTEMPTS {
        let mut found = Vec::new();
        if dump(socket, request, |message| found.extend(read(message)))? {
            return Ok(found);
        }
    }
    Err(KernelError::Interrupted("nftables"))
}

/// Returns whether the dump was not interrupted. What does not exist is listed as empty.
pub(super) fn dump(
    socket: &mut NetfilterSocket,
    request: &Writer,
    each: impl FnMut(&Received<'_>),
) -> Result<bool, KernelError> {
    match socket.dump(request, "nftables", each) {
        Err(KernelError::Refused { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(true),
        dumped => dumped,
    }
}

/// A request whose attributes are these names: of a table, and of an object in it.
pub(super) fn request(kind: u16, flags: u16, family: u8, names: &[&str]) -> Writer {
    let mut writer = Writer::default();
    writer.message(SUBSYSTEM << 8 | kind, NLM_F_REQUEST | flags, 1, (family, 0), |writer| {
        names.iter().zip(1..).for_each(|(name, attribute)| writer.string(attribute, name));
    });
    writer
}

/// The type, hook and priority of a base chain, and whether its policy is accept.
pub(super) fn read_hook(chain: Attributes<'_>) -> Option<(Base, bool)> {
    let hook = chain.nest(4)?;
    let base = Base {
        kind: ChainType::named(chain.string(7)?),
        hook: Hook::numbered(hook.be32(1)?)?,
        priority: hook.be32(2)?.cast_signed(),
    };
    Some((base, chain.be32(5)?.cast_signed() == verdict::ACCEPT))
}

fn read_base(chain: Attributes<'_>) -> Option<Base> {
    read_hook(chain).and_then(|(base, accepts)| accepts.then_some(base))
}
