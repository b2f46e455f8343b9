//! The API's virtual IPs as the cluster knows them: the setting, and what each server reports in its Lease. Reports are
//! for people. No server reads them to decide who holds an address.

mod summary;

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use summary::{Problem, Severity, Summary, summarize};

/// The value of `--api-vip`: at most one address of each family.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ApiVips([Option<IpAddr>; 2]);

impl ApiVips {
    /// The text for no address.
    pub const NONE: &str = "none";

    /// The addresses, IPv4 first.
    pub fn addresses(self) -> impl Iterator<Item = IpAddr> {
        self.0.into_iter().flatten()
    }

    /// Whether there is no address.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }
}

/// Why a text is not a list of the API's VIPs.
#[derive(Debug, thiserror::Error)]
pub enum ApiVipsError {
    /// An entry is not an IP address.
    #[error("expected an IP address without a prefix length or port")]
    NotAnAddress,
    /// No server can hold this address.
    #[error("{0} is a special address: use an unused address on the servers' LAN")]
    Special(IpAddr),
    /// Two addresses have the same family.
    #[error("expected at most one address of each family")]
    SameFamily,
}

impl FromStr for ApiVips {
    type Err = ApiVipsError;

    fn from_str(text: &str) -> Result<Self, ApiVipsError> {
        let mut vips = Self::default();
        for word in text.split(',').filter(|_| text != Self::NONE) {
            let address = word.trim().parse::<IpAddr>().map(|address| address.to_canonical());
            let address = address.map_err(|_| ApiVipsError::NotAnAddress)?;
            let is_link_scoped = match address {
                IpAddr::V4(address) => address.is_broadcast() || address.is_link_local(),
                IpAddr::V6(address) => address.is_unicast_link_local(),
            };
            if is_link_scoped || address.is_unspecified() || address.is_loopback() || address.is_multicast() {
                return Err(ApiVipsError::Special(address));
            }
            if vips.0[usize::from(address.is_ipv6())].replace(address).is_some() {
                return Err(ApiVipsError::SameFamily);
            }
        }
        Ok(vips)
    }
}

impl fmt::Display for ApiVips {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            [None, None] => f.write_str(Self::NONE),
            [Some(address), None] | [None, Some(address)] => write!(f, "{address}"),
            [Some(ipv4), Some(ipv6)] => write!(f, "{ipv4},{ipv6}"),
        }
    }
}

/// What one server has observed of one address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// The VIP.
    pub address: IpAddr,
    /// The server's part.
    pub state: State,
    /// The server's hardware address on the VIP's link.
    pub mac: Option<String>,
    /// The hardware address of the last other host that claimed the VIP.
    pub last_holder: Option<String>,
}

impl Report {
    /// A report without hardware addresses.
    pub fn new(address: IpAddr, state: State) -> Self {
        Self { address, state, mac: None, last_holder: None }
    }
}

/// A server's part in holding an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// It has the address.
    Holder,
    /// It takes the address when no host answers for it.
    Standby,
    /// Its `/readyz` fails.
    NotReady,
    /// It has no link in the address' subnet.
    OffLink,
    /// Its machine uses the address otherwise, as the text says.
    Conflict(String),
    /// The kernel refuses it, with this error.
    Failed(String),
}

/// Continues a sentence that begins with the server's name.
impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Holder => f.write_str("holds it"),
            Self::Standby => f.write_str("stands by"),
            Self::NotReady => f.write_str("is not ready"),
            Self::OffLink => f.write_str("has no connected interface in its subnet"),
            Self::Conflict(usage) => write!(f, "has it {usage}"),
            Self::Failed(error) => write!(f, "cannot hold it: {error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_has_one_text_for_each_value() {
        for (given, stored) in [
            ("none", "none"),
            ("::ffff:192.0.2.9", "192.0.2.9"),
            ("2001:DB8:0::9, 192.0.2.9", "192.0.2.9,2001:db8::9"),
        ] {
            assert_eq!(given.parse::<ApiVips>().unwrap().to_string(), stored);
        }
    }

    #[test]
    fn only_one_ordinary_address_of_each_family_is_accepted() {
        for (texts, error) in [
            (" api 192.0.2.9/24 192.0.2.9:6443 192.0.2.9, none,192.0.2.9", "expected an IP address"),
            ("0.0.0.0 ::1 ::ffff:127.0.0.1 224.0.0.18 255.255.255.255 fe80::9", "special address"),
            ("192.0.2.9,192.0.2.10", "at most one"),
        ] {
            for text in texts.split(' ') {
                assert!(text.parse::<ApiVips>().unwrap_err().to_string().contains(error), "{text}");
            }
        }
    }
}
