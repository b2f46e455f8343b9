//! The token with which a machine joins the cluster: `K10<hash>::<user>:<secret>`. It says as what the machine may
//! join, and by which CA it recognises the cluster.
//!
//! A *short* token is the secret alone, as k3s has them. It can be chosen before the cluster exists, and names no CA.
//!
//! Neither `Debug` nor an error ever shows the secret.

mod source;

use std::fmt;
use std::str::FromStr;

use data_encoding::HEXLOWER;
use subtle::ConstantTimeEq;

pub use source::{TokenSource, VARIABLE, hide_in_arguments};

use crate::pki;
use crate::servers::CA_PATH;

/// The prefix of all tokens in this format.
const PREFIX: &str = "K10";
/// The length of a SHA-256 in hexadecimal digits.
const HASH_DIGITS: usize = 64;
/// Random bytes in a secret.
const SECRET_BYTES: usize = 16;

/// A join token.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    ca_hash: String,
    user: String,
    secret: String,
}

/// A text is not a join token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a join token: expected K10<64 hexadecimal digits>::<user>:<secret>")]
pub struct JoinTokenError;

impl JoinToken {
    /// A token with a new random secret.
    ///
    /// # Errors
    /// When the system's random number generator cannot be read.
    pub fn generate(ca_hash: &str, user: &str) -> std::io::Result<Self> {
        let mut bytes = [0; SECRET_BYTES];
        let random = rustls::crypto::aws_lc_rs::default_provider().secure_random;
        random.fill(&mut bytes).map_err(|_| std::io::Error::other("failed to get random bytes"))?;
        Ok(Self { ca_hash: ca_hash.to_owned(), user: user.to_owned(), secret: HEXLOWER.encode(&bytes) })
    }

    /// A short token for `user`.
    ///
    /// # Errors
    /// When the text is no valid secret, or looks like a part of a full token.
    pub fn short(user: &str, text: &str) -> Result<Self, JoinTokenError> {
        let secret = text.trim();
        if !is_secret(secret) || secret.starts_with(PREFIX) || secret.contains("::") {
            return Err(JoinTokenError);
        }
        Ok(Self { ca_hash: String::new(), user: user.to_owned(), secret: secret.to_owned() })
    }

    /// Whether it names no CA.
    pub fn is_short(&self) -> bool {
        self.ca_hash.is_empty()
    }

    /// The path at which a server has the bundle for [`choose_ca`](Self::choose_ca).
    pub fn ca_path(&self) -> String {
        format!("{CA_PATH}{}", if self.is_short() { "?trusted=1" } else { "" })
    }

    /// The CA to trust, in PEM, of a bundle that came over an unverified connection. A short token trusts on first use.
    pub fn choose_ca(&self, bundle: &str) -> Option<String> {
        if !self.is_short() {
            return pki::pinned(bundle, &self.ca_hash);
        }
        let fingerprint = pki::sha256_fingerprint(&pki::der_of_pem(bundle).ok()?);
        tracing::warn!(
            fingerprint,
            "a short token cannot verify the server's CA, so the CA is trusted without a check; use the \
             full token from a server's token file to verify it"
        );
        pki::pinned(bundle, &fingerprint)
    }

    /// This token with another secret.
    ///
    /// # Errors
    /// When the secret is empty, or has other than printable ASCII characters.
    pub fn with_secret(&self, secret: &str) -> Result<Self, JoinTokenError> {
        format!("{PREFIX}{}::{}:{secret}", self.ca_hash, self.user).parse()
    }

    /// The secret alone.
    pub fn reveal_secret(&self) -> &str {
        &self.secret
    }

    /// The SHA-256 of the CA certificate in DER, in lower-case hexadecimal; empty in a short token.
    pub fn ca_hash(&self) -> &str {
        &self.ca_hash
    }

    /// What the bearer joins as: `server` or `node`.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The whole token with its secret, to write into a file or an `Authorization` header. A short one gets a hash of
    /// zeros, which only a header may have: servers do not compare it.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}{:0>HASH_DIGITS$}::{}:{}", self.ca_hash, self.user, self.secret)
    }

    /// Whether `other` has the same user and secret, compared in constant time.
    pub fn matches(&self, other: &Self) -> bool {
        let user = self.user.as_bytes().ct_eq(other.user.as_bytes());
        let secret = self.secret.as_bytes().ct_eq(other.secret.as_bytes());
        bool::from(user & secret)
    }
}

fn is_secret(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_graphic())
}

impl FromStr for JoinToken {
    type Err = JoinTokenError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let rest =
            text.trim_start_matches(crate::text::BOM).trim().strip_prefix(PREFIX).ok_or(JoinTokenError)?;
        let (hash, credentials) = rest.split_once("::").ok_or(JoinTokenError)?;
        let (user, secret) = credentials.split_once(':').ok_or(JoinTokenError)?;
        let hash_ok = hash.len() == HASH_DIGITS && hash.bytes().all(|b| b.is_ascii_hexdigit());
        let user_ok = !user.is_empty() && user.bytes().all(|b| b.is_ascii_lowercase());
        if !(hash_ok && user_ok && is_secret(secret)) {
            return Err(JoinTokenError);
        }
        Ok(Self { ca_hash: hash.to_ascii_lowercase(), user: user.to_owned(), secret: secret.to_owned() })
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("user", &self.user).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_survives_its_text() {
        let hash = "ab".repeat(32);
        let token = JoinToken::generate(&hash, "node").unwrap();
        let text = token.reveal();
        assert!(text.starts_with(&format!("K10{hash}::node:")));
        let read: JoinToken = format!("\u{feff}{text} \r\n\n").parse().unwrap();
        assert_eq!((read.ca_hash(), read.user()), (hash.as_str(), "node"));
        assert!(read.matches(&token));
        assert!(!read.matches(&JoinToken::generate(&hash, "node").unwrap()));
    }

    #[test]
    fn other_texts_are_refused() {
        let hash = "ab".repeat(32);
        let bad = [
            String::new(),
            "K10".into(),
            format!("K10{hash}"),
            format!("K10{hash}::node"),
            format!("K10{hash}::node:"),
            format!("K10{hash}:::s"),
            format!("K11{hash}::node:s"),
            format!("K10{}::node:s", "ab".repeat(31)),
            format!("K10{}::node:s", "zz".repeat(32)),
            format!("K10{hash}::node:a b"),
        ];
        for text in bad {
            assert!(text.parse::<JoinToken>().is_err(), "{text}");
        }
    }

    #[test]
    fn debug_never_shows_the_secret() {
        let token: JoinToken = format!("K10{}::node:tellnobody", "ab".repeat(32)).parse().unwrap();
        assert!(!format!("{token:?}").contains("tellnobody"));
    }
}
