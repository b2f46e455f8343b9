//! ServiceAccount tokens: JWTs that this server signs. They are bound to objects in the store and become invalid when
//! one of these is deleted, which is checked for every request.

mod cache;
mod claims;
mod keys;
mod rotation;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, RwLock};

use jsonwebtoken::{Algorithm, Validation};
use litek8s_daemon::pki::PkiError;
use litek8s_store::{GroupResource, Object, ObjectKey, View};
use serde_json::{Value, json};

pub use claims::{Bound, Claims, KubernetesClaims, Reference};
pub(crate) use rotation::pod_token_id;

use crate::request::{AUTHENTICATED, UserInfo};
use rotation::KeyRing;

/// The issuer of all tokens, as in-cluster clients expect it.
pub const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
/// The prefix of a ServiceAccount's user name; namespace and name follow.
pub const USER_PREFIX: &str = "system:serviceaccount:";
/// The group of all ServiceAccounts.
pub const GROUP: &str = "system:serviceaccounts";
/// The tolerated clock difference in seconds.
const LEEWAY: i64 = 60;
/// How many seconds the tokens of a deleted object stay valid after its `deletionTimestamp` (`jwt.WithLeeway`
/// upstream).
const LEFT_AFTER_DELETION: i64 = 60;

/// Why a token is invalid. Clients are told only "Unauthorized".
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    /// The signature or the format is invalid.
    #[error("not a valid token: {0}")]
    Invalid(#[from] jsonwebtoken::errors::Error),
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token is not valid yet.
    #[error("the token is not valid yet")]
    Early,
    /// The token is for another audience.
    #[error("the token is not for this audience")]
    Audience,
    /// An object that the token is bound to does not exist, or has been replaced by one with the same name.
    #[error("{0} of the token is gone")]
    Unbound(String),
}

/// Signs and verifies ServiceAccount tokens.
pub struct Issuer {
    ring: RwLock<Arc<KeyRing>>,
    jwks: Value,
    /// The [receipts](Self::receipt) of a rotation that are not in the store yet.
    issued: Mutex<BTreeSet<String>>,
}

impl std::fmt::Debug for Issuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issuer").field("kid", &self.ring().header.kid).finish_non_exhaustive()
    }
}

/// The result of a successful verification.
#[derive(Debug, Clone)]
pub struct Verified {
    /// The user of the token.
    pub user: UserInfo,
    /// The audiences that were asked for and that the token has.
    pub audiences: Vec<String>,
}

impl Issuer {
    /// An issuer with an ECDSA P-256 key in PKCS #8 PEM.
    pub fn from_pem(pem: &str) -> Result<Self, IssuerError> {
        let ring = KeyRing::new(pem, &[])?;
        Ok(Self { jwks: ring.jwks.clone(), ring: RwLock::new(Arc::new(ring)), issued: Mutex::default() })
    }

    /// The public key at the start as a JSON Web Key Set.
    pub fn jwks(&self) -> &Value {
        &self.jwks
    }

    /// The OpenID discovery document, served at `/.well-known/openid-configuration`.
    pub fn discovery(&self) -> Value {
        json!({
            "issuer": ISSUER,
            "jwks_uri": format!("{ISSUER}/openid/v1/jwks"),
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["ES256"],
        })
    }

    /// If a token that was just verified is past its `warnafter`: upstream's note about it for the audit log.
    pub(crate) fn staleness(&self, token: &str, now: i64) -> Option<String> {
        let claims = self.ring().checked.claims(token, || Err(())).ok()?;
        let seconds = Some(now - claims.kubernetes.warnafter?).filter(|seconds| *seconds > 0)?;
        Some(format!("subject: {}, seconds after warning threshold: {seconds}", claims.sub))
    }

    /// Signs claims as a token.
    pub fn sign(&self, claims: &Claims) -> Result<String, TokenError> {
        let ring = self.ring();
        let token = jsonwebtoken::encode(&ring.header, claims, &ring.encoding)?;
        self.add_receipts(ring.receipt_of(claims));
        Ok(token)
    }

