//! How machines join the cluster: a node sends a certificate signing request with a join token, or with its current
//! certificate for a renewal, and receives a client certificate for its own key.

pub(crate) mod tokens;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use http::HeaderMap;
use http_body_util::{BodyExt, Limited};
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::pki::{Authority, Leaf, PkiError, Usage};
use litek8s_machinery::status::Status;
use serde::Deserialize;
use serde_json::{Value, json};

pub use tokens::{Permanent, TokenCommand, open as open_token};

use crate::api::Api;
use crate::request::{NODE_USER_PREFIX, NODES};

/// The path of the CA certificate. It needs no authentication; a joining machine verifies the certificate by the hash
/// in its token.
pub const CA_PATH: &str = "/v1-litek8s/ca";
/// The path at which nodes request their certificates.
pub const NODE_PATH: &str = "/v1-litek8s/node-certificate";
/// The user in the token for joining servers, and the user that its bearer is authenticated as.
pub const SERVER_TOKEN_USER: &str = "server";
pub(crate) const SERVER_JOINER: &str = "system:litek8s:joining-server";
/// The lifetime of a node's certificate; agents renew it after two thirds.
const NODE_LIFE: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The largest body of a join request, in bytes.
const MAX_BODY: usize = 64 * 1024;
/// The longest name of a node, in bytes (RFC 1123 subdomain).
const MAX_NAME: usize = 253;

/// What is needed to admit machines.
#[derive(Debug, Clone)]
pub struct Join {
    /// The cluster's CA, which signs the certificates.
    pub authority: Arc<Authority>,
    /// The permanent join tokens at the start of the server.
    pub tokens: Vec<JoinToken>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NodeRequest {
    node_name: String,
    csr: String,
}

/// Answers `POST /v1-litek8s/node-certificate`. `renewing` is the node that the client certificate of the connection
/// belongs to, if any.
///
/// A request with a join token may ask for any node name, one with only a client certificate for the same name.
pub(crate) async fn node_certificate<B>(
    api: &Api,
    join: &Join,
    headers: &HeaderMap,
    renewing: Option<&str>,
    body: B,
    now: jiff::Timestamp,
) -> Result<Value, Status>
where
    B: hyper::body::Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let with_token = tokens::admits_node(api, headers).await?;
    if !with_token && renewing.is_none() {
        return Err(Status::unauthorized("Unauthorized"));
    }
    let body = Limited::new(body, MAX_BODY).collect().await;
    let body = body.map_err(|_| Status::request_entity_too_large(format!("limit is {MAX_BODY}")))?.to_bytes();
    let request: NodeRequest =
        serde_json::from_slice(&body).map_err(|error| Status::bad_request(error.to_string()))?;
    if !with_token && renewing != Some(request.node_name.as_str()) {
        return Err(Status::unauthorized("Unauthorized"));
    }
    if !is_node_name(&request.node_name) {
        return Err(Status::bad_request(format!(
            "nodeName {:?} is not a lower-case RFC 1123 name",
            request.node_name
        )));
    }
    let leaf = Leaf {
        common_name: format!("{NODE_USER_PREFIX}{}", request.node_name),
        organizations: vec![NODES.to_owned()],
        hostnames: Vec::new(),
        addresses: Vec::new(),
        usage: Usage::Client,
        life: NODE_LIFE,
    };
    let signed = join.authority.sign_request(&request.csr, &leaf, SystemTime::from(now));
    let certificate = signed.map_err(|error| {
        if matches!(error, PkiError::Request(_)) {
            Status::bad_request(error.to_string())
        } else {
            Status::internal(error)
        }
    })?;
    tracing::info!(node = request.node_name, "signed a node certificate");
    Ok(json!({"certificate": certificate, "ca": join.authority.pem()}))
}

/// Whether a name is a valid node name (RFC 1123): lower-case labels of letters, digits and hyphens, separated by
/// dots.
pub(crate) fn is_node_name(name: &str) -> bool {
    let label = |label: &str| {
        let edge = |c: Option<char>| c.is_some_and(|c| c.is_ascii_lowercase() || c.is_ascii_digit());
        edge(label.chars().next())
            && edge(label.chars().last())
            && label.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
    };
    name.len() <= MAX_NAME && name.split('.').all(label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_names_are_dns_names() {
        for good in ["n", "node-1", "n1.example.org", "192-0-2-1"] {
            assert!(is_node_name(good), "{good}");
        }
        for bad in ["", ".", "N1", "-n", "n-", "a..b", "a b", "a/b", "ä", &"a".repeat(254)] {
            assert!(!is_node_name(bad), "{bad}");
        }
    }
}
