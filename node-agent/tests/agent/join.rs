//! Joining with a token over TLS: the agent accepts only the token's CA, and gets a certificate for its own node.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::pki::{Authority, Leaf, Usage, inspect_der};
use rustls::server::WebPkiClientVerifier;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::api::{Api, Body, eventually};
use crate::node::{Place, api, is_ready};

/// A server that signs node certificates, and accepts requests only from clients that have one.
#[derive(Clone)]
struct Server {
    api: Api,
    authority: Arc<Authority>,
    token: JoinToken,
    signed: Arc<AtomicUsize>,
    life: Duration,
    /// The servers that `/v1-litek8s/servers` lists.
    told: Arc<Mutex<Vec<SocketAddr>>>,
}

/// One address of a [`Server`].
#[derive(Clone)]
struct Listener {
    address: SocketAddr,
    ready: Arc<AtomicBool>,
    /// The Lease renewals received at this address.
    renewals: Arc<AtomicUsize>,
    stop: CancellationToken,
}

impl Listener {
    fn served(&self) -> usize {
        self.renewals.load(Ordering::Relaxed)
    }

    /// Asserts that the agent switches to this server while `other` is not ready, and stays with it when both are. A
    /// busy machine that stalls for a second may cause one more switch, but not repeated ones.
    async fn is_used_and_stayed_with(&self, other: &Self) {
        for _ in 0..5 {
            let before = self.served();
            other.ready.store(false, Ordering::Relaxed);
            eventually("the server that is ready is used", || self.served() > before).await;
            other.ready.store(true, Ordering::Relaxed);
            let (left, on) = (other.served(), self.served() + 2);
            eventually("the Lease goes on", || self.served() >= on || other.served() > left).await;
            if other.served() == left {
                return;
            }
        }
        panic!("the agent leaves a server that is ready");
    }
}

impl Server {
    fn new(place: &Place, api: Api, life: Duration) -> Self {
        let authority = Authority::open(&place.file("pki"), "ca", SystemTime::now()).unwrap();
        let token = JoinToken::generate(&authority.fingerprint(), "node").unwrap();
        Self {
            api,
            authority: Arc::new(authority),
            token,
            signed: Arc::default(),
            life,
            told: Arc::default(),
        }
    }

    async fn serve(&self) -> SocketAddr {
        self.listen().await.address
    }

    async fn listen(&self) -> Listener {
        let leaf = Leaf {
            common_name: "server".into(),
            organizations: Vec::new(),
            hostnames: Vec::new(),
            addresses: vec![Ipv4Addr::LOCALHOST.into()],
            usage: Usage::Server,
            life: Duration::from_secs(3600),
        };
        let identity = self.authority.issue(&leaf, SystemTime::now()).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from(self.authority.der().to_vec())).unwrap();
        let verifier = WebPkiClientVerifier::builder_with_provider(
            Arc::new(roots),
            rustls::crypto::aws_lc_rs::default_provider().into(),
        )
        .allow_unauthenticated()
        .build()
        .unwrap();
        let certificate = CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap();
        let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
        let config =
            rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_client_cert_verifier(verifier)
                .with_single_cert(vec![certificate], key)
                .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let own = Listener {
            address: listener.local_addr().unwrap(),
            ready: Arc::new(AtomicBool::new(true)),
            renewals: Arc::default(),
            stop: CancellationToken::new(),
        };
        let (server, told) = (self.clone(), own.clone());
        let accepting = async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (server, acceptor, own) = (server.clone(), acceptor.clone(), own.clone());
                let stop = own.stop.clone();
                let connection = async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let peer = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
                    let peer = peer.map(|certificate| inspect_der(certificate).unwrap().common_name);
                    let service = service_fn(move |request| {
                        let (server, peer, own) = (server.clone(), peer.clone(), own.clone());
                        async move { Ok::<_, Infallible>(server.answer(request, peer.as_deref(), &own).await) }
                    });
                    let _ = hyper::server::conn::http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service)
                        .await;
                };
                tokio::spawn(stop.run_until_cancelled_owned(connection));
            }
        };
        tokio::spawn(told.stop.clone().run_until_cancelled_owned(accepting));
        told
    }

    async fn answer(&self, request: Request<Incoming>, peer: Option<&str>, own: &Listener) -> Response<Body> {
        let reply = |text: String| Response::new(BodyExt::boxed(Full::new(Bytes::from(text))));
        if request.method() == http::Method::PATCH && request.uri().path().contains("/leases/") {
            own.renewals.fetch_add(1, Ordering::Relaxed);
        }
        match request.uri().path() {
            "/readyz" => {
                let mut answer = reply("ok".to_owned());
                if !own.ready.load(Ordering::Relaxed) {
                    *answer.status_mut() = http::StatusCode::INTERNAL_SERVER_ERROR;
                }
                answer
            }
            "/v1-litek8s/servers" => {
                let told = self.told.lock().unwrap().clone();
                let entries: Vec<Value> =
                    told.iter().map(|at| json!({"name": "s", "url": format!("https://{at}")})).collect();
                reply(json!({"servers": entries}).to_string())
            }
            "/v1-litek8s/ca" => reply(self.authority.pem().to_owned()),
            "/v1-litek8s/node-certificate" => {
                assert_eq!(request.headers()["authorization"], format!("Bearer {}", self.token.reveal()));
                let body = request.into_body().collect().await.unwrap().to_bytes();
                let body: Value = serde_json::from_slice(&body).unwrap();
                assert_eq!(body["nodeName"], "n1");
                let leaf = Leaf {
                    common_name: "system:node:n1".into(),
                    organizations: vec!["system:nodes".into()],
                    hostnames: Vec::new(),
                    addresses: Vec::new(),
                    usage: Usage::Client,
                    life: self.life,
                };
                let csr = body["csr"].as_str().unwrap();
                let certificate = self.authority.sign_request(csr, &leaf, SystemTime::now()).unwrap();
                self.signed.fetch_add(1, Ordering::Relaxed);
                reply(json!({"certificate": certificate, "ca": self.authority.pem()}).to_string())
            }
            _ => {
                assert_eq!(peer, Some("system:node:n1"), "{}", request.uri());
                self.api.answer(request).await
            }
        }
    }
}

