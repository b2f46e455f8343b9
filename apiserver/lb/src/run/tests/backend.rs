//! A minimal API server on a thread of its own. It can be stopped, be made unready, and hang as if stopped by SIGSTOP.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Full};
use hyper::client::conn::http1::SendRequest;
use hyper::service::service_fn;
use hyper::{Request, Response, body::Incoming};
use hyper_util::rt::TokioIo;
use litek8s_daemon::pki::{Authority, Leaf, Usage, der_of_pem};
use litek8s_daemon::servers::ServerUrl;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc as hold;
use tokio::task::JoinHandle;

/// The state that `/readyz` reports.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Ready,
    Unready,
}

struct Content {
    name: String,
    ca: String,
    servers: Mutex<String>,
    /// How often the list of servers was requested.
    asked: AtomicUsize,
    cluster: Mutex<&'static str>,
    mode: Mutex<Mode>,
    tls: Arc<rustls::ServerConfig>,
}

struct Thread {
    hold: hold::UnboundedSender<mpsc::Receiver<()>>,
    thread: std::thread::JoinHandle<()>,
}

/// A port that stays reserved while its server is stopped. A bound socket that does not listen keeps other processes
/// from using the port, and the kernel refuses connections to it as if there were no socket.
pub(super) struct Port {
    pub(super) address: SocketAddr,
    _holder: TcpSocket,
}

impl Port {
    pub(super) fn new() -> Self {
        let holder = TcpSocket::new_v4().unwrap();
        // With `SO_REUSEADDR` on both sockets, the server can listen on the same port.
        holder.set_reuseaddr(true).unwrap();
        holder.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        Self { address: holder.local_addr().unwrap(), _holder: holder }
    }
}

pub(super) struct Backend {
    port: Port,
    content: Arc<Content>,
    thread: Option<Thread>,
}

impl Backend {
    pub(super) fn start(name: &str, port: Port, ca: &Authority, all: &[SocketAddr]) -> Self {
        let content = Arc::new(Content {
            name: name.to_owned(),
            ca: ca.pem().to_owned(),
            servers: Mutex::new(listed(all)),
            asked: AtomicUsize::new(0),
            cluster: Mutex::new("1"),
            mode: Mutex::new(Mode::Ready),
            tls: tls(ca),
        });
        let thread = Some(thread(port.address, content.clone()));
        Self { port, content, thread }
    }

    pub(super) fn url(&self) -> ServerUrl {
        format!("https://{}", self.port.address).parse().unwrap()
    }

