//! A server whose lists and watch events are set by the test. It allows 100 streams on a connection.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use futures::channel::mpsc;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use litek8s_daemon::pki::{Authority, Leaf, Usage};
use litek8s_protocol::watch::HISTORY_HEADER;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use socket2::{SockFilter, SockRef, Socket};
use tokio::net::TcpListener;
use tokio::sync::RwLock;

type Chunk = Result<Frame<Bytes>, Infallible>;

#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    ca: Vec<u8>,
    /// Its own certificate, in PEM.
    pub(crate) certificate: String,
    /// TLS handshakes wait while it is locked for writing.
    pub(crate) handshakes: Arc<RwLock<()>>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    items: Vec<Value>,
    watches: Vec<mpsc::UnboundedSender<Chunk>>,
    requests: Vec<(String, Value)>,
    /// Of the last list or watch.
    headers: HeaderMap,
    /// What watches are answered with in [`HISTORY_HEADER`].
    history: Option<u64>,
    sockets: Vec<Socket>,
}

impl Server {
    pub(crate) async fn start(items: Vec<Value>) -> Self {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::open(&directory.path().join("pki"), "ca", SystemTime::now()).unwrap();
        let leaf = Leaf {
            common_name: "server".into(),
            organizations: Vec::new(),
            hostnames: Vec::new(),
            addresses: vec![[127, 0, 0, 1].into()],
            usage: Usage::Server,
            life: Duration::from_secs(3600),
        };
        let identity = authority.issue(&leaf, SystemTime::now()).unwrap();
        let chain = vec![CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
        let mut config =
            rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(chain, key)
                .unwrap();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let state = Arc::new(Mutex::new(State { items, ..State::default() }));
        let server = Self {
            address: listener.local_addr().unwrap(),
            ca: authority.der().to_vec(),
            certificate: identity.certificate.clone(),
            handshakes: Arc::default(),
            state,
        };
        tokio::spawn(server.clone().accept(listener, Arc::new(config).into()));
        server
    }

    async fn accept(self, listener: TcpListener, tls: tokio_rustls::TlsAcceptor) {
        while let Ok((stream, _)) = listener.accept().await {
            stream.set_nodelay(true).unwrap();
            self.state().sockets.push(SockRef::from(&stream).try_clone().unwrap());
            let (server, tls) = (self.clone(), tls.clone());
            tokio::spawn(async move {
                drop(server.handshakes.read().await);
                let Ok(stream) = tls.accept(stream).await else { return };
                let service = hyper::service::service_fn(move |request| server.clone().answer(request));
                if stream.get_ref().1.alpn_protocol() != Some(b"h2") {
                    let http = hyper::server::conn::http1::Builder::new();
                    return drop(http.serve_connection(TokioIo::new(stream), service).await);
                }
                let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                let _ =
                    http.max_concurrent_streams(100).serve_connection(TokioIo::new(stream), service).await;
            });
        }
    }

    async fn answer(
        self,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<StreamBody<mpsc::UnboundedReceiver<Chunk>>>> {
        let line = format!("{} {}", request.method(), request.uri().path_and_query().unwrap());
        if line.contains('?') && !line.contains("/nodes/") {
            self.state().headers = request.headers().clone();
        }
        let body =
            serde_json::from_slice(&request.into_body().collect().await?.to_bytes()).unwrap_or_default();
        let (chunks, response) = mpsc::unbounded();
        let mut state = self.state();
        if line.contains("watch=true") {
            state.watches.push(chunks);
        } else {
            let list = json!({"metadata": {"resourceVersion": "1"}, "items": state.items});
            chunks.unbounded_send(Ok(Frame::data(list.to_string().into()))).unwrap();
        }
        // The Node is read in the background.
        if !line.contains("/nodes/") {
            state.requests.push((line, body));
        }
        let mut response = Response::new(StreamBody::new(response));
        if let Some(history) = state.history {
            response.headers_mut().insert(HISTORY_HEADER, history.into());
        }
        Ok(response)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub(crate) fn config(&self) -> kube::Config {
        let mut config = kube::Config::new(format!("https://{}", self.address).parse().unwrap());
        config.root_cert = Some(vec![self.ca.clone()]);
        config
    }

    pub(crate) fn set_items(&self, items: Vec<Value>) {
        self.state().items = items;
    }

    pub(crate) fn set_history(&self, history: Option<u64>) {
        self.state().history = history;
    }

    /// Ends all open watches.
    pub(crate) fn end_watches(&self) {
        self.state().watches.iter().for_each(mpsc::UnboundedSender::close_channel);
    }

    pub(crate) fn lists(&self) -> usize {
        self.state().requests.iter().filter(|(line, _)| line.contains("limit=")).count()
    }

    /// Sends an event to all open watches.
    pub(crate) fn send(&self, type_: &str, object: &Value) {
        self.send_line(&json!({"type": type_, "object": object}).to_string());
    }

    pub(crate) fn send_line(&self, line: &str) {
        let line = Bytes::from(format!("{line}\n"));
        for watch in &self.state().watches {
            let _ = watch.unbounded_send(Ok(Frame::data(line.clone())));
        }
    }

    /// Makes the kernel discard what arrives on these connections, without an acknowledgement or a reset.
    pub(crate) fn drop_packets_of_open_connections(&self) {
        const BPF_RET: u16 = 0x06;
        for socket in &self.state().sockets {
            socket.attach_filter(&[SockFilter::new(BPF_RET, 0, 0, 0)]).unwrap();
        }
    }

    /// Method and path of each request so far, with its body.
    pub(crate) fn requests(&self) -> Vec<(String, Value)> {
        self.state().requests.clone()
    }

    /// A header of the last list or watch.
    pub(crate) fn header(&self, name: &str) -> Option<String> {
        self.state().headers.get(name).map(|value| value.to_str().unwrap().to_owned())
    }

    pub(crate) fn watches(&self) -> usize {
        self.state().watches.len()
    }

    pub(crate) fn open_watches(&self) -> usize {
        self.state().watches.iter().filter(|watch| !watch.is_closed()).count()
    }

    pub(crate) fn connections(&self) -> usize {
        self.state().sockets.len()
    }
}

pub(crate) async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
    while !condition() {
        assert!(tokio::time::Instant::now() < deadline, "never: {what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
