//! Tests of joining and of the renewal of certificates, with and without a server that answers.

use std::sync::Arc;

use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::pki::{Authority, Leaf, Usage};
use litek8s_daemon::servers::CA_PATH;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};

use super::*;
use crate::Source;

const DAY: Duration = Duration::from_secs(24 * 3600);

fn leaf() -> Leaf {
    Leaf {
        common_name: "system:node:n1".into(),
        organizations: vec!["system:nodes".into()],
        hostnames: Vec::new(),
        addresses: Vec::new(),
        usage: Usage::Client,
        life: DAY * 30,
    }
}

/// The credentials of a node that obtained a 30-day certificate `ago`, and has no token any more.
fn joined(directory: &Path, ago: Duration) -> Credentials {
    let then = SystemTime::now() - ago;
    let authority = Authority::open(&directory.join("pki"), "ca", then).unwrap();
    let identity = authority.issue(&leaf(), then).unwrap();
    std::fs::write(directory.join("ca.crt"), authority.pem()).unwrap();
    std::fs::write(directory.join("node.crt"), identity.certificate).unwrap();
    std::fs::write(directory.join("node.key"), identity.key).unwrap();
    // Nothing listens on port 1.
    Credentials::new("https://127.0.0.1:1", TokenSource::file(directory.join("no-token")), "n1", directory)
        .unwrap()
}

#[tokio::test]
async fn a_certificate_that_cannot_be_renewed_is_used_until_it_ends() {
    // Any test may install the provider first; all of them install the same one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let directory = tempfile::tempdir().unwrap();
    let old = joined(directory.path(), DAY * 25);
    assert!(old.renewal_due());
    old.config().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let ended = joined(directory.path(), DAY * 31);
    assert!(ended.config().await.unwrap_err().to_string().contains("https://127.0.0.1:1"));
    // With an expired certificate the agent still starts, and maintains the existing kernel state.
    ended.check().unwrap();
}

#[test]
fn a_node_that_never_joined_needs_a_token() {
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    let credentials =
        Credentials::new("https://127.0.0.1:1", TokenSource::file(&token), "n1", directory.path()).unwrap();
    assert!(format!("{:#}", credentials.check().unwrap_err()).starts_with("read "));
    std::fs::write(&token, "K10nonsense").unwrap();
    let advice = "does not contain a valid token; use a server's agent-token or server-token, or `litek8s token create`";
    assert!(credentials.check().unwrap_err().to_string().ends_with(advice));
    std::fs::write(&token, JoinToken::generate(&"ab".repeat(32), "node").unwrap().reveal()).unwrap();
    credentials.check().unwrap();
}

/// Starts a server that signs for the bearer of `token` or of a certificate, and returns its URL. At other paths it
/// answers with the fingerprint of the client's certificate.
async fn signer(authority: Authority, token: &str) -> String {
    signer_with(authority, token, PathBuf::new()).await
}

fn is_newcomer(head: &http::request::Parts, body: &[u8]) -> bool {
    let asked: Value = serde_json::from_slice(body).unwrap_or_default();
    asked["certificate"].is_null()
        && (head.uri.path() != NODE_PATH || head.headers.contains_key("authorization"))
}

