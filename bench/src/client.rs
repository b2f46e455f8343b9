//! A TLS connection to an API server that sends one HTTP/1.1 request at a time, with as little overhead in the client
//! as hyper allows.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// Size of the read buffer, in bytes. rustls alone reads 4 KiB at a time; with large responses the benchmark would then
/// measure the client.
const READ: usize = 64 * 1024;

/// A TLS connection.
pub(crate) type Stream = tokio_rustls::client::TlsStream<BufReader<TcpStream>>;

/// The address of an API server and the credentials to use.
#[derive(Clone)]
pub(crate) struct Target {
    host: String,
    /// Where to connect instead of `host`.
    via: Option<String>,
    port: u16,
    tls: Arc<rustls::ClientConfig>,
    token: Option<String>,
}

#[derive(Deserialize)]
struct Kubeconfig {
    clusters: Vec<NamedCluster>,
    users: Vec<NamedUser>,
}

#[derive(Deserialize)]
struct NamedCluster {
    cluster: Cluster,
}

#[derive(Deserialize)]
struct Cluster {
    server: String,
    #[serde(rename = "certificate-authority-data")]
    ca: String,
}

#[derive(Deserialize)]
struct NamedUser {
    user: User,
}

#[derive(Deserialize)]
struct User {
    #[serde(rename = "client-certificate-data")]
    certificate: Option<String>,
    #[serde(rename = "client-key-data")]
    key: Option<String>,
    token: Option<String>,
}

impl Target {
    /// Reads the first cluster and the first user of a kubeconfig with embedded certificates.
    ///
    /// # Errors
    /// When the file is not such a kubeconfig.
    pub(crate) fn from_kubeconfig(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
        let config: Kubeconfig =
            serde_saphyr::from_str(&text).with_context(|| format!("parse {}", path.display()))?;
        let cluster = &config.clusters.first().context("the kubeconfig has no cluster")?.cluster;
        let user = &config.users.first().context("the kubeconfig has no user")?.user;
        let builder = trusting(&decode(&cluster.ca)?)?;
        let tls = match (&user.certificate, &user.key) {
            (Some(certificate), Some(key)) => builder.with_client_auth_cert(
                CertificateDer::pem_slice_iter(&decode(certificate)?).collect::<Result<_, _>>()?,
                PrivateKeyDer::from_pem_slice(&decode(key)?)?,
            )?,
            _ => builder.with_no_client_auth(),
        };
        Self::new(&cluster.server, tls, user.token.clone())
    }

    /// A server by its URL, the file of its CA's certificates and the file of a bearer token.
    ///
    /// # Errors
    /// When a file cannot be read or the URL names no host.
    pub(crate) fn from_url(url: &str, ca: &Path, token: &Path) -> anyhow::Result<Self> {
        let read = |path: &Path| std::fs::read(path).with_context(|| format!("read {}", path.display()));
        let tls = trusting(&read(ca)?)?.with_no_client_auth();
        let token = String::from_utf8(read(token)?).context("the token is no text")?;
        Self::new(url, tls, Some(token.trim().to_owned()))
    }

    fn new(url: &str, tls: rustls::ClientConfig, token: Option<String>) -> anyhow::Result<Self> {
        let uri: http::Uri = url.parse().with_context(|| format!("{url} is no URL"))?;
        Ok(Self {
            host: uri.host().with_context(|| format!("{url} names no host"))?.to_owned(),
            via: None,
            port: uri.port_u16().unwrap_or(443),
            tls: Arc::new(tls),
            token,
        })
    }

    /// The same credentials and CA for another server of the cluster.
    pub(crate) fn at(&self, host: &str, port: u16) -> Self {
        Self { host: host.to_owned(), port, ..self.clone() }
    }

    /// The same server at an address that its certificate need not have.
    pub(crate) fn via(self, address: String) -> Self {
        Self { via: Some(address), ..self }
    }

    /// The server's version.
    ///
    /// # Errors
    /// When the server cannot be reached or refuses.
    pub(crate) async fn version(&self) -> anyhow::Result<String> {
        let version: serde_json::Value =
            serde_json::from_slice(&self.connect().await?.get("/version").await?)?;
        Ok(version["gitVersion"].as_str().unwrap_or("unnamed").to_owned())
    }

    /// Opens a connection.
    ///
    /// # Errors
    /// When the server cannot be reached or its certificate is not trusted.
    pub(crate) async fn connect(&self) -> anyhow::Result<Connection> {
        let stream = self.dial(READ).await?;
        let (sender, connection) =
            hyper::client::conn::http1::handshake(hyper_util::rt::TokioIo::new(stream)).await?;
        let driver = tokio::spawn(async move {
            // A broken connection shows as the error of the request on it.
            let _ = connection.await;
        });
        Ok(Connection { sender, driver, target: self.clone() })
    }

    /// Opens a watch on a connection of its own, and returns the connection behind the status line. With a thousand
    /// watches, an HTTP client would take a good part of the cores that it shares with the server.
    ///
    /// # Errors
    /// When the server cannot be reached or refuses.
    pub(crate) async fn watch(&self, path: &str) -> anyhow::Result<Stream> {
        // Events are small: every read bypasses a buffer of this size.
        let mut stream = self.dial(1).await?;
        let token = self.token.as_ref().map(|token| format!("authorization: Bearer {token}\r\n"));
        let request =
            format!("GET {path} HTTP/1.1\r\nhost: {}\r\n{}\r\n", self.host, token.unwrap_or_default());
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let mut status = String::new();
        stream.read_line(&mut status).await?;
        anyhow::ensure!(status.starts_with("HTTP/1.1 200"), "GET {path}: {}", status.trim());
        Ok(stream)
    }

