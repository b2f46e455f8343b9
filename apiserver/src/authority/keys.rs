//! The keys of ServiceAccounts and of the front proxy as they are replaced. Until the first rotation they are only in
//! their files. No file, store or clock.

use std::time::SystemTime;

use anyhow::Context;
use litek8s_cluster::cluster_key::ClusterKey;
use litek8s_daemon::pki::{Authority, Identity};
use serde::{Deserialize, Serialize};

/// How many earlier CAs the front proxy's certificate leads to.
const MAX_CHAIN: usize = 4;

/// All keys and certificates are in PEM, and all lists have the oldest first.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keys {
    /// The trusted keys of ServiceAccount tokens. The [`ClusterKey`] is derived from the last.
    service_account: Vec<String>,
    /// The index of the one that signs.
    signing: usize,
    /// Certificate and key of the front proxy's trusted CAs. The last one signs.
    front_proxy: Vec<(String, String)>,
    front_proxy_chain: Vec<String>,
    /// The epoch in which the last keys were added.
    since: u32,
    /// The ids of the earlier cluster keys.
    pub(crate) replaced: Vec<String>,
    /// The newest key, in an [envelope](super::envelope) for each server.
    pub(crate) envelopes: Vec<String>,
}

impl Keys {
    /// Adds keys to the present ones, which are given as the files have them. Returns the new ServiceAccount key, which
    /// does not sign yet.
    pub(crate) fn add(
        &mut self,
        service_account: &str,
        front_proxy: Identity,
        epoch: u32,
        now: SystemTime,
    ) -> anyhow::Result<String> {
        if self.service_account.is_empty() {
            self.service_account.push(service_account.to_owned());
        }
        self.add_front_proxy(front_proxy, epoch, now)?;
        self.replaced.push(ClusterKey::of(service_account).id());
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?.serialize_pem();
        self.service_account.push(key.clone());
        Ok(key)
    }

    /// Adds a CA for the front proxy, which signs from now on. `front_proxy` is the one in the files.
    pub(crate) fn add_front_proxy(
        &mut self,
        front_proxy: Identity,
        epoch: u32,
        now: SystemTime,
    ) -> anyhow::Result<()> {
        if self.front_proxy.is_empty() {
            self.front_proxy.push((format!("{}\n", front_proxy.certificate.trim_end()), front_proxy.key));
        }
        let (signer, _) = self.front_proxy()?.context("the front proxy has no CA")?;
        let (next, cross_certificate) = signer.successor(&format!("front-proxy-ca-{epoch}"), now)?;
        self.front_proxy.push((next.certificate, next.key));
        self.front_proxy_chain.push(cross_certificate);
        self.front_proxy_chain.drain(..self.front_proxy_chain.len().saturating_sub(MAX_CHAIN));
        self.since = epoch;
        Ok(())
    }

    /// Drops all but the newest CA of the front proxy.
    pub(crate) fn retire_front_proxy(&mut self) {
        self.front_proxy.drain(..self.front_proxy.len().saturating_sub(1));
    }

    pub(crate) fn sign_with_newest(&mut self) {
        self.signing = self.service_account.len().saturating_sub(1);
    }

    /// Drops all but the newest keys.
    pub(crate) fn retire(&mut self) {
        self.service_account.drain(..self.service_account.len().saturating_sub(1));
        self.retire_front_proxy();
        self.envelopes.clear();
        self.sign_with_newest();
    }

    /// The newest ServiceAccount key.
    pub(crate) fn newest(&self) -> Option<&str> {
        self.service_account.last().map(String::as_str)
    }

    /// The ServiceAccount key that signs, and the trusted ones.
    pub(crate) fn service_account(&self) -> Option<(&str, &[String])> {
        Some((self.service_account.get(self.signing)?, &self.service_account))
    }

    /// The front proxy's CA that signs, and the certificates of the trusted ones.
    pub(crate) fn front_proxy(&self) -> anyhow::Result<Option<(Authority, String)>> {
        let Some((certificate, key)) = self.front_proxy.last() else { return Ok(None) };
        let signer = Authority::from_pem(certificate, key)?.context("a CA has another's key")?;
        let chain = self.front_proxy_chain.iter().rev().map(String::as_str).collect();
        let bundle = self.front_proxy.iter().map(|(certificate, _)| certificate.as_str()).collect();
        Ok(Some((signer.in_epoch(self.since, chain), bundle)))
    }

    /// Name and content of the files in `pki`. Backups wait for the last one.
    pub(super) fn files(&self) -> Vec<(&'static str, &str)> {
        let Some((certificate, key)) = self.front_proxy.last() else { return Vec::new() };
        let front_proxy =
            [("front-proxy-ca.key", key.as_str()), ("front-proxy-ca.crt", certificate.as_str())];
        front_proxy.into_iter().chain(self.newest().map(|newest| ("service-account.key", newest))).collect()
    }
}
