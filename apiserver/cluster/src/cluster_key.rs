//! A key that all servers have and that is not in the store. A secret that is sealed with it can be replicated like any
//! object, while the log, the snapshots, a witness and readers of the object see only ciphertext.
//!
//! It is derived from the ServiceAccount signing key by HKDF-SHA-256 (RFC 5869), with a subkey for each purpose. Every
//! version hands that file to a joining server and includes it in backups. When it is replaced, the sealed records
//! name the old key, so that a server that still has it can tell them from damaged ones.

use std::io;
use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::hmac;
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use litek8s_machinery::status::Status;

use crate::record::{Data, Record};

/// The record with the sealed state of the certificates and keys.
pub const CERTIFICATES: Record = Record("litek8s-certificates");
/// The entry of a sealed record with the [ids](ClusterKey::id) of the keys that were replaced.
pub const REPLACED_KEYS: &str = "replaced-keys";

/// The file that the key is derived from, below the data directory.
pub(crate) const SOURCE: &str = "pki/service-account.key";

/// The key. `Debug` does not show it.
#[derive(Debug, Clone)]
pub struct ClusterKey(hmac::Key);

impl ClusterKey {
    /// The key of the cluster in `data_dir`.
    pub fn read(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(SOURCE);
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        std::fs::read_to_string(&path).map(|pem| Self::of(&pem)).map_err(named)
    }

    /// HKDF-Extract. White space is left out, so that other line ends give the same key.
    pub fn of(pem: &str) -> Self {
        let material: String = pem.split_whitespace().collect();
        let salt = hmac::Key::new(hmac::HMAC_SHA256, b"litek8s cluster key");
        Self(hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&salt, material.as_bytes()).as_ref()))
    }

    /// HKDF-Expand to one block, which is also a MAC of `context`.
    pub fn derive(&self, purpose: &str, context: &[u8]) -> [u8; 32] {
        let info = [purpose.as_bytes(), &[0], context, &[1]].concat();
        let mut key = [0; 32];
        key.copy_from_slice(hmac::sign(&self.0, &info).as_ref());
        key
    }

    /// A name of the key that only its holders can compute. It is published when the key is replaced.
    pub fn id(&self) -> String {
        BASE64.encode(&self.derive("replaced", b"")[..18])
    }

    /// Checks that `record` is not sealed with a successor of this key.
    ///
    /// # Errors
    /// 503 if it is.
    pub fn check_current(&self, record: &Data) -> Result<(), Status> {
        if record.get(REPLACED_KEYS).is_some_and(|ids| ids.contains(&self.id())) {
            return Err(Status::service_unavailable("this server does not have the cluster's new keys yet")
                .retry_after(1));
        }
        Ok(())
    }

    fn cipher(&self, purpose: &str) -> Option<RandomizedNonceKey> {
        RandomizedNonceKey::new(&AES_256_GCM, &self.derive(purpose, b"seal")).ok()
    }

    /// Encrypts with AES-256-GCM; the result is a random nonce, ciphertext and tag in base64.
    pub fn seal(&self, purpose: &str, secret: &[u8]) -> io::Result<String> {
        let mut sealed = secret.to_vec();
        let nonce =
            self.cipher(purpose).and_then(|key| key.seal_in_place_append_tag(Aad::empty(), &mut sealed).ok());
        let nonce = nonce.ok_or_else(|| io::Error::other("failed to encrypt a secret"))?;
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        Ok(BASE64.encode([nonce.as_slice(), &sealed].concat()))
    }

    /// Decrypts; `None` if the text was altered, or sealed for another purpose or by another cluster.
    pub fn open(&self, purpose: &str, sealed: &str) -> Option<Vec<u8>> {
        let mut bytes = BASE64.decode(sealed).ok()?;
        let (nonce, sealed) = bytes.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        Some(self.cipher(purpose)?.open_in_place(nonce, Aad::empty(), sealed).ok()?.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_opens_only_with_its_key_and_purpose() {
        let key = ClusterKey::of("one\ntwo\n");
        let sealed = key.seal("a", b"secret").unwrap();
        assert_ne!(sealed, key.seal("a", b"secret").unwrap());
        assert_eq!(ClusterKey::of("one\r\ntwo").open("a", &sealed).unwrap(), b"secret");
        assert_eq!(key.open("b", &sealed), None);
        assert_eq!(ClusterKey::of("other").open("a", &sealed), None);
        for damaged in ["", "?", &sealed[4..], &sealed[..sealed.len() - 4]] {
            assert_eq!(key.open("a", damaged), None, "{damaged}");
        }
    }
}
