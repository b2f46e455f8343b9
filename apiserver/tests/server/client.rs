//! Starts servers for tests, and a plain HTTP client that shows the response as it came over the connection.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use litek8s_apiserver::options::{ControllerOptions, Options};
use litek8s_apiserver::run::{OnLeader, Server};
use litek8s_daemon::join_token::JoinToken;
use litek8s_daemon::pki::{Identity, der_of_pem, key_and_request};
use rustls_pki_types::pem::PemObject;
use serde_json::{Value, json};
use tokio::net::TcpSocket;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

#[derive(Debug, clap::Parser)]
struct Flags {
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    controllers: ControllerOptions,
}

impl Flags {
    async fn open(self) -> anyhow::Result<Server> {
        Server::builder(self.options).controllers(self.controllers).open().await
    }
}

/// Reserves a port while no server listens on it. A socket that is bound but does not listen keeps the kernel from
/// giving the port to anybody else, and connections are refused as if there were no socket.
pub(crate) struct Port {
    pub(crate) address: SocketAddr,
    _holder: TcpSocket,
}

impl Port {
    pub(crate) fn new() -> Self {
        let holder = TcpSocket::new_v4().unwrap();
        // With SO_REUSEADDR on both sockets a server can listen on the same port.
        holder.set_reuseaddr(true).unwrap();
        holder.bind(ANY.parse().unwrap()).unwrap();
        Self { address: holder.local_addr().unwrap(), _holder: holder }
    }
}

/// What a server keeps across restarts: its files, and the ports for clients and for the other servers.
pub(crate) struct Home {
    files: tempfile::TempDir,
    listen: Port,
    raft: Port,
}

impl Home {
    fn new(files: tempfile::TempDir) -> Arc<Self> {
        Arc::new(Self { files, listen: Port::new(), raft: Port::new() })
    }

    pub(crate) fn path(&self) -> &Path {
        self.files.path()
    }
}

/// In the flags of a server this stands for the port that is reserved for it.
const ANY: &str = "127.0.0.1:0";

/// A running server with a directory of its own.
pub(crate) struct Running {
    directory: Arc<Home>,
    address: SocketAddr,
    shutdown: CancellationToken,
    task: JoinHandle<anyhow::Result<()>>,
}

impl Running {
    /// Starts a server in a new directory and waits until it is ready.
    pub(crate) async fn start() -> Self {
        Self::start_with(None).await
    }

    /// Like `start`, with a task that runs while the server leads.
    pub(crate) async fn start_with(on_leader: Option<OnLeader>) -> Self {
        let directory = Home::new(tempfile::tempdir().unwrap());
        let listen = directory.listen.address;
        Self::start_in(directory, listen, on_leader, &[]).await
    }

    /// Like `start`, in this directory and with further flags.
    pub(crate) async fn start_over(directory: tempfile::TempDir, flags: &[&str]) -> Self {
        let directory = Home::new(directory);
        let listen = directory.listen.address;
        Self::start_in(directory, listen, None, flags).await
    }

    /// Like `start`, with further flags.
    pub(crate) async fn start_with_flags(flags: &[&str]) -> Self {
        Self::start_over(tempfile::tempdir().unwrap(), flags).await
    }

    /// Like `start_with_flags`, but completes `meanwhile` after the server was opened and before it serves.
    pub(crate) async fn start_after(flags: &[&str], meanwhile: impl Future<Output = ()>) -> Self {
        let directory = Home::new(tempfile::tempdir().unwrap());
        let options = Self::options(&directory, directory.listen.address, flags);
        let server = options.open().await.unwrap();
        meanwhile.await;
        Self::ready(directory, server, None).await
    }

    /// Like `start_with_flags`, for a server that may refuse to start.
    pub(crate) async fn try_start(flags: &[&str]) -> anyhow::Result<()> {
        Self::try_start_over(tempfile::tempdir().unwrap(), flags).await
    }

