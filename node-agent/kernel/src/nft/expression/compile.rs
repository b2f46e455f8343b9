//! Turns a rule into expressions. Each match and statement begins again at the first register.

use litek8s_nft::{Datum, Family, Field, Match, Nat, Rule, Selector, Statement, Test, network_between};

use super::{
    CT_MARK, CT_STATE, CT_STATUS, DESTINATION_PORT, DESTINATION_TYPE, ETHERNET, Expression, FAMILY,
    ICMP_TYPE, LINK_TYPE, LOCAL, MARK, Origin, PROTOCOL, REJECTS, Register, SOURCE_PORT, SOURCE_TYPE,
    family_number, family_of, icmp, origin, words,
};
use crate::nft::datum::{End, octets};

pub(super) fn compile(rule: &Rule) -> Vec<Expression> {
    let mut program = Program { expressions: Vec::new(), family: None };
    rule.matches.iter().for_each(|condition| program.condition(condition));
    rule.statements.iter().for_each(|statement| program.statement(statement));
    program.expressions
}

struct Program {
    expressions: Vec<Expression>,
    /// The family that was tested for on behalf of an earlier selector.
    family: Option<Family>,
}

impl Program {
    fn condition(&mut self, condition: &Match) {
        let negated = condition.negated;
        match &condition.test {
            Test::Is(selector, datum) => {
                self.load(&[*selector]);
                self.compare(*datum, negated);
            }
            Test::Prefix(selector, prefix) => self.test(origin(*selector), prefix.as_bytes(), negated),
            Test::Member(key, set) => {
                self.load(key);
                self.push(Expression::Member { key: 0, set: set.clone(), negated });
            }
            Test::Family(family) => {
                self.test(FAMILY, &[family_number(*family)], negated);
                // The next selector gets a test of its own, or this one would be read back as part of it.
                self.family = None;
            }
            Test::IcmpType(family, kind) => {
                self.test(FAMILY, &[family_number(*family)], false);
                self.family = Some(*family);
                self.test(PROTOCOL, &[icmp(*family)], false);
                self.test(ICMP_TYPE, &[*kind], negated);
            }
            Test::LocalSource => self.test(SOURCE_TYPE, &LOCAL, negated),
            Test::LocalDestination => self.test(DESTINATION_TYPE, &LOCAL, negated),
            Test::ReversePath => self.test(Origin::ReversePath, &[u8::from(!negated), 0, 0, 0], false),
            Test::CtState(states) => self.any_bit(CT_STATE, states.0, negated),
            Test::CtStatus(status) => self.any_bit(CT_STATUS, status.0, negated),
        }
    }

    fn statement(&mut self, statement: &Statement) {
        match statement {
            Statement::Verdict(verdict) => self.push(Expression::Verdict(verdict.clone())),
            Statement::VerdictMap(key, map) => {
                self.load(key);
                self.push(Expression::Map { key: 0, map: map.clone(), into: None });
            }
            Statement::Counter => self.push(Expression::Counter),
            Statement::SetMark { mask, value } => self.set_bits(MARK, *mask, *value),
            Statement::SetCtMark { mask, value } => self.set_bits(CT_MARK, *mask, *value),
            Statement::SetUdpSourcePort(port) => self.set_port(SOURCE_PORT, *port),
            Statement::SetUdpDestinationPort(port) => self.set_port(DESTINATION_PORT, *port),
            Statement::Dnat(to) => self.nat(true, to, false),
            Statement::Snat { to, fully_random } => self.nat(false, to, *fully_random),
            Statement::Masquerade { fully_random } => {
                self.push(Expression::Masquerade { fully_random: *fully_random })
            }
            Statement::Reject(with) => {
                let numbers = REJECTS.iter().filter(|(known, ..)| known == with);
                self.expressions.extend(numbers.map(|(_, kind, code)| Expression::Reject(*kind, *code)));
            }
            Statement::Notrack => self.push(Expression::Notrack),
            Statement::Update { set, key, value, timeout } => {
                self.load(&[key.as_slice(), value.as_slice()].concat());
                let behind_key: Register = key.iter().map(|selector| words(selector.field())).sum();
                let value = (!value.is_empty()).then_some(behind_key);
                let milliseconds = timeout.as_secs().saturating_mul(1000);
                self.push(Expression::Update { key: 0, set: set.clone(), value, milliseconds });
            }
        }
    }