#[test]
fn a_token_buys_a_certificate_once_and_the_node_is_served() {
    Place::run(|place| async move {
        let api = api();
        let server = Server::new(&place, api.clone(), Duration::from_secs(365 * 24 * 3600));
        let first = server.listen().await;
        let token = server.token.reveal();
        let agent = place.joining_agent(first.address, &token);
        eventually("the VIP is ready", || is_ready(&api, "web-1")).await;
        agent.stop().await;
        for file in ["ca.crt", "node.crt", "node.key", "last-known.json"] {
            let mode = std::fs::metadata(place.file("state").join(file)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{file}");
        }
        // The certificate is stored, so a restarted agent does not request another one.
        // Each agent gets a listener of its own, where no late patch of the previous one arrives.
        first.stop.cancel();
        let second = server.listen().await;
        let agent = place.joining_agent(second.address, &token);
        eventually("the Lease is renewed", || second.served() > 0).await;
        assert_eq!(server.signed.load(Ordering::Relaxed), 1);
        agent.stop().await;

        // A certificate of another cluster is useless, because the token determines the CA.
        std::fs::remove_dir_all(place.file("pki")).unwrap();
        let other = Server::new(&place, api.clone(), Duration::from_secs(3600));
        let third = other.listen().await;
        let agent = place.joining_agent(third.address, &other.token.reveal());
        eventually("the other cluster's Lease is renewed", || third.served() > 0).await;
        assert_eq!(other.signed.load(Ordering::Relaxed), 1);
        agent.stop().await;
    });
}

#[test]
fn an_agent_that_has_no_token_and_never_joined_ends() {
    Place::run(|place| async move {
        let nobody = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        let why = place.joining_agent(nobody, "the wrong file").failure().await;
        assert!(why.contains("does not contain a valid token"), "{why}");
    });
}

#[test]
fn a_server_with_another_ca_than_the_tokens_gets_nothing() {
    Place::run(|place| async move {
        let api = api();
        let server = Server::new(&place, api.clone(), Duration::from_secs(3600));
        let wrong = JoinToken::generate(&"ab".repeat(32), "node").unwrap();
        let agent = place.joining_member(server.serve().await, &wrong.reveal());
        tokio::time::sleep(Duration::from_millis(1500)).await;
        assert_eq!(server.signed.load(Ordering::Relaxed), 0);
        // Without a cluster, the agent creates nothing that would outlive it: neither an identity nor a WireGuard
        // device.
        let made = |name: &str| place.file("state").join(name).exists();
        assert!(!made("node.key") && !made("wireguard.key"));
        assert_eq!(api.writes("leases"), 0);
        agent.stop().await;
    });
}

#[test]
fn an_agent_goes_to_the_next_server_and_the_node_stays_as_it_is() {
    Place::run(|place| async move {
        let api = api();
        let server = Server::new(&place, api.clone(), Duration::from_secs(365 * 24 * 3600));
        let (first, second) = (server.listen().await, server.listen().await);
        *server.told.lock().unwrap() = vec![first.address, second.address];
        let token = server.token.reveal();
        let kept = || std::fs::read_to_string(place.file("state/servers.json")).unwrap_or_default();

        let agent = place.joining_agent(first.address, &token);
        eventually("the VIP is there", || place.has_vip() && is_ready(&api, "web-1")).await;
        eventually("the list is kept", || kept().contains(&second.address.to_string())).await;
        let before = place.state();
        let changes = place.watch_kernel();

        first.is_used_and_stayed_with(&second).await;
        second.is_used_and_stayed_with(&first).await;
        let back = first.served();
        second.stop.cancel();
        eventually("the first server is used again", || first.served() > back).await;
        let changes = changes.end();
        // The agent only renews the address. It makes no other change, and removes nothing.
        let others = ["Deleted", "table 20001", "lookup 20001"];
        assert!(others.iter().all(|other| !changes.contains(other)), "the kernel was touched: {changes}");
        // Changes of objects still reach the agent.
        api.put("vipaddresses", crate::node::vip("web-3", "n1", "203.0.113.12", 3));
        eventually("a new VIP is ready", || is_ready(&api, "web-3")).await;
        api.delete("vipaddresses", "default/web-3");
        eventually("it is gone", || place.state() == before).await;
        agent.stop().await;

        // The server on the command line is dead, so the agent uses the one that it stored.
        let third = server.listen().await;
        *server.told.lock().unwrap() = vec![first.address, third.address];
        let agent = place.joining_agent(first.address, &token);
        eventually("the list is kept", || kept().contains(&third.address.to_string())).await;
        agent.stop().await;
        first.stop.cancel();
        let agent = place.joining_agent(first.address, &token);
        eventually("the third server is used", || third.served() > 0).await;
        agent.stop().await;
    });
}
