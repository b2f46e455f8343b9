//! The ports of a Service, as the annotation [`ANNOTATION_PORTS`](crate::names::ANNOTATION_PORTS) of its VipAddresses
//! lists them: `TCP/80,TCP/443,UDP/53`.

use std::collections::BTreeSet;
use std::fmt;

/// The protocols of Service ports, with their numbers.
const PROTOCOLS: [(&str, u8); 3] = [("TCP", 6), ("UDP", 17), ("SCTP", 132)];
/// How many ports are listed, so that they fit into the 256 KiB of an object's annotations.
const MAX_PORTS: usize = 16_384;

/// Ports with their protocols.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServicePorts(BTreeSet<(u8, u16)>);

impl ServicePorts {
    /// The first 16,384 valid ones of these protocols and ports, which are written as in a Service.
    pub fn new<'a>(ports: impl IntoIterator<Item = (&'a str, i32)>) -> Self {
        let valid = ports.into_iter().filter_map(|(protocol, port)| {
            let (_, number) = PROTOCOLS.into_iter().find(|(name, _)| *name == protocol)?;
            Some((number, u16::try_from(port).ok()?))
        });
        Self(valid.take(MAX_PORTS).collect())
    }

    /// Reads the annotation. An entry that cannot be read is left out, so its port stays closed.
    pub fn parse(text: &str) -> Self {
        Self::new(text.split(',').filter_map(|entry| {
            let (protocol, port) = entry.split_once('/')?;
            Some((protocol, port.parse().ok()?))
        }))
    }

    /// Each IP protocol number with its port.
    pub fn numbers(&self) -> impl Iterator<Item = (u8, u16)> {
        self.0.iter().copied()
    }

    /// Each protocol and port, as [`Self::new`] takes them.
    pub fn entries(&self) -> impl Iterator<Item = (&'static str, i32)> {
        self.numbers().filter_map(|(protocol, port)| {
            let (name, _) = PROTOCOLS.into_iter().find(|(_, number)| *number == protocol)?;
            Some((name, port.into()))
        })
    }

    /// The lowest port that both have, as text.
    pub fn first_common(&self, other: &Self) -> Option<String> {
        self.0.intersection(&other.0).next().map(|port| Self([*port].into()).to_string())
    }
}

impl fmt::Display for ServicePorts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.entries().map(|(protocol, port)| format!("{protocol}/{port}"));
        formatter.write_str(&entries.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_read_as_they_were_written_and_others_are_left_out() {
        let ports = ServicePorts::new([("UDP", 53), ("SCTP", 9), ("TCP", 80), ("TCP", 80), ("TCP", 70_000)]);
        assert_eq!(ports.to_string(), "TCP/80,UDP/53,SCTP/9");
        assert_eq!(ServicePorts::parse("TCP/80,UDP/53,GRE/1,TCP/,22,SCTP/9"), ports);
        assert_eq!(ServicePorts::parse(""), ServicePorts::default());
        let most = ServicePorts::new((10_000..=65_535).map(|port| ("SCTP", port)));
        assert!(most.to_string().len() < 200 << 10);
    }
}
