//! Connections on the loopback interface while the server stops.

use std::time::SystemTime;

use litek8s_daemon::connections::{Limiter, Limits};
use litek8s_daemon::pki::{Authority, Leaf, Usage};
use litek8s_daemon::tls::ServingCertificate;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsConnector;

use super::*;
use crate::response::full;
use crate::server::server_config;

const CLIENTS: usize = 16;
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nhost: server\r\n\r\n";
const ANSWER: &str = "answer";

struct Answering;

impl Handler for Answering {
    async fn handle(
        self: Arc<Self>,
        _peer: Option<Arc<PeerCertificate>>,
        _request: http::Request<Incoming>,
    ) -> Response {
        Response::new(full(ANSWER))
    }
}

/// Both ends of TLS, for a server with the name `server`.
fn tls() -> (TlsAcceptor, TlsConnector) {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::open(directory.path(), "ca", SystemTime::now()).unwrap();
    let leaf = Leaf {
        common_name: "server".to_owned(),
        organizations: Vec::new(),
        hostnames: vec!["server".to_owned()],
        addresses: Vec::new(),
        usage: Usage::Server,
        life: Duration::from_secs(3600),
    };
    let identity = authority.issue(&leaf, SystemTime::now()).unwrap();
    let roots = Arc::new(litek8s_daemon::tls::Roots::new(&[authority.der().to_vec()]).unwrap());
    let server = server_config(roots, Arc::new(ServingCertificate::new(&identity).unwrap())).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(authority.der().to_vec().into()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let client = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    (TlsAcceptor::from(Arc::new(server)), TlsConnector::from(Arc::new(client)))
}

/// Reads one response, head and body.
async fn response(client: &mut (impl AsyncRead + Unpin)) -> String {
    let mut read = Vec::new();
    while !read.ends_with(ANSWER.as_bytes()) {
        let count = client.read_buf(&mut read).await.unwrap();
        assert_ne!(count, 0, "the connection was closed without a response");
    }
    String::from_utf8(read).unwrap()
}

#[tokio::test]
async fn a_request_that_arrived_before_its_connection_is_closed_is_answered() {
    let (acceptor, connector) = tls();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let drain = Drain::default();
    let limiter = Limiter::new("test", Limits::of(1024));
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let stream = TcpStream::connect(address).await.unwrap();
        let (accepted, from) = listener.accept().await.unwrap();
        let shared = Arc::new(Connection::new(limiter.admit(from.ip()).await.unwrap(), Arc::default()));
        tokio::spawn(connection(
            accepted,
            from,
            shared,
            acceptor.clone(),
            Arc::new(Answering),
            drain.clone(),
        ));
        let mut client = connector.connect("server".try_into().unwrap(), stream).await.unwrap();
        client.write_all(REQUEST).await.unwrap();
        response(&mut client).await;
        clients.push(client);
    }
    drain.begin.raise();
    // Lets every connection begin to wait for one more request.
    tokio::task::yield_now().await;
    for client in &mut clients {
        client.write_all(REQUEST).await.unwrap();
    }
    // The only thread stands still, as on a busy machine: the requests and the end of the wait are noticed together.
    std::thread::sleep(LINGER * 2);
    for client in &mut clients {
        let response = response(client).await;
        assert!(response.contains("connection: close\r\n"), "{response}");
    }
}