    /// Loads columns into consecutive registers, after testing that the packet has the headers they are in: a table of
    /// family `inet` sees both IP versions and every kind of link.
    fn load(&mut self, columns: &[Selector]) {
        if let Some(family) = family_of(columns).filter(|family| self.family != Some(*family)) {
            self.test(FAMILY, &[family_number(family)], false);
            self.family = Some(family);
        }
        if columns.contains(&Selector::HardwareSource) {
            self.test(LINK_TYPE, &ETHERNET, false);
        }
        let mut register = 0;
        for selector in columns {
            self.push(Expression::Load(register, origin(*selector)));
            if let Selector::Mark(mask) | Selector::CtMark(mask) = *selector
                && mask != u32::MAX
            {
                self.bitwise(register, mask, 0);
            }
            register += words(selector.field());
        }
    }

    /// Compares the first register. A network is compared under its mask, so that `nft list` shows a prefix.
    fn compare(&mut self, datum: Datum, negated: bool) {
        let (first, mut last) = (octets(datum, End::First), octets(datum, End::Last));
        if let Datum::Addresses(from, to) = datum
            && from != to
            && let Some(network) = network_between(from, to)
        {
            let mask = octets(network.netmask().into(), End::First);
            self.push(Expression::Bitwise { register: 0, xor: vec![0; mask.len()], mask });
            last.clone_from(&first);
        }
        self.push(Expression::Compare { register: 0, first, last, negated });
    }

    fn nat(&mut self, destination: bool, to: &Nat, fully_random: bool) {
        let family = to.family();
        let behind_address = words(Field::Address(family));
        match to {
            Nat::Address(address) => self.constant(0, (*address).into()),
            Nat::Socket(socket) => {
                self.constant(0, socket.ip().into());
                self.constant(behind_address, Datum::port(socket.port()));
            }
            Nat::AddressMap(_, key, map) | Nat::SocketMap(_, key, map) => {
                self.load(key);
                self.push(Expression::Map { key: 0, map: map.clone(), into: Some(0) });
            }
        }
        let port = matches!(to, Nat::Socket(_) | Nat::SocketMap(..)).then_some(behind_address);
        self.push(Expression::Nat { destination, family, address: 0, port, fully_random });
    }

    fn test(&mut self, origin: Origin, value: &[u8], negated: bool) {
        self.push(Expression::Load(0, origin));
        self.push(Expression::Compare { register: 0, first: value.to_vec(), last: value.to_vec(), negated });
    }

    fn any_bit(&mut self, origin: Origin, bits: u32, negated: bool) {
        self.push(Expression::Load(0, origin));
        self.bitwise(0, bits, 0);
        self.push(Expression::Compare {
            register: 0,
            first: vec![0; 4],
            last: vec![0; 4],
            negated: !negated,
        });
    }

    fn set_bits(&mut self, origin: Origin, mask: u32, value: u32) {
        self.push(Expression::Load(0, origin));
        self.bitwise(0, !mask, value);
        self.push(Expression::Store(origin, 0));
    }

    fn set_port(&mut self, origin: Origin, port: u16) {
        self.constant(0, Datum::port(port));
        self.push(Expression::Store(origin, 0));
    }

    fn constant(&mut self, register: Register, datum: Datum) {
        self.push(Expression::Constant(register, octets(datum, End::First)));
    }

    fn bitwise(&mut self, register: Register, mask: u32, xor: u32) {
        self.push(Expression::Bitwise {
            register,
            mask: mask.to_ne_bytes().into(),
            xor: xor.to_ne_bytes().into(),
        });
    }

    fn push(&mut self, expression: Expression) {
        self.expressions.push(expression);
    }
}