    /// Verifies a token at `now` (Unix seconds), and that the objects that it is bound to exist in `view`.
    ///
    /// The token must have one of `audiences`; if the list is empty, that of the API server.
    pub fn verify(
        &self,
        token: &str,
        audiences: &[String],
        view: &View,
        now: i64,
    ) -> Result<Verified, TokenError> {
        let mut validation = Validation::new(Algorithm::ES256);
        validation.set_issuer(&[ISSUER]);
        validation.set_required_spec_claims(&["exp", "iss", "sub"]);
        // The library would use the system clock and all audiences; both are checked below.
        validation.validate_exp = false;
        validation.validate_aud = false;
        let ring = self.ring();
        let claims = ring.checked.claims(token, || ring.decode(token, &validation))?;
        if now > claims.exp + LEEWAY {
            return Err(TokenError::Expired);
        }
        if now < claims.nbf - LEEWAY {
            return Err(TokenError::Early);
        }
        let own = [ISSUER.to_owned()];
        let wanted = if audiences.is_empty() { &own[..] } else { audiences };
        let audiences: Vec<String> = wanted.iter().filter(|a| claims.aud.contains(a)).cloned().collect();
        if audiences.is_empty() {
            return Err(TokenError::Audience);
        }
        check_bound(&claims, view, now)?;
        Ok(Verified { user: user_of(&claims), audiences })
    }
}

/// Why the issuer's key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IssuerError {
    /// The key file cannot be read or parsed.
    #[error("the key of service account tokens: {0}")]
    Key(#[from] PkiError),
    /// The JWT library refuses the key.
    #[error("the key of service account tokens: {0}")]
    Token(#[from] jsonwebtoken::errors::Error),
    /// The key is not an ECDSA P-256 key.
    #[error("the key of service account tokens is not ECDSA P-256")]
    Kind,
}

/// Checks that all objects that a token is bound to exist with the same uid and have not been deleted.
fn check_bound(claims: &Claims, view: &View, now: i64) -> Result<(), TokenError> {
    let kubernetes = &claims.kubernetes;
    let namespace = kubernetes.namespace.as_str();
    let mut bound = vec![("serviceaccounts", namespace, &kubernetes.serviceaccount)];
    bound.extend(kubernetes.pod.as_ref().map(|pod| ("pods", namespace, pod)));
    bound.extend(kubernetes.secret.as_ref().map(|secret| ("secrets", namespace, secret)));
    // Unlike in kube-apiserver, a pod's token also ends with its Node, and at once: the machine may be lost.
    bound.extend(kubernetes.node.as_ref().map(|node| ("nodes", "", node)));
    for (resource, namespace, reference) in bound {
        let key = ObjectKey::new(GroupResource::new("", resource), namespace, &reference.name);
        let good = |object: &Arc<Object>| {
            let is_deleted =
                if resource == "nodes" { object.meta.is_terminating() } else { has_ended(object, now) };
            object.meta.uid == reference.uid && !is_deleted
        };
        if !view.get(&key).is_some_and(good) {
            return Err(TokenError::Unbound(format!("{key}")));
        }
    }
    Ok(())
}

/// Whether a deleted object's grace period is over, although finalizers still keep it in the store.
fn has_ended(object: &Object, now: i64) -> bool {
    let Some(text) = object.meta.deletion_timestamp.as_deref() else { return false };
    let end = text.parse::<jiff::Timestamp>().map_or(i64::MIN, jiff::Timestamp::as_second);
    now > end.saturating_add(LEFT_AFTER_DELETION)
}

fn user_of(claims: &Claims) -> UserInfo {
    let kubernetes = &claims.kubernetes;
    let mut user = user(&kubernetes.namespace, &kubernetes.serviceaccount.name);
    user.uid.clone_from(&kubernetes.serviceaccount.uid);
    let mut extra = |key: &str, value: String| {
        user.extra.insert(format!("authentication.kubernetes.io/{key}"), vec![value]);
    };
    if !claims.jti.is_empty() {
        extra("credential-id", format!("JTI={}", claims.jti));
    }
    for (kind, reference) in [("pod", &kubernetes.pod), ("node", &kubernetes.node)] {
        if let Some(reference) = reference {
            extra(&format!("{kind}-name"), reference.name.clone());
            extra(&format!("{kind}-uid"), reference.uid.clone());
        }
    }
    user
}

/// The user that a ServiceAccount is authenticated as.
pub fn user(namespace: &str, name: &str) -> UserInfo {
    let groups = [GROUP.to_owned(), format!("{GROUP}:{namespace}"), AUTHENTICATED.to_owned()];
    UserInfo::new(format!("{USER_PREFIX}{namespace}:{name}"), groups)
}

/// Opens the issuer's key file, or creates it with mode 0600.
pub fn open_issuer(path: &std::path::Path) -> Result<Arc<Issuer>, IssuerError> {
    Ok(Arc::new(Issuer::from_pem(&keys::open(path)?)?))
}

#[cfg(test)]
mod tests;
