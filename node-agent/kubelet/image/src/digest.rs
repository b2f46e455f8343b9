//! Content digests. Those that the node makes itself, such as the IDs of images, are SHA-256.

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::digest::{Context, SHA256, SHA384, SHA512};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Algorithm {
    Sha256,
    Sha384,
    Sha512,
}

impl Algorithm {
    fn implementation(self) -> &'static aws_lc_rs::digest::Algorithm {
        match self {
            Self::Sha256 => &SHA256,
            Self::Sha384 => &SHA384,
            Self::Sha512 => &SHA512,
        }
    }

    fn bytes(self) -> usize {
        self.implementation().output_len()
    }
}

/// A digest, written `sha256:`, `sha384:` or `sha512:` and lowercase hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Digest([u8; 64], Algorithm);

impl Digest {
    /// The digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        let mut hasher = Hasher::default();
        hasher.update(bytes);
        hasher.finish()
    }

    /// The digits without the algorithm.
    pub fn hex(&self) -> String {
        HEXLOWER.encode(&self.0[..self.1.bytes()])
    }

    /// For content that is to be compared with this digest.
    pub(crate) fn hasher(&self) -> Hasher {
        Hasher::new(self.1)
    }

    /// The number of digits tells the algorithm.
    pub(crate) fn from_hex(hex: &str) -> Option<Self> {
        let known = [Algorithm::Sha256, Algorithm::Sha384, Algorithm::Sha512];
        let algorithm = known.into_iter().find(|it| hex.len() == 2 * it.bytes())?;
        let mut bytes = [0; 64];
        HEXLOWER.decode_mut(hex.as_bytes(), &mut bytes[..algorithm.bytes()]).ok()?;
        Some(Self(bytes, algorithm))
    }

    /// The chain ID of each layer: it identifies the layer together with all below it (OCI image specification,
    /// "Layer ChainID").
    pub(crate) fn chain(diff_ids: &[Self]) -> Vec<Self> {
        let mut chain: Vec<Self> = Vec::with_capacity(diff_ids.len());
        for diff_id in diff_ids {
            let next = chain.last().map(|below| Self::of(format!("{below} {diff_id}").as_bytes()));
            chain.push(next.unwrap_or(*diff_id));
        }
        chain
    }
}

impl FromStr for Digest {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digest = text
            .split_once(':')
            .and_then(|(name, hex)| Self::from_hex(hex).filter(|_| name == format!("sha{}", 4 * hex.len())));
        digest.ok_or("a digest must be sha256: and 64 lowercase hexadecimal digits, or the like with sha384: or sha512:")
    }
}

impl TryFrom<String> for Digest {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        digest.to_string()
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha{}:{}", 8 * self.1.bytes(), self.hex())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Computes a [`Digest`] piece by piece.
pub(crate) struct Hasher(Context, Algorithm);

impl Default for Hasher {
    fn default() -> Self {
        Self::new(Algorithm::Sha256)
    }
}

impl Hasher {
    fn new(algorithm: Algorithm) -> Self {
        Self(Context::new(algorithm.implementation()), algorithm)
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub(crate) fn finish(self) -> Digest {
        let mut bytes = [0; 64];
        bytes[..self.1.bytes()].copy_from_slice(self.0.finish().as_ref());
        Digest(bytes, self.1)
    }
}