    /// Connects with a read buffer of this many bytes.
    async fn dial(&self, buffer: usize) -> anyhow::Result<Stream> {
        let stream = TcpStream::connect((self.via.as_deref().unwrap_or(&self.host), self.port)).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::try_from(self.host.clone())?;
        let stream = BufReader::with_capacity(buffer, stream);
        Ok(tokio_rustls::TlsConnector::from(self.tls.clone()).connect(name, stream).await?)
    }
}

type Unauthenticated = rustls::ConfigBuilder<rustls::ClientConfig, rustls::client::WantsClientCert>;

fn trusting(ca: &[u8]) -> anyhow::Result<Unauthenticated> {
    let mut roots = rustls::RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca) {
        roots.add(certificate?)?;
    }
    // Go's clients ask for AES-128 first. kube-apiserver picks it in any case, and litek8s takes the client's choice.
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256);
    let builder = rustls::ClientConfig::builder_with_provider(Arc::new(provider));
    Ok(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots))
}

fn decode(text: &str) -> anyhow::Result<Vec<u8>> {
    use base64::Engine as _;
    Ok(base64::engine::general_purpose::STANDARD.decode(text.trim())?)
}

/// One open connection.
pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: tokio::task::JoinHandle<()>,
    target: Target,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Connection {
    /// Waits until a request may be sent; false when the server has ended the connection.
    pub(crate) async fn is_usable(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    /// Sends a request and returns the response as soon as its headers are read; the caller reads the body.
    ///
    /// # Errors
    /// When the connection breaks.
    pub(crate) async fn send(
        &mut self,
        method: Method,
        path: &str,
        content_type: &'static str,
        body: Bytes,
    ) -> anyhow::Result<http::Response<Incoming>> {
        let mut request =
            Request::builder().method(method).uri(path).header(header::ACCEPT, "application/json");
        if !body.is_empty() {
            request = request.header(header::CONTENT_TYPE, content_type);
        }
        self.send_request(request, body).await
    }

    async fn send_request(
        &mut self,
        request: http::request::Builder,
        body: Bytes,
    ) -> anyhow::Result<http::Response<Incoming>> {
        let mut request = request
            .header(header::HOST, format!("{}:{}", self.target.host, self.target.port))
            .header(header::USER_AGENT, "litek8s-bench");
        if let Some(token) = &self.target.token {
            let mut value = HeaderValue::try_from(format!("Bearer {token}"))?;
            value.set_sensitive(true);
            request = request.header(header::AUTHORIZATION, value);
        }
        self.sender.ready().await?;
        Ok(self.sender.send_request(request.body(Full::new(body))?).await?)
    }

    /// Sends a request and returns the response body. A status other than 2xx is an error that quotes the body.
    ///
    /// # Errors
    /// When the connection breaks or the server refuses.
    pub(crate) async fn call(
        &mut self,
        method: Method,
        path: &str,
        content_type: &'static str,
        body: Bytes,
    ) -> anyhow::Result<Bytes> {
        let (status, answer) = self.answer(method.clone(), path, content_type, body).await?;
        if !status.is_success() {
            bail!("{method} {path}: {status}: {}", String::from_utf8_lossy(&answer));
        }
        Ok(answer)
    }

    /// Sends a request and returns status and body, whatever the status is.
    ///
    /// # Errors
    /// When the connection breaks.
    pub(crate) async fn answer(
        &mut self,
        method: Method,
        path: &str,
        content_type: &'static str,
        body: Bytes,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let response = self.send(method, path, content_type, body).await?;
        let status = response.status();
        Ok((status, response.into_body().collect().await?.to_bytes()))
    }

    /// Reads a path, discards the body and returns its length in bytes.
    ///
    /// # Errors
    /// When the connection breaks or the server refuses.
    pub(crate) async fn length(&mut self, path: &str) -> anyhow::Result<usize> {
        self.length_as(path, "application/json", false).await
    }

    /// Like [`Self::length`] for another media type, and compressed if the server likes.
    ///
    /// # Errors
    /// When the connection breaks or the server refuses.
    pub(crate) async fn length_as(&mut self, path: &str, accept: &str, gzip: bool) -> anyhow::Result<usize> {
        let coding = if gzip { "gzip" } else { "identity" };
        let request =
            Request::get(path).header(header::ACCEPT, accept).header(header::ACCEPT_ENCODING, coding);
        let mut response = self.send_request(request, Bytes::new()).await?;
        anyhow::ensure!(response.status().is_success(), "GET {path}: {}", response.status());
        let mut length = 0;
        while let Some(frame) = response.frame().await {
            length += frame?.data_ref().map_or(0, Bytes::len);
        }
        Ok(length)
    }

    /// Reads one path.
    ///
    /// # Errors
    /// As [`Self::call`].
    pub(crate) async fn get(&mut self, path: &str) -> anyhow::Result<Bytes> {
        self.call(Method::GET, path, "", Bytes::new()).await
    }
}
