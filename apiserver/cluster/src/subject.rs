//! The member that a certificate is for. A name does not say that, because a new machine may join under a former one's.
//!
//! Version 0.2.0 accepts no further organisation or host name in such a certificate, and ignores its addresses. So the
//! IDs are written as an IPv6 address that nobody dials: `fd`, 56 bits of the cluster's ID, and the member's ID.

use std::net::{IpAddr, Ipv6Addr};

use litek8s_daemon::pki::{CertificateInfo, Leaf};

use crate::tls::{SERVERS, WITNESSES};

/// The holder of a server's or witness's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subject {
    pub(crate) name: String,
    /// The IDs; `None` in a certificate of version 0.2.0 or earlier.
    address: Option<Ipv6Addr>,
}

impl Subject {
    /// `None` for the certificate of anybody else.
    pub fn of(info: &CertificateInfo) -> Option<Self> {
        let address = if let [IpAddr::V6(address)] = info.addresses[..] { Some(address) } else { None };
        let is_member = info.organizations.iter().any(|group| group == SERVERS || group == WITNESSES);
        is_member.then(|| Self { name: info.common_name.clone(), address })
    }

    /// The member's ID.
    pub(crate) fn id(&self) -> Option<u64> {
        self.address?.octets().last_chunk().copied().map(u64::from_be_bytes)
    }

    /// Whether it is from before a restore or a recovery, which keep the CA and may use a member's ID again.
    pub(crate) fn is_of_other_cluster(&self, cluster: u128) -> bool {
        self.address != self.id().map(|id| address(cluster, id))
    }

    #[cfg(test)]
    pub(crate) fn new(name: &str, ids: Option<(u128, u64)>) -> Self {
        Self { name: name.to_owned(), address: ids.map(|(cluster, member)| address(cluster, member)) }
    }
}

/// `leaf`, for this member of this cluster only.
pub fn bind(leaf: Leaf, cluster: u128, member: u64) -> Leaf {
    Leaf { addresses: vec![address(cluster, member).into()], ..leaf }
}

fn address(cluster: u128, member: u64) -> Ipv6Addr {
    Ipv6Addr::from_bits((0xfd << 120) | ((cluster << 72) >> 8) | u128::from(member))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ids_have_a_fixed_encoding() {
        let cluster = 0x0fd0_d030_b2c8_4871_8549_604d_e82a_aa7f;
        assert_eq!(address(cluster, 1).to_string(), "fd49:604d:e82a:aa7f::1");
        let subject = Subject::new("a", Some((cluster, u64::MAX)));
        assert_eq!(subject.id(), Some(u64::MAX));
        assert!(!subject.is_of_other_cluster(cluster) && subject.is_of_other_cluster(cluster + 1));
        assert!(!Subject::new("a", None).is_of_other_cluster(cluster));
    }
}
