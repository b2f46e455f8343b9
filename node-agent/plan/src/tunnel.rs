//! The relevant state of WireGuard interfaces that belong to other programs. A packet that leaves by such an interface
//! goes to the peer that has its destination among its allowed IPs, regardless of the route (cryptokey routing).
//! Without such a peer it is dropped.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// A peer's public key. It is printed in base64, as `wg` does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PeerKey(pub [u8; 32]);

/// A WireGuard interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tunnel {
    /// The kernel's interface index. It changes when the interface is deleted and created again.
    pub index: u32,
    /// Its peers.
    pub peers: BTreeMap<PeerKey, Peer>,
}

/// A peer of a WireGuard interface.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peer {
    /// The IP address of the peer's endpoint, once known.
    pub endpoint: Option<IpAddr>,
    /// The peer's allowed IPs. Each network belongs to at most one peer of an interface.
    pub allowed_ips: BTreeSet<IpNet>,
}

/// The identity of an allowed IP that we added: an interface has a network at most once.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AllowedIp {
    /// The WireGuard interface.
    pub interface: String,
    /// The network.
    pub network: IpNet,
}

impl Tunnel {
    /// The peer that receives packets to this whole network: the one with the narrowest allowed IP that contains it.
    pub fn peer_of(&self, network: IpNet) -> Option<PeerKey> {
        let around = |(key, peer): (&PeerKey, &Peer)| {
            let all = peer.allowed_ips.iter().filter(|allowed| allowed.contains(&network));
            all.map(IpNet::prefix_len).max().map(|length| (length, *key))
        };
        self.peers.iter().filter_map(around).max_by_key(|(length, _)| *length).map(|(_, key)| key)
    }

    /// The peer that has exactly this network among its allowed IPs.
    pub fn holder(&self, network: IpNet) -> Option<PeerKey> {
        self.peers.iter().find(|(_, peer)| peer.allowed_ips.contains(&network)).map(|(key, _)| *key)
    }
}

impl fmt::Display for PeerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(self.0))
    }
}

/// A text that is not a WireGuard key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not a WireGuard key: expected 32 bytes in base64")]
pub struct InvalidKey(String);

impl FromStr for PeerKey {
    type Err = InvalidKey;

    fn from_str(text: &str) -> Result<Self, InvalidKey> {
        let bytes = STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or_else(|| InvalidKey(text.to_owned()))
    }
}

impl TryFrom<String> for PeerKey {
    type Error = InvalidKey;

    fn try_from(text: String) -> Result<Self, InvalidKey> {
        text.parse()
    }
}

impl From<PeerKey> for String {
    fn from(key: PeerKey) -> Self {
        key.to_string()
    }
}

impl fmt::Display for AllowedIp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.interface, self.network)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_written_as_wg_writes_it() {
        let text = "HIgo9xNzJMWLKASShiTqIybxZ0U3wGLiUeJ1PKf8ykw=";
        let key: PeerKey = text.parse().unwrap();
        assert_eq!((key.0[0], key.to_string().as_str()), (0x1c, text));
        assert!("HIgo9xNzJMWLKASShiTqIybxZ0U3wGLiUeJ1PKf8ykw".parse::<PeerKey>().is_err());
    }

    #[test]
    fn a_packet_goes_to_the_peer_with_the_narrowest_network_around_its_destination() {
        let peer = |networks: &[&str]| Peer {
            endpoint: None,
            allowed_ips: networks.iter().map(|network| network.parse().unwrap()).collect(),
        };
        let [wide, narrow] = [PeerKey([1; 32]), PeerKey([2; 32])];
        let peers = [(wide, peer(&["0.0.0.0/0"])), (narrow, peer(&["10.42.1.0/24", "172.30.0.0/24"]))];
        let tunnel = Tunnel { index: 7, peers: peers.into() };
        let of = |network: &str| tunnel.peer_of(network.parse().unwrap());
        assert_eq!(of("10.42.1.5/32"), Some(narrow));
        assert_eq!(of("10.42.2.5/32"), Some(wide));
        assert_eq!(of("172.30.0.0/16"), Some(wide), "a part of it does not decide for all of it");
        assert_eq!(of("fd00::/8"), None);
        assert_eq!(tunnel.holder("172.30.0.0/24".parse().unwrap()), Some(narrow));
        assert_eq!(tunnel.holder("172.30.0.0/16".parse().unwrap()), None);
    }
}