    /// Makes this server list only itself. Returns once the load balancer has processed that list.
    pub(super) async fn forget_others(&self) {
        *self.content.servers.lock().unwrap() = listed(&[self.port.address]);
        let before = self.content.asked.load(Ordering::SeqCst);
        // The load balancer sends a request only after it has processed the previous response. Of three further
        // requests the first may have been answered with the old list, and the third one shows that the second response
        // was processed.
        while self.content.asked.load(Ordering::SeqCst) < before + 3 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Changes the ID of the cluster that it reports.
    pub(super) fn belong(&self, cluster: &'static str) {
        *self.content.cluster.lock().unwrap() = cluster;
    }

    pub(super) fn set(&self, mode: Mode) {
        *self.content.mode.lock().unwrap() = mode;
    }

    /// Stops answering until the returned sender is dropped. The kernel still accepts connections.
    pub(super) fn hang(&self) -> mpsc::Sender<()> {
        let (until, held) = mpsc::channel();
        self.thread.as_ref().unwrap().hold.send(held).unwrap();
        until
    }

    /// Stops the server as if its process was killed: all its sockets are closed.
    pub(super) fn stop(&mut self) {
        let Thread { hold, thread } = self.thread.take().unwrap();
        drop(hold);
        thread.join().unwrap();
    }

    pub(super) fn restart(&mut self) {
        self.set(Mode::Ready);
        self.thread = Some(thread(self.port.address, self.content.clone()));
    }
}

fn listed(servers: &[SocketAddr]) -> String {
    let entries = servers.iter().map(|at| format!(r#"{{"name":"x","url":"https://{at}"}}"#));
    entries.collect::<Vec<_>>().join(",")
}

fn tls(ca: &Authority) -> Arc<rustls::ServerConfig> {
    let leaf = Leaf {
        common_name: "server".into(),
        organizations: Vec::new(),
        hostnames: Vec::new(),
        addresses: vec![Ipv4Addr::LOCALHOST.into()],
        usage: Usage::Server,
        life: Duration::from_secs(3600),
    };
    let identity = ca.issue(&leaf, SystemTime::now()).unwrap();
    let chain = vec![CertificateDer::from(der_of_pem(&identity.certificate).unwrap())];
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    Arc::new(builder.with_single_cert(chain, key).unwrap())
}

fn thread(address: SocketAddr, content: Arc<Content>) -> Thread {
    let listener = std::net::TcpListener::bind(address).unwrap();
    listener.set_nonblocking(true).unwrap();
    let (hold, mut held) = hold::unbounded_channel::<mpsc::Receiver<()>>();
    let thread = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async move {
            let listener = TcpListener::from_std(listener).unwrap();
            loop {
                tokio::select! {
                    accepted = listener.accept() => {
                        tokio::spawn(serve(accepted.unwrap().0, content.clone()));
                    }
                    until = held.recv() => match until {
                        // This blocks the whole thread on purpose.
                        Some(until) => drop(until.recv()),
                        None => return,
                    },
                }
            }
        });
    });
    Thread { hold, thread }
}

async fn serve(stream: TcpStream, content: Arc<Content>) {
    let Ok(stream) = tokio_rustls::TlsAcceptor::from(content.tls.clone()).accept(stream).await else {
        return;
    };
    let service = service_fn(move |request: Request<Incoming>| {
        let ready = *content.mode.lock().unwrap() == Mode::Ready;
        let (status, body) = match request.uri().path() {
            "/readyz" if ready => (200, "ok".to_owned()),
            "/readyz" => (500, "[-]raft failed: no leader".to_owned()),
            "/who" => (200, content.name.clone()),
            "/v1-litek8s/ca" => (200, content.ca.clone()),
            "/v1-litek8s/servers" => {
                content.asked.fetch_add(1, Ordering::SeqCst);
                let (cluster, servers) = (content.cluster.lock().unwrap(), content.servers.lock().unwrap());
                (200, format!(r#"{{"cluster":"{cluster}","servers":[{servers}]}}"#))
            }
            path => (404, path.to_owned()),
        };
        let answer = Response::builder().status(status).body(Full::new(Bytes::from(body))).unwrap();
        async move { Ok::<_, Infallible>(answer) }
    });
    // An error only means that the client closed the connection.
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

/// An open connection to a server whose certificate was verified.
pub(super) struct Connection {
    sender: SendRequest<Empty<Bytes>>,
    /// The result of the connection, once it has ended.
    pub(super) ended: JoinHandle<hyper::Result<()>>,
}

pub(super) async fn connect(to: SocketAddr, ca: &Authority) -> anyhow::Result<Connection> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from(ca.der().to_vec()))?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let stream = TcpStream::connect(to).await?;
    let name = ServerName::IpAddress(Ipv4Addr::LOCALHOST.into());
    let stream = tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
    let (sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    Ok(Connection { sender, ended: tokio::spawn(connection) })
}

impl Connection {
    pub(super) async fn ask(&mut self, path: &str) -> anyhow::Result<String> {
        let request = Request::get(path).header("host", "lb").body(Empty::<Bytes>::new())?;
        let body = self.sender.send_request(request).await?.into_body().collect().await?.to_bytes();
        Ok(String::from_utf8(body.to_vec())?)
    }
}

/// Sends one request over a new connection.
pub(super) async fn ask(to: SocketAddr, ca: &Authority, path: &str) -> anyhow::Result<String> {
    connect(to, ca).await?.ask(path).await
}