async fn signer_with(authority: Authority, token: &str, deleted: PathBuf) -> String {
    let own = Leaf { addresses: vec![[127, 0, 0, 1].into()], usage: Usage::Server, ..leaf() };
    let own = authority.issue(&own, SystemTime::now()).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(authority.der().into()).unwrap();
    let clients = rustls::server::WebPkiClientVerifier::builder_with_provider(
        roots.into(),
        rustls::crypto::aws_lc_rs::default_provider().into(),
    )
    .allow_unauthenticated();
    let config =
        rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(clients.build().unwrap());
    let chain = vec![CertificateDer::from_pem_slice(own.certificate.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap();
    let tls = tokio_rustls::TlsAcceptor::from(Arc::new(config.with_single_cert(chain, key).unwrap()));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, bearer) = (format!("https://{}", listener.local_addr().unwrap()), format!("Bearer {token}"));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = tls.accept(stream).await else { continue };
            let peer = stream.get_ref().1.peer_certificates().map(|chain| pki::sha256_fingerprint(&chain[0]));
            let (authority, bearer, peer, deleted) = (&authority, bearer.as_str(), &peer, &deleted);
            let service =
                hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| async move {
                    let (head, body) = request.into_parts();
                    let body = body.collect().await?.to_bytes();
                    if head.headers.get("authorization").is_some_and(|given| given != bearer) {
                        return Ok(http::Response::builder().status(409).body(String::new()).unwrap());
                    }
                    // While this file exists, the Node counts as deleted, so only a new key is signed.
                    if deleted.exists()
                        && (head.uri.path() == CA_PATH && peer.is_some() || !is_newcomer(&head, &body))
                    {
                        return Ok(http::Response::builder().status(401).body(String::new()).unwrap());
                    }
                    Ok::<_, hyper::Error>(http::Response::new(match head.uri.path() {
                        CA_PATH => authority.pem().to_owned(),
                        NODE_PATH
                            if head
                                .headers
                                .get("authorization")
                                .map_or(peer.is_some(), |given| given == bearer) =>
                        {
                            let asked: Value = serde_json::from_slice(&body).unwrap();
                            let request = asked["csr"].as_str().unwrap();
                            let signed = authority.sign_request(request, &leaf(), SystemTime::now());
                            json!({"certificate": signed.unwrap(), "ca": authority.pem()}).to_string()
                        }
                        _ => peer.clone().unwrap_or_default(),
                    }))
                });
            let mut http = hyper::server::conn::http1::Builder::new();
            // How a client closes its connection does not matter.
            let _ = http.keep_alive(false).serve_connection(TokioIo::new(stream), service).await;
        }
    });
    url
}

#[tokio::test]
async fn an_aged_certificate_ends_the_session_and_the_next_one_shows_a_new_one() {
    renewal(true).await;
}

#[tokio::test]
async fn a_certificate_is_renewed_after_the_token_was_deleted() {
    renewal(false).await;
}

async fn renewal(with_token: bool) {
    // Any test may install the provider first; all of them install the same one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let read = |name: &str| std::fs::read_to_string(path(name)).unwrap();
    joined(directory.path(), DAY * 25);
    let old_key = read("node.key");
    let authority = Authority::open(&path("pki"), "ca", SystemTime::now()).unwrap();
    let token = JoinToken::generate(&authority.fingerprint(), "node").unwrap().reveal();
    if with_token {
        std::fs::write(path("token"), &token).unwrap();
    }
    let url = signer(authority, &token).await;
    let source = Source::Joined(
        Credentials::new(&url, TokenSource::file(path("token")), "n1", directory.path()).unwrap(),
    );
    let Source::Joined(credentials) = &source else { unreachable!() };
    let old = credentials.prober(&url.parse().unwrap()).unwrap();
    let ends_within = async |limit| {
        tokio::time::timeout(limit, source.until_renewed(&old, Duration::from_millis(1))).await.is_ok()
    };
    assert!(ends_within(Duration::from_secs(30)).await);

    let (client, _) = source.client().await.unwrap();
    assert_eq!(read("node.key"), old_key, "the name is bound to the key");
    let shown = client.request_text(http::Request::get("/peer").body(Vec::new()).unwrap()).await.unwrap();
    assert_eq!(shown, pki::sha256_fingerprint(&pki::der_of_pem(&read("node.crt")).unwrap()));
    assert!(!ends_within(Duration::from_millis(50)).await);
}

#[tokio::test]
async fn a_short_token_trusts_only_on_first_use() {
    // Any test may install the provider first; all of them install the same one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    joined(directory.path(), DAY);
    std::fs::remove_file(path("node.key")).unwrap();
    std::fs::write(path("token"), "chosen").unwrap();
    let stranger = Authority::open(&path("stranger"), "ca", SystemTime::now()).unwrap();
    let url = signer(stranger, &JoinToken::short("node", "chosen").unwrap().reveal()).await;
    let node = Credentials::new(&url, TokenSource::file(path("token")), "n1", directory.path()).unwrap();
    node.config().await.unwrap_err();
    std::fs::remove_file(path("ca.crt")).unwrap();
    node.config().await.unwrap();
}

