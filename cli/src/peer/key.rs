//! A new WireGuard key pair for a device. It is stored nowhere.

use anyhow::Context;
use aws_lc_rs::agreement::{PrivateKey, X25519};
use litek8s_plan::PeerKey;

pub(crate) struct KeyPair {
    private: [u8; 32],
    public: PeerKey,
}

impl KeyPair {
    pub(crate) fn generate() -> anyhow::Result<Self> {
        let mut random = [0; 32];
        aws_lc_rs::rand::fill(&mut random)
            .ok()
            .and_then(|()| Self::of(random))
            .context("failed to generate a key")
    }

    fn of(mut private: [u8; 32]) -> Option<Self> {
        // Clamped as by `wg genkey` (RFC 7748, section 5).
        private[0] &= 0b1111_1000;
        private[31] = private[31] & 0b0111_1111 | 0b0100_0000;
        let public = PrivateKey::from_private_key(&X25519, &private).ok()?.compute_public_key().ok()?;
        Some(Self { private, public: PeerKey(public.as_ref().try_into().ok()?) })
    }

    pub(crate) fn public(&self) -> PeerKey {
        self.public
    }

    /// The private key, as `wg genkey` prints it.
    pub(crate) fn expose_private(&self) -> String {
        PeerKey(self.private).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The test vector of RFC 7748, section 6.1.
    #[test]
    fn the_public_key_is_that_of_every_other_implementation() {
        let PeerKey(private) = "dwdtCnMYpX08FsFyUbJmRd9ML4frwJkqsXf7pR25LCo=".parse().ok().unwrap();
        let pair = KeyPair::of(private).unwrap();
        assert_eq!(pair.public().to_string(), "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=");
        assert_eq!(pair.expose_private(), "cAdtCnMYpX08FsFyUbJmRd9ML4frwJkqsXf7pR25LGo=");
    }
}
