//! An issuer's public keys (RFC 7517) and the verification of signatures (RFC 7518 §3). There is no symmetric
//! algorithm and no `none`.

use aws_lc_rs::signature::{
    self, EcdsaVerificationAlgorithm, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::{Deserialize, Deserializer};

/// The first byte of an uncompressed point (SEC 1 §2.3.3).
const UNCOMPRESSED: u8 = 4;

/// The algorithms that kube-apiserver takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[value(rename_all = "verbatim")]
pub(crate) enum Algorithm {
    RS256,
    RS384,
    RS512,
    PS256,
    PS384,
    PS512,
    ES256,
    ES384,
    ES512,
}

/// A signature, and what it covers.
pub(crate) struct Signed<'a> {
    pub(crate) algorithm: Algorithm,
    /// Empty if any key may have signed.
    pub(crate) key_id: String,
    pub(crate) message: &'a [u8],
    pub(crate) signature: Vec<u8>,
}

/// The keys for signatures in a JWK Set.
#[derive(Default)]
pub(crate) struct KeySet(Vec<Key>);

/// A JWK. The numbers of the other type of key are empty.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Key {
    kty: String,
    kid: Option<String>,
    r#use: Option<String>,
    n: Octets,
    e: Octets,
    x: Octets,
    y: Octets,
}

#[derive(Default)]
struct Octets(Vec<u8>);

impl<'de> Deserialize<'de> for Octets {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = Option::<String>::deserialize(from)?.unwrap_or_default();
        BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).map(Self).map_err(serde::de::Error::custom)
    }
}

impl Octets {
    /// Without the sign byte that Java's issuers put in front (RFC 7518 §6.3.1.1).
    fn minimal(&self) -> &[u8] {
        self.0.strip_prefix(&[0]).unwrap_or(&self.0)
    }
}

impl KeySet {
    /// Keys that are not understood are left out (RFC 7517 §5).
    pub(crate) fn parse(json: &[u8]) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<serde_json::Value>,
        }
        let document: Document = serde_json::from_slice(json)?;
        let keys = document.keys.iter().filter_map(|key| Key::deserialize(key).ok());
        Ok(Self(keys.filter(|key| key.r#use.as_deref() != Some("enc")).collect()))
    }

    pub(crate) fn verifies(&self, signed: &Signed<'_>) -> bool {
        let is_named = |key: &Key| signed.key_id.is_empty() || key.kid.as_ref() == Some(&signed.key_id);
        self.0.iter().any(|key| is_named(key) && key.verifies(signed))
    }
}

impl Key {
    fn verifies(&self, signed: &Signed<'_>) -> bool {
        let rsa = |parameters: &'static RsaParameters| {
            let key = RsaPublicKeyComponents { n: self.n.minimal(), e: self.e.minimal() };
            self.kty == "RSA" && key.verify(parameters, signed.message, &signed.signature).is_ok()
        };
        let ecdsa = |curve: &'static EcdsaVerificationAlgorithm| {
            let key =
                UnparsedPublicKey::new(curve, [&[UNCOMPRESSED][..], &self.x.0[..], &self.y.0[..]].concat());
            self.kty == "EC" && key.verify(signed.message, &signed.signature).is_ok()
        };
        match signed.algorithm {
            Algorithm::RS256 => rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&signature::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&signature::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&signature::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => ecdsa(&signature::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => ecdsa(&signature::ECDSA_P384_SHA384_FIXED),
            Algorithm::ES512 => ecdsa(&signature::ECDSA_P521_SHA512_FIXED),
        }
    }
}
