//! The claims of ServiceAccount tokens, in Kubernetes' format.

use serde::{Deserialize, Serialize};

/// The claims of a token (JWT, RFC 7519).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The audiences.
    pub aud: Vec<String>,
    /// Expiry, in Unix seconds.
    pub exp: i64,
    /// Time of issue, in Unix seconds.
    pub iat: i64,
    /// The issuer.
    pub iss: String,
    /// The unique id of the token.
    #[serde(default)]
    pub jti: String,
    /// The objects that the token is bound to.
    #[serde(rename = "kubernetes.io")]
    pub kubernetes: KubernetesClaims,
    /// Start of validity, in Unix seconds.
    pub nbf: i64,
    /// The user name.
    pub sub: String,
}

/// The objects that a token is bound to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KubernetesClaims {
    /// The namespace of the ServiceAccount, the pod and the Secret.
    pub namespace: String,
    /// The node that the token is bound to, or the node of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Reference>,
    /// The pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<Reference>,
    /// The Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Reference>,
    /// The ServiceAccount.
    pub serviceaccount: Reference,
    /// When an extended token should have been replaced, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warnafter: Option<i64>,
}

/// An object by name and uid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reference {
    /// The name.
    pub name: String,
    /// The uid, which tells it from a later object with the same name.
    pub uid: String,
}

/// The objects other than the ServiceAccount that a new token is bound to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bound {
    /// The pod.
    pub pod: Option<Reference>,
    /// The Secret.
    pub secret: Option<Reference>,
    /// The node, or the node of the pod.
    pub node: Option<Reference>,
}

impl Claims {
    /// The claims of a new token for a ServiceAccount. `now` is in Unix seconds, `life` in seconds.
    pub fn new(
        (namespace, account): (&str, Reference),
        bound: Bound,
        audiences: Vec<String>,
        (now, life): (i64, i64),
        id: String,
    ) -> Self {
        Self {
            aud: audiences,
            exp: now.saturating_add(life),
            iat: now,
            iss: super::ISSUER.to_owned(),
            jti: id,
            nbf: now,
            sub: format!("{}{namespace}:{}", super::USER_PREFIX, account.name),
            kubernetes: KubernetesClaims {
                namespace: namespace.to_owned(),
                node: bound.node,
                pod: bound.pod,
                secret: bound.secret,
                serviceaccount: account,
                warnafter: None,
            },
        }
    }
}
