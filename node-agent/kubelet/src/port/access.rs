//! Authenticates and authorizes clients by asking a server, and remembers its verdicts for a short time.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Context;
use http::StatusCode;
use k8s_openapi::api::authentication::v1::{TokenReviewStatus, UserInfo};
use k8s_openapi::api::authorization::v1::SubjectAccessReviewStatus;
use litek8s_client::Client;
use litek8s_daemon::connections::Slot;
use litek8s_daemon::pki::sha256_fingerprint;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until, timeout};

use crate::peer::ask_server;
use crate::streams::Refusal;

/// How long a verdict is used.
const ALLOWED_TTL: Duration = Duration::from_secs(120);
const REFUSED_TTL: Duration = Duration::from_secs(5);
/// How long an approval is used before a server is asked whether its credential was revoked.
const AUTHENTICATED_TTL: Duration = Duration::from_secs(4);
/// How long that may take. Without an answer the approval stays, so that scrapes outlast a short outage.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_VERDICTS: usize = 256;
/// The least time between two reviews, so that no client can load the servers in this node's name.
const REVIEW_INTERVAL: Duration = Duration::from_millis(50);
const REVIEW_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Clone, Copy)]
pub(super) enum Credential<'a> {
    /// In DER. The handshake has verified it, but only a server knows whether it was revoked.
    Certificate(&'a [u8]),
    Token(&'a str),
}

/// The subresources of the Node, of which the client must be allowed to `get` one.
pub(super) type Subresources = &'static [&'static str];
/// The name of the user who is allowed.
type Verdict = Result<String, Refusal>;
/// The kind and the digest of a credential, and what it asks for.
type Key = (&'static str, String, Subresources);

pub(super) struct Access {
    client: Client,
    verdicts: Mutex<Verdicts>,
    next_review: tokio::sync::Mutex<Instant>,
}

#[derive(Default)]
struct Verdicts(BTreeMap<Key, Cached>);

#[derive(Clone)]
struct Cached {
    verdict: Verdict,
    /// The end of its use.
    end: Instant,
    /// When a server was last asked about the credential.
    checked: Instant,
}

pub(super) fn unauthorized() -> Refusal {
    Refusal::new(StatusCode::UNAUTHORIZED, "Unauthorized")
}

impl Access {
    pub(super) fn new(client: Client) -> Self {
        Self { client, verdicts: Mutex::default(), next_review: Instant::now().into() }
    }

    /// Refuses with 401 or 403, or with 503 while no server answers.
    pub(super) async fn check(
        &self,
        credential: Credential<'_>,
        subresources: Subresources,
        slot: &Slot,
    ) -> Verdict {
        let key = match credential {
            Credential::Certificate(der) => ("certificate", sha256_fingerprint(der), subresources),
            Credential::Token(token) => ("token", sha256_fingerprint(token.as_bytes()), subresources),
        };
        let now = Instant::now();
        let known = self.verdicts().get(&key, now);
        if let Some(Cached { verdict, checked, .. }) = known {
            if verdict.is_ok() && now >= checked + AUTHENTICATED_TTL {
                self.recheck(key, credential, slot).await?;
            }
            return verdict;
        }
        let reviewed = timeout(REVIEW_TIMEOUT, self.decide(credential, subresources, slot)).await;
        let verdict = reviewed.context("no answer in time").flatten().map_err(|error| {
            tracing::debug!(%error, "failed to review a client of the kubelet's port, refusing it");
            Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "no API server has reviewed the credentials")
        })?;
        self.verdicts().insert(key, verdict.clone(), now);
        verdict
    }

    /// Refuses an approved credential that was revoked since. This does not queue with the reviews, or a flood of those
    /// would keep the approval alive.
    async fn recheck(&self, key: Key, credential: Credential<'_>, slot: &Slot) -> Result<(), Refusal> {
        let now = Instant::now();
        if let Ok(Ok(None)) = timeout(RECHECK_TIMEOUT, self.authenticate(credential, slot)).await {
            self.verdicts().insert(key, Err(unauthorized()), now);
            return Err(unauthorized());
        }
        self.verdicts().0.entry(key).and_modify(|cached| cached.checked = now);
        Ok(())
    }

    fn verdicts(&self) -> MutexGuard<'_, Verdicts> {
        self.verdicts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn decide(
        &self,
        credential: Credential<'_>,
        subresources: Subresources,
        slot: &Slot,
    ) -> anyhow::Result<Verdict> {
        {
            let mut next = self.next_review.lock().await;
            sleep_until(*next).await;
            *next = Instant::now() + REVIEW_INTERVAL;
        }
        let Some(user) = self.authenticate(credential, slot).await? else { return Ok(Err(unauthorized())) };
        let name = user.username.unwrap_or_default();
        for subresource in subresources {
            let attributes = json!({
                "verb": "get", "version": "v1", "resource": "nodes", "subresource": subresource,
                "name": self.client.node_name(),
            });
            let spec = json!({
                "user": name, "uid": user.uid, "groups": user.groups, "extra": user.extra,
                "resourceAttributes": attributes,
            });
            let status: SubjectAccessReviewStatus =
                self.review("authorization", "SubjectAccessReview", spec).await?;
            if status.allowed {
                return Ok(Ok(name));
            }
        }
        let message = format!("Forbidden: {name} may not get nodes/{}", subresources.join(" or nodes/"));
        Ok(Err(Refusal::new(StatusCode::FORBIDDEN, message)))
    }

    async fn authenticate(
        &self,
        credential: Credential<'_>,
        slot: &Slot,
    ) -> anyhow::Result<Option<UserInfo>> {
        let (user, reason): (Option<UserInfo>, _) = match credential {
            Credential::Certificate(der) => {
                (ask_server(&self.client, "client-review", der.to_vec()).await?, None)
            }
            Credential::Token(token) => {
                let status: TokenReviewStatus =
                    self.review("authentication", "TokenReview", json!({"token": token})).await?;
                (status.user.filter(|_| status.authenticated == Some(true)), status.error)
            }
        };
        if user.is_none() {
            slot.report_refusal(reason.as_deref().unwrap_or("the credential is revoked or invalid"));
        }
        Ok(user)
    }

    /// Creates a review, and returns its status.
    async fn review<S: DeserializeOwned>(&self, group: &str, kind: &str, spec: Value) -> anyhow::Result<S> {
        #[derive(Deserialize)]
        struct Review<T> {
            status: T,
        }
        let version = format!("{group}.k8s.io/v1");
        let body = serde_json::to_vec(&json!({"apiVersion": version, "kind": kind, "spec": spec}))?;
        let reviews = kube::core::Request::new(format!("/apis/{version}/{}s", kind.to_lowercase()));
        let request = reviews.create(&kube::api::PostParams::default(), body)?;
        Ok(self.client.kube().request::<Review<S>>(request).await?.status)
    }
}