    /// Like `start_over`, for a server that may refuse to start.
    pub(crate) async fn try_start_over(directory: tempfile::TempDir, flags: &[&str]) -> anyhow::Result<()> {
        let directory = Home::new(directory);
        let server = Self::options(&directory, directory.listen.address, flags).open().await?;
        server.run(None, CancellationToken::new()).await
    }

    /// Its address, for another server in the same directory.
    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Like `start_with_flags`, with the directory and address of an earlier server.
    pub(crate) async fn start_again(directory: Arc<Home>, listen: SocketAddr, flags: &[&str]) -> Self {
        Self::start_in(directory, listen, None, flags).await
    }

    /// Like `start`, on an inherited socket that outlives the server, in a new directory or that of an earlier server.
    pub(crate) async fn start_on(listener: &std::net::TcpListener, directory: Option<Arc<Home>>) -> Self {
        let directory = directory.unwrap_or_else(|| Home::new(tempfile::tempdir().unwrap()));
        let inherited = listener.try_clone().unwrap();
        inherited.set_nonblocking(true).unwrap();
        let inherited = vec![tokio::net::TcpListener::from_std(inherited).unwrap()];
        let options = Self::options(&directory, directory.listen.address, &[]);
        Self::ready(
            directory,
            Server::builder(options.options).listeners(inherited).open().await.unwrap(),
            None,
        )
        .await
    }

    async fn start_in(
        directory: Arc<Home>,
        listen: SocketAddr,
        on_leader: Option<OnLeader>,
        further: &[&str],
    ) -> Self {
        let options = Self::options(&directory, listen, further);
        Self::ready(directory, options.open().await.unwrap(), on_leader).await
    }

    fn options(directory: &Home, listen: SocketAddr, further: &[&str]) -> Flags {
        let data = directory.path().join("data");
        let (listen, raft) = (listen.to_string(), directory.raft.address.to_string());
        let flags = ["litek8s", "--data-dir", data.to_str().unwrap(), "--listen", &listen];
        let name: &[&str] = if further.contains(&"--node-name") { &[] } else { &["--node-name", "server"] };
        let flags = flags.iter().chain(name).chain(further);
        let flags = flags.map(|flag| if *flag == ANY { raft.as_str() } else { *flag });
        clap::Parser::try_parse_from(flags).unwrap()
    }

    /// Like `start_again`, without waiting until the server is ready.
    pub(crate) async fn begin_again(directory: Arc<Home>, listen: SocketAddr, flags: &[&str]) -> Self {
        let server = Self::options(&directory, listen, flags).open().await.unwrap();
        Self::run(directory, server, None)
    }

    fn run(directory: Arc<Home>, server: Server, on_leader: Option<OnLeader>) -> Self {
        let address = server.addresses()[0];
        let shutdown = CancellationToken::new();
        let task = tokio::spawn(server.run(on_leader, shutdown.clone()));
        Self { directory, address, shutdown, task }
    }

    async fn ready(directory: Arc<Home>, server: Server, on_leader: Option<OnLeader>) -> Self {
        Self::run(directory, server, on_leader).until_ready().await
    }

