//! Turns expressions back into a rule by executing them symbolically: it tracks what each register holds, and an
//! expression that uses registers becomes a match or a statement.
//!
//! It accepts more than `compile` writes, since `nft` and earlier releases choose other registers and repeat tests.
//! Every `None` means that the model cannot express the rule.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use litek8s_nft::{
    CtState, CtStatus, Datum, Family, Field, Match, Nat, Rule, Selector, Statement, Test, network_between,
};

use super::{
    CT_MARK, CT_STATE, CT_STATUS, DESTINATION_PORT, DESTINATION_TYPE, ETHERNET, Expression, FAMILY,
    ICMP_TYPE, LINK_TYPE, LOCAL, MARK, Origin, REJECTS, Register, SOURCE_PORT, SOURCE_TYPE, family_of, icmp,
    numbered_family, selector, words,
};
use crate::nft::datum::read_datum;
use crate::wire::read_address;

pub(super) fn decompile(program: Vec<Expression>) -> Option<Rule> {
    let mut machine = Machine {
        rule: Rule::new([], []),
        registers: BTreeMap::new(),
        pending: None,
        family: None,
        ethernet: false,
    };
    program.into_iter().try_for_each(|expression| machine.step(expression))?;
    machine.settle(&[])?;
    Some(machine.rule)
}

/// The symbolic content of a register.
enum Held {
    Loaded(Origin),
    /// A loaded value after `& mask ^ xor`.
    Masked(Origin, Vec<u8>, Vec<u8>),
    Constant(Vec<u8>),
    /// The value of a key in a map.
    Mapped(Vec<Selector>, String),
}

struct Machine {
    rule: Rule,
    /// What was loaded and not yet used.
    registers: BTreeMap<Register, Held>,
    /// A test of the family that is either a match of its own, or implied by the next selector.
    pending: Option<Family>,
    /// The family that the rule is restricted to so far.
    family: Option<Family>,
    /// Whether the link was tested for Ethernet, which the next selector has to imply.
    ethernet: bool,
}

impl Machine {
    fn step(&mut self, expression: Expression) -> Option<()> {
        match expression {
            Expression::Load(register, origin) => self.hold(register, Held::Loaded(origin)),
            Expression::Constant(register, value) => self.hold(register, Held::Constant(value)),
            Expression::Bitwise { register, mask, xor } => {
                let Held::Loaded(origin) = self.registers.remove(&register)? else { return None };
                self.hold(register, Held::Masked(origin, mask, xor))
            }
            Expression::Compare { register, first, last, negated } => {
                self.compare(register, &first, &last, negated)
            }
            Expression::Member { key, set, negated } => {
                let key = self.take_columns(key)?;
                self.condition(&key.clone(), Test::Member(key, set), negated)
            }
            Expression::Map { key, map, into } => {
                let key = self.take_columns(key)?;
                self.settle(&key)?;
                match into {
                    Some(register) => self.hold(register, Held::Mapped(key, map)),
                    None => self.statement(Statement::VerdictMap(key, map)),
                }
            }
            Expression::Update { key, set, value, milliseconds } => {
                // The value may follow the key without a gap, so it is taken first.
                let value = value.map_or(Some(Vec::new()), |register| self.take_columns(register))?;
                let key = self.take_columns(key)?;
                self.settle(&[key.as_slice(), value.as_slice()].concat())?;
                self.statement(Statement::Update {
                    set,
                    key,
                    value,
                    timeout: Duration::from_millis(milliseconds),
                })
            }
            Expression::Store(origin, register) => self.store(origin, register),
            Expression::Nat { destination, family, address, port, fully_random } => {
                let to = self.take_target(family, address, port)?;
                match (destination, fully_random) {
                    (true, true) => None,
                    (true, false) => self.statement(Statement::Dnat(to)),
                    (false, _) => self.statement(Statement::Snat { to, fully_random }),
                }
            }
            Expression::Masquerade { fully_random } => self.statement(Statement::Masquerade { fully_random }),
            Expression::Reject(kind, code) => {
                let (with, ..) = REJECTS.iter().find(|known| (known.1, known.2) == (kind, code))?;
                self.statement(Statement::Reject(*with))
            }
            Expression::Verdict(verdict) => self.statement(verdict.into()),
            Expression::Counter => self.statement(Statement::Counter),
            Expression::Notrack => self.statement(Statement::Notrack),
            Expression::Limit { .. }
            | Expression::Log { .. }
            | Expression::RouteMss(_)
            | Expression::HostToNetwork(_)
            | Expression::StoreMss(_)
            | Expression::Forward(_) => None,
        }
    }

