//! Carries a new cluster key through the store, which the holder of the old key may be able to read and open.
//!
//! It is encrypted to the key of one server's member certificate, which never leaves that server: ephemeral-static ECDH
//! on P-256, as in ECIES (SEC 1 §5.1). The old cluster key enters the key derivation, so that the right to write the
//! record does not suffice to plant a key.

use anyhow::Context;
use aws_lc_rs::agreement::{ECDH_P256, PrivateKey, UnparsedPublicKey, agree};
use base64::prelude::{BASE64_STANDARD, Engine};
use data_encoding::HEXLOWER;
use litek8s_cluster::cluster_key::ClusterKey;

const PURPOSE: &str = "envelope";

/// Encrypts `secret` to a SubjectPublicKeyInfo in DER. The result has no white space.
pub(crate) fn seal(old: &ClusterKey, recipient: &[u8], secret: &str) -> anyhow::Result<String> {
    let ephemeral = PrivateKey::generate(&ECDH_P256)?;
    let public = ephemeral.compute_public_key()?;
    let key =
        derive(old, &ephemeral, recipient, public.as_ref()).context("a server's key is not on P-256")?;
    Ok(format!("{}.{}", BASE64_STANDARD.encode(public.as_ref()), key.seal(PURPOSE, secret.as_bytes())?))
}

/// Decrypts with a private key in PEM; `None` if the envelope is for another.
pub(crate) fn open(old: &ClusterKey, own: &str, envelope: &str) -> Option<String> {
    let own = rcgen::KeyPair::from_pem(own).ok()?;
    let own = PrivateKey::from_private_key_der(&ECDH_P256, own.serialized_der()).ok()?;
    let (public, sealed) = envelope.split_once('.')?;
    let public = BASE64_STANDARD.decode(public).ok()?;
    String::from_utf8(derive(old, &own, &public, &public)?.open(PURPOSE, sealed)?).ok()
}

fn derive(old: &ClusterKey, own: &PrivateKey, other: &[u8], ephemeral: &[u8]) -> Option<ClusterKey> {
    let derive = |shared: &[u8]| {
        Ok(ClusterKey::of(&HEXLOWER.encode(&old.derive(PURPOSE, &[shared, ephemeral].concat()))))
    };
    agree(own, UnparsedPublicKey::new(&ECDH_P256, other), (), derive).ok()
}

#[cfg(test)]
mod tests {
    use rcgen::{KeyPair, PublicKeyData};

    use super::*;

    #[test]
    fn an_envelope_needs_both_the_recipients_key_and_the_old_cluster_key() {
        let (old, [server, lost]) = (
            ClusterKey::of("old"),
            [(); 2].map(|()| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()),
        );
        let (own, envelope) =
            (server.serialize_pem(), seal(&old, &server.subject_public_key_info(), "new").unwrap());
        assert_eq!(open(&old, &own, &envelope).as_deref(), Some("new"));
        assert_eq!(open(&old, &lost.serialize_pem(), &envelope), None);
        assert_eq!(open(&ClusterKey::of("other"), &own, &envelope), None);
        for damaged in ["", ".", &envelope[4..], &envelope[..envelope.len() - 4]] {
            assert_eq!(open(&old, &own, damaged), None, "{damaged}");
        }
    }
}