    /// Waits until the server is ready.
    pub(crate) async fn until_ready(self) -> Self {
        let running = self;
        // Long enough for the Lease of another server to expire first.
        for _ in 0..3000 {
            if running.anonymous().await.get("/readyz").await.code == StatusCode::OK {
                return running;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("not ready: {}", running.anonymous().await.get("/readyz").await.text());
    }

    /// Stops the server and waits until it has ended.
    pub(crate) async fn stop(self) {
        self.shutdown.cancel();
        self.task.await.unwrap().unwrap();
    }

    /// Tells the server to stop, without waiting for its end.
    pub(crate) fn begin_stop(&self) {
        self.shutdown.cancel();
    }

    /// Stops the server and starts another one with its directory and port.
    pub(crate) async fn restart(self) -> Self {
        let (directory, address) = (self.directory.clone(), self.address);
        self.stop().await;
        Self::start_in(directory, address, None, &[]).await
    }

    /// The directory, which is removed when its last owner drops it.
    pub(crate) fn directory(&self) -> Arc<Home> {
        self.directory.clone()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("data").join(name)
    }

    fn file(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    /// The administrator's kubeconfig.
    pub(crate) fn kubeconfig(&self) -> String {
        self.file("admin.kubeconfig")
    }

    /// The file of the administrator's kubeconfig.
    pub(crate) fn kubeconfig_file(&self) -> PathBuf {
        self.path("admin.kubeconfig")
    }

    /// The file of the token that nodes join with.
    pub(crate) fn agent_token_file(&self) -> PathBuf {
        self.path("agent-token")
    }

    /// The URL of the server.
    pub(crate) fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    /// The token that nodes join with.
    pub(crate) fn agent_token(&self) -> JoinToken {
        self.file("agent-token").parse().unwrap()
    }

    /// The cluster's CA.
    pub(crate) fn ca(&self) -> String {
        self.file("pki/ca.crt")
    }

    /// The administrator's certificate.
    pub(crate) fn admin_identity(&self) -> Identity {
        Identity { certificate: self.file("pki/admin.crt"), key: self.file("pki/admin.key") }
    }

    /// Joins the cluster as a node and returns its certificate and key.
    pub(crate) async fn node_identity(&self, name: &str) -> Identity {
        let joining = key_and_request(name).unwrap();
        let body = json!({"nodeName": name, "csr": joining.request});
        let client = self.anonymous().await.with_token(&self.agent_token().reveal());
        let joined = client.post("/v1-litek8s/node-certificate", &body).await.json();
        Identity { certificate: joined["certificate"].as_str().unwrap().to_owned(), key: joining.key }
    }

    /// A client without credentials.
    pub(crate) async fn anonymous(&self) -> Client {
        self.client(None, false).await
    }

    /// A client with the administrator's certificate.
    pub(crate) async fn admin(&self, http2: bool) -> Client {
        let admin = self.admin_identity();
        self.client(Some((&admin.certificate, &admin.key)), http2).await
    }

    /// A client with a certificate and key.
    pub(crate) async fn client(&self, identity: Option<(&str, &str)>, http2: bool) -> Client {
        self.try_client(identity, http2).await.unwrap()
    }

    /// Like `client`, for a TLS handshake that may fail.
    pub(crate) async fn try_client(
        &self,
        identity: Option<(&str, &str)>,
        http2: bool,
    ) -> std::io::Result<Client> {
        let mut config = tls_config(&self.ca(), identity);
        config.alpn_protocols = vec![if http2 { b"h2".to_vec() } else { b"http/1.1".to_vec() }];
        let stream = tokio::net::TcpStream::connect(self.address).await?;
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        // Any name in the server's certificate will do.
        let stream = connector.connect("kubernetes.default.svc".try_into().unwrap(), stream).await?;
        let negotiated = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        let io = TokioIo::new(stream);
        let sender = if http2 {
            let (sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), io)
                .await
                .map_err(std::io::Error::other)?;
            tokio::spawn(connection);
            Sender::Two(sender)
        } else {
            let (sender, connection) =
                hyper::client::conn::http1::handshake(io).await.map_err(std::io::Error::other)?;
            tokio::spawn(connection.with_upgrades());
            Sender::One(sender)
        };
        Ok(Client { sender: Arc::new(Mutex::new(sender)), http2: negotiated, headers: HeaderMap::new() })
    }
}

/// Trusts `ca`, and shows a certificate with its key if there is an `identity`.
pub(crate) fn tls_config(ca: &str, identity: Option<(&str, &str)>) -> rustls::ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(der_of_pem(ca).unwrap().into()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    match identity {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let key = rustls_pki_types::PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
            builder.with_client_auth_cert(vec![der_of_pem(certificate).unwrap().into()], key).unwrap()
        }
    }
}

enum Sender {
    One(hyper::client::conn::http1::SendRequest<Full<Bytes>>),
    Two(hyper::client::conn::http2::SendRequest<Full<Bytes>>),
}

/// One connection, with headers that are sent with every request.
#[derive(Clone)]
pub(crate) struct Client {
    sender: Arc<Mutex<Sender>>,
    http2: bool,
    headers: HeaderMap,
}

/// A response.
pub(crate) struct Answer {
    pub(crate) code: StatusCode,
    pub(crate) headers: HeaderMap,
    body: Vec<u8>,
}

impl Answer {
    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.body.clone()).unwrap()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.body
    }

    pub(crate) fn json(&self) -> Value {
        json_of(&self.body)
    }
}