    fn hold(&mut self, register: Register, held: Held) -> Option<()> {
        self.registers.insert(register, held).is_none().then_some(())
    }

    fn compare(&mut self, register: Register, first: &[u8], last: &[u8], negated: bool) -> Option<()> {
        let exact = (first == last).then_some(first);
        let held = self.registers.remove(&register)?;
        match (&held, exact) {
            (Held::Loaded(FAMILY), Some(&[number])) => {
                let family = numbered_family(number.into())?;
                if negated {
                    return self.condition(&[], Test::Family(family), true);
                }
                self.flush_pending()?;
                (self.pending, self.family) = (Some(family), Some(family));
                Some(())
            }
            (Held::Loaded(LINK_TYPE), Some(kind)) if kind == ETHERNET && !negated => {
                self.ethernet = true;
                Some(())
            }
            (Held::Loaded(ICMP_TYPE), Some(&[kind])) => {
                let family = self.family?;
                let implied = [Test::Family(family).into(), Match::protocol(icmp(family))];
                let before = self.rule.matches.strip_suffix(&implied)?.len();
                self.rule.matches.truncate(before);
                self.condition(&[], Test::IcmpType(family, kind), negated)
            }
            (Held::Loaded(SOURCE_TYPE), Some(kind)) if kind == LOCAL => {
                self.condition(&[], Test::LocalSource, negated)
            }
            (Held::Loaded(Origin::ReversePath), Some(&[exists @ (0 | 1), 0, 0, 0])) => {
                self.condition(&[], Test::ReversePath, negated == (exists == 1))
            }
            (Held::Loaded(DESTINATION_TYPE), Some(kind)) if kind == LOCAL => {
                self.condition(&[], Test::LocalDestination, negated)
            }
            (Held::Masked(origin @ (CT_STATE | CT_STATUS), mask, xor), Some(&[0, 0, 0, 0]))
                if is_zero(xor) =>
            {
                let bits = number(mask)?;
                let test = if *origin == CT_STATE {
                    Test::CtState(CtState(bits))
                } else {
                    Test::CtStatus(CtStatus(bits))
                };
                self.condition(&[], test, !negated)
            }
            (Held::Masked(origin, mask, xor), Some(address))
                if is_zero(xor) && !matches!(*origin, MARK | CT_MARK) =>
            {
                let selector = selector(*origin)?;
                self.condition(
                    &[selector],
                    Test::Is(selector, network(selector.field(), address, mask)?),
                    negated,
                )
            }
            (Held::Loaded(origin), Some(prefix))
                if prefix.len() < libc::IFNAMSIZ
                    && let Some(link) = selector(*origin).filter(|one| one.field() == Field::Interface) =>
            {
                self.condition(&[], Test::Prefix(link, str::from_utf8(prefix).ok()?.to_owned()), negated)
            }
            _ => {
                let selector = column(&held)?;
                self.condition(
                    &[selector],
                    Test::Is(selector, read_datum(selector.field(), first, last)?),
                    negated,
                )
            }
        }
    }

    fn store(&mut self, into: Origin, register: Register) -> Option<()> {
        let port = |bytes: &[u8]| bytes.try_into().ok().map(u16::from_be_bytes);
        let statement = match (into, self.registers.remove(&register)?) {
            (MARK, Held::Masked(MARK, keep, value)) => {
                Statement::SetMark { mask: !number(&keep)?, value: number(&value)? }
            }
            (CT_MARK, Held::Masked(CT_MARK, keep, value)) => {
                Statement::SetCtMark { mask: !number(&keep)?, value: number(&value)? }
            }
            (SOURCE_PORT, Held::Constant(value)) => Statement::SetUdpSourcePort(port(&value)?),
            (DESTINATION_PORT, Held::Constant(value)) => Statement::SetUdpDestinationPort(port(&value)?),
            _ => return None,
        };
        self.statement(statement)
    }