#[tokio::test]
async fn a_refused_name_is_asked_for_again_with_the_token_of_a_local_server_of_that_cluster() {
    // Any test may install the provider first; all of them install the same one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let authority = Authority::open(&path("pki"), "ca", SystemTime::now()).unwrap();
    let hash = pki::sha256_fingerprint(&pki::der_of_pem(authority.pem()).unwrap());
    let [agents, servers] = ["node", "server"].map(|user| JoinToken::generate(&hash, user).unwrap().reveal());
    std::fs::write(path("token"), agents).unwrap();
    let of_other_cluster = servers.replace(&hash, &"ab".repeat(32));
    for (accepted, joins) in [(of_other_cluster, false), (servers, true)] {
        std::fs::write(path("server-token"), &accepted).unwrap();
        let url = signer(Authority::open(&path("pki"), "ca", SystemTime::now()).unwrap(), &accepted).await;
        let node = Credentials::new(&url, TokenSource::file(path("token")), "n1", directory.path()).unwrap();
        let node = Credentials { server_token: TokenSource::file(path("server-token")), ..node };
        assert_eq!(node.config().await.is_ok(), joins);
    }
}

#[tokio::test]
async fn a_deleted_node_joins_again_only_with_a_token_that_it_was_given_anew() {
    // Any test may install the provider first; all of them install the same one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    for (is_installed, is_upgraded) in [(true, false), (true, true), (false, false), (false, true)] {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        if is_upgraded {
            joined(directory.path(), DAY);
        }
        let authority = || Authority::open(&path("pki"), "ca", SystemTime::now()).unwrap();
        let token = || JoinToken::generate(&authority().fingerprint(), "node").unwrap().reveal();
        let start = async |token: &str| {
            let url = signer_with(authority(), token, path("deleted")).await;
            // Forgets the server of the last start.
            std::fs::remove_file(path("servers.json")).ok();
            let node =
                Credentials::new(&url, TokenSource::file(path("token")), "n1", directory.path()).unwrap();
            let node = Credentials {
                token_use: TokenUse::new(path(if is_installed { "token" } else { "other" })),
                ..node
            };
            node.check().unwrap();
            let client = transport::client(node.config().await.unwrap()).unwrap();
            node.refresh(&client).await
        };
        let first = token();
        std::fs::write(path("token"), &first).unwrap();
        assert!(!start(&first).await.unwrap());
        assert_eq!(path("token").exists(), !is_installed);

        std::fs::write(path("deleted"), "").unwrap();
        let key = std::fs::read(path("node.key")).unwrap();
        let refusal = format!("{:#}", start(&first).await.unwrap_err());
        assert!(refusal.contains("no longer accepts this node") && refusal.contains(WAY_BACK), "{refusal}");
        let second = if is_installed { first } else { token() };
        std::fs::write(path("token"), &second).unwrap();
        assert!(start(&second).await.unwrap());
        assert_ne!(std::fs::read(path("node.key")).unwrap(), key);
        assert!(start(&second).await.is_err());
    }
}

#[tokio::test]
async fn a_node_without_a_token_is_told_how_to_join_a_new_cluster_or_under_a_new_name() {
    // Any test may install the provider first; all of them install the same one.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let directory = tempfile::tempdir().unwrap();
    let old = joined(directory.path(), DAY);
    let renamed = Credentials { node: "n2".to_owned(), ..old.clone() }.check().unwrap_err().to_string();
    assert!(renamed.contains("pass --node-name n1") && renamed.contains(WAY_BACK), "{renamed}");

    let rebuilt = Authority::open(&directory.path().join("rebuilt"), "ca", SystemTime::now()).unwrap();
    let url = signer(rebuilt, "").await;
    let node = Credentials::new(&url, old.token, "n1", directory.path()).unwrap();
    let refusal = node.refresh(&node.prober(&url.parse().unwrap()).unwrap()).await.unwrap_err().to_string();
    assert!(refusal.contains("another CA") && refusal.contains(WAY_BACK), "{refusal}");
}
