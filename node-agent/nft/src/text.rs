//! Prints tables and changes in the syntax of `nft -f`.

mod rule;

use std::fmt;

use crate::{
    Base, Change, Data, Datum, Elements, Family, Field, Hook, SetType, Table, Value, network_between,
    protocol,
};

/// The columns of a key or value, as a concatenation.
fn joined<T: fmt::Display>(columns: impl IntoIterator<Item = T>) -> String {
    columns.into_iter().map(|column| column.to_string()).collect::<Vec<_>>().join(" . ")
}

/// Elements as written between a pair of braces.
fn listed(elements: &Elements, separator: &str) -> String {
    let each = elements.iter().map(|(key, value)| match value {
        Value::None => joined(key),
        Value::Verdict(verdict) => format!("{} : {verdict}", joined(key)),
        Value::Data(data) => format!("{} : {}", joined(key), joined(data)),
    });
    each.collect::<Vec<_>>().join(separator)
}

impl fmt::Display for Datum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Addresses(first, last) if first == last => write!(f, "{first}"),
            Self::Addresses(first, last) => match network_between(first, last) {
                Some(network) => write!(f, "{network}"),
                None => write!(f, "{first}-{last}"),
            },
            Self::Protocol(protocol::TCP) => f.write_str("tcp"),
            Self::Protocol(protocol::UDP) => f.write_str("udp"),
            Self::Protocol(protocol::SCTP) => f.write_str("sctp"),
            Self::Protocol(number) => write!(f, "{number}"),
            Self::Ports(first, last) if first == last => write!(f, "{first}"),
            Self::Ports(first, last) => write!(f, "{first}-{last}"),
            Self::Mark(mark) => write!(f, "{mark:#010x}"),
            Self::Index(index) => write!(f, "{index}"),
            Self::Interface(name) => write!(f, "\"{name}\""),
            Self::Hardware(octets) => f.write_str(&octets.map(|octet| format!("{octet:02x}")).join(":")),
        }
    }
}

impl Field {
    /// The type's name, and an expression of that type.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Address(Family::V4) => ("ipv4_addr", "ip daddr"),
            Self::Address(Family::V6) => ("ipv6_addr", "ip6 daddr"),
            Self::Protocol => ("inet_proto", "meta l4proto"),
            Self::Port => ("inet_service", "th dport"),
            Self::Mark => ("mark", "meta mark"),
            Self::Index => ("integer", "numgen random mod 1"),
            Self::Interface => ("ifname", "oifname"),
            Self::Hardware => ("ether_addr", "ether saddr"),
        }
    }
}

impl SetType {
    /// Whether `nft` needs expressions (`typeof`) to declare the set, because its `integer` has no size.
    pub fn needs_typeof(&self) -> bool {
        self.key.contains(&Field::Index)
            || matches!(&self.data, Data::Fields(data) if data.contains(&Field::Index))
    }

    fn keyword(&self) -> &'static str {
        if self.data == Data::None { "set" } else { "map" }
    }
}

impl fmt::Display for SetType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by_example = self.needs_typeof();
        let columns = |fields: &[Field]| {
            joined(fields.iter().map(|field| if by_example { field.words().1 } else { field.words().0 }))
        };
        write!(f, "{} {}", if by_example { "typeof" } else { "type" }, columns(&self.key))?;
        match &self.data {
            Data::None => {}
            Data::Verdict => f.write_str(" : verdict")?,
            Data::Fields(fields) => write!(f, " : {}", columns(fields))?,
        }
        if self.interval {
            f.write_str("; flags interval")?;
        }
        self.dynamic.map_or(Ok(()), |size| write!(f, "; size {size}; flags dynamic,timeout"))
    }
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Prerouting => "prerouting",
            Self::Input => "input",
            Self::Forward => "forward",
            Self::Output => "output",
            Self::Postrouting => "postrouting",
        })
    }
}

impl fmt::Display for Base {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "type {} hook {} priority {}; policy accept;", self.kind.name(), self.hook, self.priority)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "table inet {} {{", self.name)?;
        for (name, set) in &self.sets {
            writeln!(f, "  {} {name} {{", set.kind.keyword())?;
            writeln!(f, "    {}", set.kind)?;
            if !set.elements.is_empty() {
                writeln!(f, "    elements = {{ {} }}", listed(&set.elements, ",\n      "))?;
            }
            writeln!(f, "  }}")?;
        }
        let (bases, others): (Vec<_>, Vec<_>) =
            self.chains.iter().partition(|(_, chain)| chain.base.is_some());
        for (name, chain) in others.into_iter().chain(bases) {
            writeln!(f, "  chain {name} {{")?;
            if let Some(base) = &chain.base {
                writeln!(f, "    {base}")?;
            }
            for rule in &chain.rules {
                writeln!(f, "    {rule}")?;
            }
            writeln!(f, "  }}")?;
        }
        writeln!(f, "}}")
    }
}

impl Change {
    /// The change as a command of `nft` for the table with this name.
    pub fn display<'a>(&'a self, table: &'a str) -> impl fmt::Display + 'a {
        fmt::from_fn(move |f| match self {
            Self::AddTable => write!(f, "add table inet {table}"),
            Self::DeleteTable => write!(f, "delete table inet {table}"),
            Self::AddSet(name, kind) => write!(f, "add {} inet {table} {name} {{ {kind}; }}", kind.keyword()),
            Self::DeleteSet(name) => write!(f, "delete set inet {table} {name}"),
            Self::AddElements(name, _, added) => {
                write!(f, "add element inet {table} {name} {{ {} }}", listed(added, ", "))
            }
            Self::DeleteElements(name, _, deleted) => {
                write!(f, "delete element inet {table} {name} {{ {} }}", listed(deleted, ", "))
            }
            Self::AddChain(name, None) => write!(f, "add chain inet {table} {name}"),
            Self::AddChain(name, Some(base)) => write!(f, "add chain inet {table} {name} {{ {base} }}"),
            Self::DeleteChain(name) => write!(f, "delete chain inet {table} {name}"),
            Self::FlushChain(name) => write!(f, "flush chain inet {table} {name}"),
            Self::AddRule(chain, rule) => write!(f, "add rule inet {table} {chain} {rule}"),
        })
    }
}