    /// Takes the columns out of the consecutive registers that begin with `register`.
    fn take_columns(&mut self, mut register: Register) -> Option<Vec<Selector>> {
        let mut columns = Vec::new();
        while let Some(held) = self.registers.remove(&register) {
            let selector = column(&held)?;
            register += words(selector.field());
            columns.push(selector);
        }
        (!columns.is_empty()).then_some(columns)
    }

    fn take_target(&mut self, family: Family, address: Register, port: Option<Register>) -> Option<Nat> {
        let to = match (self.registers.remove(&address)?, port) {
            (Held::Constant(address), None) => Nat::Address(read_address(&address)?),
            (Held::Constant(address), Some(port)) => {
                let Held::Constant(port) = self.registers.remove(&port)? else { return None };
                Nat::Socket(SocketAddr::new(
                    read_address(&address)?,
                    u16::from_be_bytes(port.try_into().ok()?),
                ))
            }
            (Held::Mapped(key, map), None) => Nat::AddressMap(family, key, map),
            (Held::Mapped(key, map), Some(port)) if port == address + words(Field::Address(family)) => {
                Nat::SocketMap(family, key, map)
            }
            _ => return None,
        };
        (to.family() == family).then_some(to)
    }

    /// Accounts for the tests that precede the use of these columns. No register may be left unused.
    fn settle(&mut self, columns: &[Selector]) -> Option<()> {
        let family = family_of(columns);
        if family == self.pending {
            self.pending = None;
        }
        self.flush_pending()?;
        // Conntrack checks the family itself, while the offsets in an IP header mean nothing without a test.
        let in_header =
            columns.iter().any(|column| matches!(column, Selector::Source(_) | Selector::Destination(_)));
        let ethernet = std::mem::take(&mut self.ethernet);
        let tested =
            (!in_header || family == self.family) && ethernet == columns.contains(&Selector::HardwareSource);
        (tested && self.registers.is_empty()).then_some(())
    }

    fn flush_pending(&mut self) -> Option<()> {
        self.pending.take().map_or(Some(()), |family| self.push_match(Test::Family(family).into()))
    }

    fn condition(&mut self, columns: &[Selector], test: Test, negated: bool) -> Option<()> {
        self.settle(columns)?;
        self.push_match(Match { test, negated })
    }

    /// In the model no match follows a statement.
    fn push_match(&mut self, condition: Match) -> Option<()> {
        self.rule.statements.is_empty().then(|| self.rule.matches.push(condition))
    }

    fn statement(&mut self, statement: Statement) -> Option<()> {
        self.settle(&[])?;
        self.rule.statements.push(statement);
        Some(())
    }
}

/// The property that a register holds.
fn column(held: &Held) -> Option<Selector> {
    match held {
        Held::Loaded(origin) => selector(*origin),
        Held::Masked(MARK, mask, xor) if is_zero(xor) => number(mask).map(Selector::Mark),
        Held::Masked(CT_MARK, mask, xor) if is_zero(xor) => number(mask).map(Selector::CtMark),
        Held::Masked(..) | Held::Constant(_) | Held::Mapped(..) => None,
    }
}

/// The addresses that equal `address` under `mask`, if they are a network.
fn network(field: Field, address: &[u8], mask: &[u8]) -> Option<Datum> {
    let last: Vec<u8> = address.iter().zip(mask).map(|(byte, mask)| byte | !mask).collect();
    let network = network_between(read_address(address)?, read_address(&last)?)?;
    let datum = Datum::from(network);
    (Some(network.netmask()) == read_address(mask) && datum.field() == field).then_some(datum)
}

fn number(bytes: &[u8]) -> Option<u32> {
    bytes.try_into().ok().map(u32::from_ne_bytes)
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}
