//! The issuer's keys while they are replaced: several verify, and one signs. Meanwhile the issuer keeps a receipt of each
//! pod's token, by which the cluster knows when the old key can go.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};

use data_encoding::HEXLOWER;
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::cache::Cache;
use super::{Claims, Issuer, IssuerError, keys};

/// The keys at one time. The cache goes with them, so that no signature of a retired key stays verified.
pub(super) struct KeyRing {
    pub(super) encoding: EncodingKey,
    pub(super) header: Header,
    /// That of `encoding` is the first.
    decoding: Vec<DecodingKey>,
    pub(super) jwks: Value,
    pub(super) checked: Cache,
}

impl KeyRing {
    /// The keys are in PEM. `signing` is trusted in any case.
    pub(super) fn new(signing: &str, trusted: &[String]) -> Result<Self, IssuerError> {
        let mut header = Header::new(Algorithm::ES256);
        (header.typ, header.kid) = (None, Some(keys::public(signing)?.kid));
        let (mut decoding, mut jwks) = (Vec::new(), Vec::new());
        for pem in
            [signing].into_iter().chain(trusted.iter().map(String::as_str).filter(|pem| *pem != signing))
        {
            let keys::PublicKey { x, y, kid } = keys::public(pem)?;
            decoding.push(DecodingKey::from_ec_components(&x, &y)?);
            jwks.push(json!({"use": "sig", "kty": "EC", "kid": kid, "crv": "P-256", "alg": "ES256", "x": x, "y": y}));
        }
        let encoding = EncodingKey::from_ec_pem(signing.as_bytes())?;
        Ok(Self { encoding, header, decoding, jwks: json!({"keys": jwks}), checked: Cache::default() })
    }

    pub(super) fn decode(&self, token: &str, validation: &Validation) -> Result<Claims, Error> {
        for key in &self.decoding {
            match jsonwebtoken::decode::<Claims>(token, key, validation) {
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                decoded => return decoded.map(|decoded| decoded.claims),
            }
        }
        Err(ErrorKind::InvalidSignature.into())
    }

    /// `None` unless the token is a pod's, and a rotation is under way.
    pub(super) fn receipt_of(&self, claims: &Claims) -> Option<String> {
        let pod = claims.kubernetes.pod.as_ref().filter(|_| self.decoding.len() > 1)?;
        Some(self.receipt(&pod_token_id(&pod.uid, claims.aud.first()?)))
    }

    fn receipt(&self, id: &str) -> String {
        let kid = self.header.kid.as_deref().unwrap_or_default();
        format!("{id}.{kid:.6}")
    }
}

/// A short name for a pod's tokens with this audience.
pub(crate) fn pod_token_id(pod_uid: &str, audience: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(format!("{pod_uid} {audience}"))[..6])
}

impl Issuer {
    pub(super) fn ring(&self) -> Arc<KeyRing> {
        self.ring.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Signs with `signing` from now on, and accepts only its tokens and those of `trusted`.
    pub(crate) fn replace_keys(&self, signing: &str, trusted: &[String]) -> Result<(), IssuerError> {
        let ring = Arc::new(KeyRing::new(signing, trusted)?);
        *self.ring.write().unwrap_or_else(PoisonError::into_inner) = ring;
        Ok(())
    }

    /// The public keys that are trusted now, served at `/openid/v1/jwks`.
    pub(crate) fn trusted_jwks(&self) -> String {
        self.ring().jwks.to_string()
    }

    /// Whether `token` names another key than the one that signs.
    pub(crate) fn is_of_other_key(&self, token: &str) -> bool {
        jsonwebtoken::decode_header(token).is_ok_and(|header| header.kid != self.ring().header.kid)
    }

    /// `ID.KEY`, which says that the signing key has signed a token with this [`pod_token_id`].
    pub(crate) fn receipt(&self, id: &str) -> String {
        self.ring().receipt(id)
    }

    pub(crate) fn add_receipts(&self, receipts: impl IntoIterator<Item = String>) {
        self.issued.lock().unwrap_or_else(PoisonError::into_inner).extend(receipts);
    }

    pub(crate) fn take_receipts(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.issued.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