/// Parses JSON, and panics with the text if that fails.
pub(crate) fn json_of(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes)
        .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(bytes)))
}

/// The whole body.
pub(crate) async fn read(response: Response<Incoming>) -> Vec<u8> {
    response.into_body().collect().await.map(|body| body.to_bytes().to_vec()).unwrap_or_default()
}

impl Client {
    pub(crate) fn is_http2(&self) -> bool {
        self.http2
    }

    pub(crate) fn with_header(&self, name: &'static str, value: &str) -> Self {
        let mut client = self.clone();
        client.headers.append(name, value.parse().unwrap());
        client
    }

    pub(crate) fn with_token(&self, token: &str) -> Self {
        self.with_header("authorization", &format!("Bearer {token}"))
    }

    /// Sends request bodies with this media type.
    pub(crate) fn with_content(&self, media: &str) -> Self {
        self.with_header("content-type", media)
    }

    /// Repeats a GET until its JSON is as wanted, and returns it.
    pub(crate) async fn until(&self, path: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        for _ in 0..3000 {
            last = self.get(path).await.json();
            if wanted(&last) {
                return last;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("{path} stays as it is: {last}")
    }

    /// Repeats a GET until its text is as wanted, and returns it.
    pub(crate) async fn until_text(&self, path: &str, wanted: impl Fn(&str) -> bool) -> String {
        let mut last = String::new();
        for _ in 0..3000 {
            last = self.get(path).await.text();
            if wanted(&last) {
                return last;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("{path} stays as it is: {last}")
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        self.send(Method::GET, path, None).await
    }

    pub(crate) async fn post(&self, path: &str, body: &Value) -> Answer {
        self.send(Method::POST, path, Some(body)).await
    }

    pub(crate) async fn send(&self, method: Method, path: &str, body: Option<&Value>) -> Answer {
        self.try_send(method, path, body).await.unwrap()
    }

    /// Like `send`; `None` if the connection broke.
    pub(crate) async fn try_send(&self, method: Method, path: &str, body: Option<&Value>) -> Option<Answer> {
        let response = self.raw(method, path, body).await?;
        let (code, headers) = (response.status(), response.headers().clone());
        Some(Answer { code, headers, body: read(response).await })
    }

    /// A GET whose body the caller reads.
    pub(crate) async fn open(&self, path: &str) -> Response<Incoming> {
        self.raw(Method::GET, path, None).await.unwrap()
    }

    async fn raw(&self, method: Method, path: &str, body: Option<&Value>) -> Option<Response<Incoming>> {
        let uri = if self.http2 { format!("https://kubernetes.default.svc{path}") } else { path.to_owned() };
        let mut request = Request::builder().method(method).uri(uri).header("host", "kubernetes.default.svc");
        request.headers_mut().unwrap().extend(self.headers.clone());
        let body = body.map(|value| value.to_string()).unwrap_or_default();
        let headers = request.headers_mut().unwrap();
        headers.entry("content-type").or_insert_with(|| "application/json".parse().unwrap());
        let request = request.body(Full::new(Bytes::from(body))).unwrap();
        let mut sender = self.sender.lock().await;
        match &mut *sender {
            Sender::One(sender) => {
                sender.ready().await.ok()?;
                sender.send_request(request).await.ok()
            }
            Sender::Two(sender) => {
                sender.ready().await.ok()?;
                sender.send_request(request).await.ok()
            }
        }
    }
}
