//! How machines join the cluster: a node sends a certificate signing request with a join token, or with its current
//! certificate for a renewal, and receives a client certificate for its own key.

mod bindings;
pub(crate) mod kubelets;
mod throttle;
pub(crate) mod tokens;

use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::pki::{self, Authority, Leaf, PkiError, Usage};
use litek8s_machinery::status::Status;
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) use bindings::prune_bindings;
pub use litek8s_cluster::protocol::{CA_PATH, SERVER_TOKEN_USER};
pub(crate) use throttle::throttled;
pub use tokens::open as open_token;

use crate::api::Api;
use crate::audit::Source;
use crate::authentication::{PeerCertificate, bearer};
use crate::node_keys::{self, Applicant, key_id};
use crate::request::{NODE_USER_PREFIX, NODES, Query};
use crate::server::Account;
use crate::strategy::service_cidr;

/// The path at which nodes request their certificates.
pub const NODE_PATH: &str = "/v1-litek8s/node-certificate";
/// The path at which a machine learns the cluster's ranges before it joins.
pub(crate) const RANGES_PATH: &str = "/v1-litek8s/ranges";
/// The lifetime of a node's certificate; agents renew it after two thirds.
const NODE_LIFE: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The largest body of a join request, in bytes.
const MAX_BODY: usize = 64 * 1024;
/// The longest name of a node, in bytes (RFC 1123 subdomain).
const MAX_NAME: usize = 253;

/// What is needed to admit machines.
#[derive(Debug, Clone)]
pub struct Join {
    /// The cluster's CA at the start of the server.
    pub authority: Arc<Authority>,
    /// The permanent join tokens at the start of the server.
    pub tokens: Vec<JoinToken>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct NodeRequest {
    node_name: String,
    csr: String,
    /// The certificate that the key has had, even if it has expired.
    certificate: Option<String>,
    #[serde(default)]
    keeps_key: bool,
}

/// Answers `GET /v1-litek8s/ca`: every CA that a token may name. With `?trusted` only those that are trusted now, the
/// signing one last, or 401 for a withdrawn client certificate.
pub(crate) async fn authorities(
    api: &Arc<Api>,
    peer: Option<&Arc<PeerCertificate>>,
    query: &Query,
) -> Result<String, Status> {
    if query.get("trusted").is_none() {
        return Ok(api.pki.trust().published.clone());
    }
    if let Some(peer) = peer {
        api.check_certificate(peer).await?;
    }
    Ok(api.pki.trust().bundle.to_string())
}

/// Answers `GET /v1-litek8s/ranges` for the bearer of a join token: the networks of pods and of Services.
pub(crate) async fn ranges(
    api: &Api,
    account: Option<&Account>,
    headers: &http::HeaderMap,
) -> Result<Value, Status> {
    if !throttled(account, headers, tokens::admits_node(api, headers).await).await? {
        return Err(Status::unauthorized("Unauthorized: this needs a join token"));
    }
    let services = service_cidr::ranges(&api.service_cidrs, &api.replica.view());
    Ok(json!({"pods": api.cluster_cidrs, "services": services}))
}

/// Answers `POST /v1-litek8s/node-certificate`. A free name needs a join token, a bound one its key.
pub(crate) async fn node_certificate<B>(
    api: &Arc<Api>,
    peer: Option<&Arc<PeerCertificate>>,
    account: Option<&Account>,
    request: http::Request<B>,
) -> Result<Value, Status>
where
    B: hyper::body::Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let ((parts, body), now) = (request.into_parts(), api.clock.now());
    let authority = api.pki.signer(now.into())?;
    let body = Limited::new(body, MAX_BODY).collect().await;
    let body = body.map_err(|_| Status::request_entity_too_large(format!("limit is {MAX_BODY}")))?.to_bytes();
    let request: NodeRequest =
        serde_json::from_slice(&body).map_err(|error| Status::bad_request(error.to_string()))?;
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
    let key = requested_key(&request.csr)
        .ok_or_else(|| Status::bad_request("csr is not a PKCS #10 request in PEM format"))?;
    let token = throttled(account, &parts.headers, tokens::admits_node(api, &parts.headers).await).await;
    let has_token = matches!(token, Ok(true));
    let is_for_servers = bearer(&parts.headers)
        .and_then(|text| text.parse::<JoinToken>().ok())
        .is_some_and(|token| has_token && token.user() == SERVER_TOKEN_USER);
    let is_node = match peer {
        Some(peer)
            if peer.user(now.as_second()).is_ok_and(|user| user.node_name() == Some(&request.node_name)) =>
        {
            api.check_certificate(peer).await.is_ok()
        }
        _ => false,
    };
    let had_certificate = request.certificate.and_then(|pem| pki::der_of_pem(&pem).ok()).is_some_and(|der| {
        pki::inspect_der(&der).is_ok_and(|old| {
            (&old.common_name, &old.organizations, &old.public_key)
                == (&leaf.common_name, &leaf.organizations, &key)
        }) && api.pki.trust().has_signed(&der)
    });
    let source = parts.extensions.get::<Source>().map(|source| source.0.ip().to_canonical());
    let names_other_server = !is_for_servers && node_keys::is_of_server(&api.replica, &request.node_name);
    let applicant = Applicant {
        key: key_id(&key),
        has_token,
        has_server_token: is_for_servers,
        is_node,
        had_certificate,
        keeps_key: request.keeps_key,
        source,
        names_other_server,
    };
    // Before the name is bound, because this verifies that the applicant has the key.
    let signed = authority.sign_request(&request.csr, &leaf, now.into());
    let certificate = signed.map_err(|error| {
        if matches!(error, PkiError::Request(_)) {
            Status::bad_request(error.to_string())
        } else {
            Status::internal(error)
        }
    })?;
    // What is wrong with the token matters only if it was needed.
    let admitted = node_keys::admit(&api.replica, now, &request.node_name, &applicant).await;
    admitted.map_err(|refusal| token.err().filter(|_| refusal.code == 401).unwrap_or(refusal))?;
    tracing::info!(node = request.node_name, "signed a node certificate");
    Ok(json!({"certificate": certificate, "ca": &*api.pki.trust().bundle}))
}

/// The SubjectPublicKeyInfo of a certificate request.
fn requested_key(pem: &str) -> Option<Vec<u8>> {
    use x509_parser::prelude::{FromDer, X509CertificationRequest};
    let (_, block) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?;
    let (_, request) = X509CertificationRequest::from_der(&block.contents).ok()?;
    Some(request.certification_request_info.subject_pki.raw.to_vec())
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
