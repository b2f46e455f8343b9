//! Prints rules in the syntax of `nft -f`.

use std::fmt;

use super::joined;
use crate::{CtState, CtStatus, Family, Match, Nat, Reject, Rule, Selector, Statement, Test, Verdict};

const STATES: [(u32, &str); 5] = [
    (CtState::INVALID.0, "invalid"),
    (CtState::ESTABLISHED.0, "established"),
    (CtState::RELATED.0, "related"),
    (CtState::NEW.0, "new"),
    (CtState::UNTRACKED.0, "untracked"),
];
const STATUSES: [(u32, &str); 3] =
    [(CtStatus::CONFIRMED.0, "confirmed"), (CtStatus::SNAT.0, "snat"), (CtStatus::DNAT.0, "dnat")];

/// The keyword of the family's header.
fn header(family: Family) -> &'static str {
    match family {
        Family::V4 => "ip",
        Family::V6 => "ip6",
    }
}

/// The names of the bits that are set; a bit without a name as a number.
fn flags(bits: u32, names: &[(u32, &str)]) -> String {
    let set = (0..u32::BITS).map(|shift| 1_u32 << shift).filter(|bit| bits & bit != 0);
    let name = |bit: u32| match names.iter().find(|(named, _)| *named == bit) {
        Some((_, name)) => (*name).to_owned(),
        None => format!("{bit:#x}"),
    };
    set.map(name).collect::<Vec<_>>().join(",")
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::FOREIGN {
            return f.write_str("# not one of ours");
        }
        let words =
            self.matches.iter().map(Match::to_string).chain(self.statements.iter().map(Statement::to_string));
        f.write_str(&words.collect::<Vec<_>>().join(" "))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Source(family) => write!(f, "{} saddr", header(family)),
            Self::Destination(family) => write!(f, "{} daddr", header(family)),
            Self::Protocol => f.write_str("meta l4proto"),
            Self::SourcePort => f.write_str("th sport"),
            Self::DestinationPort => f.write_str("th dport"),
            Self::HardwareSource => f.write_str("ether saddr"),
            Self::InputInterface => f.write_str("iifname"),
            Self::OutputInterface => f.write_str("oifname"),
            Self::Mark(u32::MAX) => f.write_str("meta mark"),
            Self::Mark(mask) => write!(f, "meta mark & {mask:#010x}"),
            Self::CtMark(u32::MAX) => f.write_str("ct mark"),
            Self::CtMark(mask) => write!(f, "ct mark & {mask:#010x}"),
            Self::OriginalSource(family) => write!(f, "ct original {} saddr", header(family)),
            Self::OriginalDestination(family) => write!(f, "ct original {} daddr", header(family)),
            Self::OriginalSourcePort => f.write_str("ct original proto-src"),
            Self::OriginalDestinationPort => f.write_str("ct original proto-dst"),
            Self::Random(modulus) => write!(f, "numgen random mod {modulus}"),
        }
    }
}

impl fmt::Display for Match {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (is, has) = if self.negated { ("!= ", "! ") } else { ("", "") };
        match &self.test {
            Test::Is(selector @ (Selector::Mark(_) | Selector::CtMark(_)), mark) if !self.negated => {
                write!(f, "{selector} == {mark}")
            }
            Test::Is(selector, datum) => write!(f, "{selector} {is}{datum}"),
            Test::Prefix(selector, prefix) => write!(f, "{selector} {is}\"{prefix}*\""),
            Test::Member(key, set) => write!(f, "{} {is}@{set}", joined(key)),
            Test::Family(Family::V4) => write!(f, "meta nfproto {is}ipv4"),
            Test::Family(Family::V6) => write!(f, "meta nfproto {is}ipv6"),
            Test::IcmpType(family, kind) => {
                let (icmp, redirect) = match family {
                    Family::V4 => ("icmp", "redirect"),
                    Family::V6 => ("icmpv6", "nd-redirect"),
                };
                if *kind == family.icmp_redirect() {
                    write!(f, "{icmp} type {is}{redirect}")
                } else {
                    write!(f, "{icmp} type {is}{kind}")
                }
            }
            Test::LocalSource => write!(f, "fib saddr type {is}local"),
            Test::LocalDestination => write!(f, "fib daddr type {is}local"),
            Test::ReversePath => {
                write!(f, "fib saddr . iif oif {}", if self.negated { "missing" } else { "exists" })
            }
            Test::CtState(states) => write!(f, "ct state {has}{}", flags(states.0, &STATES)),
            Test::CtStatus(status) => write!(f, "ct status {has}{}", flags(status.0, &STATUSES)),
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Accept => f.write_str("accept"),
            Self::Drop => f.write_str("drop"),
            Self::Return => f.write_str("return"),
            Self::Jump(chain) => write!(f, "jump {chain}"),
            Self::Goto(chain) => write!(f, "goto {chain}"),
        }
    }
}

impl fmt::Display for Nat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to ", header(self.family()))?;
        match self {
            Self::Address(address) => write!(f, "{address}"),
            Self::Socket(socket) => write!(f, "{socket}"),
            Self::AddressMap(_, key, map) | Self::SocketMap(_, key, map) => {
                write!(f, "{} map @{map}", joined(key))
            }
        }
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let random = |fully: &bool| if *fully { " fully-random" } else { "" };
        match self {
            Self::Verdict(verdict) => write!(f, "{verdict}"),
            Self::VerdictMap(key, map) => write!(f, "{} vmap @{map}", joined(key)),
            Self::Counter => f.write_str("counter"),
            Self::SetMark { mask, value } => {
                write!(f, "meta mark set meta mark & {:#010x} | {value:#010x}", !mask)
            }
            Self::SetCtMark { mask, value } => {
                write!(f, "ct mark set ct mark & {:#010x} | {value:#010x}", !mask)
            }
            Self::SetUdpSourcePort(port) => write!(f, "udp sport set {port}"),
            Self::SetUdpDestinationPort(port) => write!(f, "udp dport set {port}"),
            Self::Dnat(to) => write!(f, "dnat {to}"),
            Self::Snat { to, fully_random } => write!(f, "snat {to}{}", random(fully_random)),
            Self::Masquerade { fully_random } => write!(f, "masquerade{}", random(fully_random)),
            Self::Reject(Reject::TcpReset) => f.write_str("reject with tcp reset"),
            Self::Reject(Reject::PortUnreachable) => f.write_str("reject with icmpx port-unreachable"),
            Self::Reject(Reject::HostUnreachable) => f.write_str("reject with icmpx host-unreachable"),
            Self::Reject(Reject::AdminProhibited) => f.write_str("reject with icmpx admin-prohibited"),
            Self::Notrack => f.write_str("notrack"),
            Self::Update { set, key, value, timeout } => {
                let value = if value.is_empty() { String::new() } else { format!(" : {}", joined(value)) };
                write!(f, "update @{set} {{ {} timeout {}s{value} }}", joined(key), timeout.as_secs())
            }
        }
    }
}
