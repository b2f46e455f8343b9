//! AES-256-GCM with random nonces. The encrypted text is the nonce, the ciphertext and the tag, in base64.

use std::io;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::error::Unspecified;
use base64::prelude::{BASE64_STANDARD, Engine};

/// A node's key. It has no `Debug`, so that it cannot get into a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Key(pub [u8; 32]);

impl Key {
    pub(crate) fn generate() -> io::Result<Self> {
        let mut key = [0; 32];
        aws_lc_rs::rand::fill(&mut key).map_err(|_| io::Error::other("failed to get random bytes"))?;
        Ok(Self(key))
    }

    /// The result can be decrypted only for the same `owner`.
    ///
    /// # Errors
    /// When there are no random bytes.
    pub fn encrypt(&self, owner: &str, mut content: Vec<u8>) -> io::Result<String> {
        let nonce = self.aead().and_then(|key| key.seal_in_place_append_tag(Aad::from(owner), &mut content));
        let nonce = nonce.map_err(|_| io::Error::other("failed to encrypt"))?;
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        Ok(BASE64_STANDARD.encode([&nonce[..], &content].concat()))
    }

    /// `None` if the text is damaged, or has another key or owner.
    pub fn decrypt(&self, owner: &str, text: &str) -> Option<Vec<u8>> {
        let mut bytes = BASE64_STANDARD.decode(text).ok()?;
        let (nonce, content) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        Some(self.aead().ok()?.open_in_place(nonce, Aad::from(owner), content).ok()?.to_vec())
    }

    fn aead(&self) -> Result<RandomizedNonceKey, Unspecified> {
        RandomizedNonceKey::new(&AES_256_GCM, &self.0)
    }
}
