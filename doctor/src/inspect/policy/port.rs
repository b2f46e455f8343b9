//! The argument PORT of `litek8s policy explain`. Pure.

use std::str::FromStr;

use anyhow::{Context, Result, bail};
use litek8s_crds::policy::{Port, Protocol};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum WantedPort {
    Icmp,
    Number(Port),
    Name(String, Option<Protocol>),
}

impl FromStr for WantedPort {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        if text.eq_ignore_ascii_case("icmp") {
            return Ok(Self::Icmp);
        }
        let named = |name: &str| Protocol::from_name(&name.to_ascii_uppercase());
        let (port, protocol) = match text.split_once('/') {
            None => (text, None),
            Some((port, protocol)) if named(protocol).is_some() => (port, named(protocol)),
            Some((protocol, port)) if named(protocol).is_some() => (port, named(protocol)),
            Some(_) => bail!("{text:?} has an unknown protocol: write it like 80/tcp, 53/udp or 9000/sctp"),
        };
        if port.contains(|c: char| c.is_ascii_alphabetic()) {
            return Ok(Self::Name(port.to_owned(), protocol));
        }
        let number = port.parse::<u16>().ok().filter(|&number| number != 0);
        let number = number.with_context(|| format!("{port:?} is not a port: give 1 to 65535, or a name"))?;
        Ok(Self::Number(Port { protocol: protocol.unwrap_or(Protocol::Tcp), number }))
    }
}

impl WantedPort {
    pub(super) fn is(&self, name: Option<&str>, port: Port) -> bool {
        match self {
            Self::Icmp => false,
            Self::Number(wanted) => *wanted == port,
            Self::Name(wanted, protocol) => {
                name == Some(wanted.as_str()) && protocol.is_none_or(|only| only == port.protocol)
            }
        }
    }
}
