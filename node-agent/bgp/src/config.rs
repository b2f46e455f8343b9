//! What a speaker is given: its peer, and the routes. This module has no behaviour.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

/// The settings of one session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The router.
    pub address: SocketAddr,
    /// Its AS number.
    pub peer_as: u32,
    /// Our AS number.
    pub local_as: u32,
    /// The address to connect from; the kernel chooses if `None`.
    pub source: Option<IpAddr>,
    /// The hold time to offer, in seconds.
    pub hold_time: u16,
    /// The restart time of RFC 4724 in seconds, up to 4095; 0 for no graceful restart.
    pub restart_time: u16,
    /// The key of the TCP MD5 signatures (RFC 2385).
    pub password: Option<Password>,
    /// The BGP identifier over IPv6. Over IPv4 it is the local address.
    pub identifier: Ipv4Addr,
}

impl Peer {
    /// A peer with the hold time that RFC 4271 suggests, without graceful restart or password.
    pub fn new(address: SocketAddr, peer_as: u32, local_as: u32, identifier: Ipv4Addr) -> Self {
        Self {
            address,
            peer_as,
            local_as,
            source: None,
            hold_time: 90,
            restart_time: 0,
            password: None,
            identifier,
        }
    }

    pub(crate) fn is_internal(&self) -> bool {
        self.peer_as == self.local_as
    }
}

/// A key for TCP MD5 signatures. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password(pub(crate) Vec<u8>);

impl Password {
    /// `TCP_MD5SIG_MAXKEYLEN`.
    pub const MAX_LENGTH: usize = 80;

    /// `None` if it is empty or too long. A line end, as editors and `echo` add it, is not a part of it.
    pub fn new(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.strip_suffix(b"\n").unwrap_or(bytes);
        (1..=Self::MAX_LENGTH).contains(&bytes.len()).then(|| Self(bytes.to_vec()))
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Password(..)")
    }
}

/// Host routes, all of the peer's address family.
pub type Routes = BTreeMap<IpAddr, Attributes>;

/// The path attributes that differ between routes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attributes {
    /// MULTI_EXIT_DISC: routers prefer the lowest.
    pub metric: u32,
    /// LOCAL_PREF, which only internal peers get; 100 if `None`.
    pub local_preference: Option<u32>,
    /// Both kinds of communities.
    pub communities: Vec<Community>,
}

/// A community.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Community {
    /// RFC 1997.
    Standard(u32),
    /// RFC 8092.
    Large(u32, u32, u32),
}

impl Community {
    /// Reads `64512:100`, `4200000000:1:2`, `no-export` or `no-advertise`.
    pub fn parse(text: &str) -> Option<Self> {
        let half = |text: &str| text.parse::<u16>().ok().map(u32::from);
        match text.split(':').collect::<Vec<_>>()[..] {
            ["no-export"] => Some(Self::Standard(0xffff_ff01)),
            ["no-advertise"] => Some(Self::Standard(0xffff_ff02)),
            [high, low] => Some(Self::Standard((half(high)? << 16) | half(low)?)),
            [global, first, second] => {
                Some(Self::Large(global.parse().ok()?, first.parse().ok()?, second.parse().ok()?))
            }
            _ => None,
        }
    }
}
