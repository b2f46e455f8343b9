//! The user of a client certificate, parsed once per connection. The TLS handshake has already verified that the
//! cluster's CA signed the certificate.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use litek8s_cluster::subject::Subject;
use litek8s_daemon::pki;

use super::withdrawal::Checks;
use crate::node_keys::{Keys, key_id};
use crate::request::{AUTHENTICATED, UserInfo};

/// The identity in a connection's client certificate.
#[derive(Debug, Clone)]
pub struct PeerCertificate {
    pub(super) user: UserInfo,
    /// Expiry in Unix seconds, checked for every request because a connection can outlive the certificate.
    pub(super) not_after: i64,
    pub(super) der: Vec<u8>,
    pub(super) epoch: u32,
    /// For a node: where its binding is, and the id of this key.
    pub(super) node: Option<(Keys, String)>,
    /// For a server or a witness.
    pub(super) member: Option<Subject>,
    pub(super) source: Option<IpAddr>,
    pub(super) checks: Arc<Checks>,
}

impl PeerCertificate {
    /// Parses a certificate that the TLS handshake accepted: the common name is the user, the organizations are its
    /// groups. `None` without a common name.
    pub fn read(der: &[u8]) -> Option<Self> {
        let info = pki::inspect_der(der).ok()?;
        if info.common_name.is_empty() {
            return None;
        }
        let member = Subject::of(&info);
        let mut user = UserInfo::new(info.common_name, info.organizations);
        user.groups.push(AUTHENTICATED.to_owned());
        user.extra.insert(
            "authentication.kubernetes.io/credential-id".to_owned(),
            vec![format!("X509SHA256={}", pki::sha256_fingerprint(der))],
        );
        let node = user.node_name().map(|name| (Keys::of(name), key_id(&info.public_key)));
        let (not_after, epoch) = (unix(info.not_after), pki::epoch_of(der));
        Some(Self {
            user,
            not_after,
            der: der.to_vec(),
            epoch,
            node,
            member,
            source: None,
            checks: Arc::default(),
        })
    }

    /// The same, for a connection from `source`.
    pub(crate) fn at(self, source: IpAddr) -> Self {
        Self { source: Some(source.to_canonical()), ..self }
    }

    /// The seconds from `now` to the expiry; negative after it.
    pub(crate) fn remaining(&self, now: i64) -> i64 {
        self.not_after - now
    }

    /// The user, or an error if the certificate has expired at `now` (Unix seconds).
    pub(crate) fn user(&self, now: i64) -> Result<&UserInfo, String> {
        if now > self.not_after {
            Err("the client certificate has expired".to_owned())
        } else {
            Ok(&self.user)
        }
    }

    /// Whether it was issued to a server or a witness, which may have left since.
    pub(crate) fn is_of_member(&self) -> bool {
        self.member.is_some()
    }
}

fn unix(time: SystemTime) -> i64 {
    time.duration_since(UNIX_EPOCH).ok().and_then(|d| i64::try_from(d.as_secs()).ok()).unwrap_or_default()
}