impl Verdicts {
    fn get(&self, key: &Key, now: Instant) -> Option<Cached> {
        self.0.get(key).filter(|cached| now < cached.end).cloned()
    }

    fn insert(&mut self, key: Key, verdict: Verdict, now: Instant) {
        self.0.remove(&key);
        let is_full = self.0.len() >= MAX_VERDICTS;
        self.0.retain(|_, Cached { verdict, end, .. }| now < *end && (verdict.is_ok() || !is_full));
        if self.0.len() < MAX_VERDICTS {
            let end = now + if verdict.is_ok() { ALLOWED_TTL } else { REFUSED_TTL };
            self.0.insert(key, Cached { verdict, end, checked: now });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdicts_expire_and_bad_tokens_displace_no_good_one() {
        let key = |number: usize| -> Key { ("token", number.to_string(), &["metrics"]) };
        let (mut verdicts, now) = (Verdicts::default(), Instant::now());
        verdicts.insert(key(0), Ok("prometheus".to_owned()), now);
        (1..=1000).for_each(|number| verdicts.insert(key(number), Err(unauthorized()), now));
        assert!(verdicts.0.len() <= MAX_VERDICTS);
        let known = |after| [0, 1000].map(|number| verdicts.get(&key(number), now + after).is_some());
        assert_eq!(
            [Duration::ZERO, REFUSED_TTL, ALLOWED_TTL].map(known),
            [[true; 2], [true, false], [false; 2]]
        );
    }
}
