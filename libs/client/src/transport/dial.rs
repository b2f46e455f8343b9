//! Opens one connection: TCP with keepalive, the proxy's tunnel, TLS, and the handshake of HTTP.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use futures::future::{Either, select};
use http::Uri;
use hyper::client::conn::{http1, http2};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kube::Config;
use kube::client::{Body, ConfigExt};
use litek8s_daemon::tls::ServerVerifier;
use litek8s_daemon::{pki, platform, socket, streams};
use litek8s_reconcile::rtt::RttEstimator;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower::ServiceExt;

use super::proxy;

/// The time limit for TCP's handshake, unless the configuration has a shorter one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for the handshake of TLS.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The same for a caller that has no other server, and so waits for a busy one.
pub(super) const LONG_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a direct connection may take before the fallback proxy is tried too.
const FALLBACK_DELAY: Duration = Duration::from_millis(300);
/// How long a command waits for a server to say why it has refused the client's certificate.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The idle time before the first keepalive probe, and the interval of further ones.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// The idle time of an upgraded connection, which is given up much later. It limits how long a reset goes unnoticed.
const UPGRADE_KEEPALIVE: Duration = Duration::from_secs(3);
/// `TCP_USER_TIMEOUT`: how long data or keepalive probes may stay unacknowledged. Three probes fit into it.
const USER_TIMEOUT: Duration = Duration::from_secs(4);
/// The same at most, for a connection whose handshake showed a slow path.
const MAX_USER_TIMEOUT: Duration = Duration::from_secs(15);
/// The same for upgraded and exclusive connections. They carry terminals and downloads, which cannot be resumed as a watch can.
const UPGRADE_USER_TIMEOUT: Duration = Duration::from_secs(30);
/// The idle time before an HTTP/2 PING, and the time limit for its answer: those of client-go.
const PING: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(15));

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Any number of requests, by HTTP/2 if the server speaks it.
    Requests,
    /// One request at a time by HTTP/1.1, for a caller that cannot repeat it.
    Exclusive,
    /// One request with `Upgrade`, which only HTTP/1.1 has.
    Upgrade,
}

/// The sending half of a connection.
pub(super) enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

/// How one server is reached.
pub(super) struct Dialer {
    server: Uri,
    proxy: Option<Intercept>,
    /// The environment's proxy, if the configuration has none. It may be meant only for image pulls, so it is not preferred.
    fallback: Option<Intercept>,
    /// `None` for an `http://` server.
    tls: Option<(rustls::ClientConfig, ServerName<'static>)>,
    /// A pod's CA, which is read for each connection because it may be rotated.
    ca_file: Option<PathBuf>,
    handshake_timeout: Duration,
    /// The configuration's limit for each handshake.
    max_timeout: Duration,
    /// Whether a handshake of TLS has ever been completed on this side.
    has_handshaken: AtomicBool,
}

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// kube's configuration, with our verifier.
fn tls_config(config: &Config) -> anyhow::Result<rustls::ClientConfig> {
    let mut tls = config.rustls_client_config()?;
    let verifier = ServerVerifier::trusting(match &config.root_cert {
        Some(trusted) => trusted.iter().cloned().map(Into::into).collect(),
        None => rustls_native_certs::load_native_certs().certs,
    });
    tls.dangerous().set_certificate_verifier(Arc::new(verifier.insecure(config.accept_invalid_certs)));
    Ok(tls)
}

/// The verifier for the CAs that a file has now.
fn read_verifier(path: &Path) -> anyhow::Result<ServerVerifier> {
    let read = || anyhow::Ok(pki::ders_of_pem(&std::fs::read_to_string(path)?)?);
    let trusted = read().with_context(|| format!("failed to read the CA in {}", path.display()))?;
    Ok(ServerVerifier::trusting(trusted.into_iter().map(Into::into).collect()))
}

impl Dialer {
    pub(super) fn new(config: &Config, handshake_timeout: Duration) -> anyhow::Result<Self> {
        // Fails if a provider is installed already, which is the same one.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let server = config.cluster_url.clone();
        let host = server.host().with_context(|| format!("the server's URL {server} has no host"))?;
        let tls = if server.scheme_str() == Some("http") {
            None
        } else {
            let name = config.tls_server_name.as_deref().unwrap_or(host.trim_matches(['[', ']']));
            let name =
                ServerName::try_from(name.to_owned()).with_context(|| format!("the server name {name}"))?;
            Some((tls_config(config)?, name))
        };
        Ok(Self {
            proxy: config.proxy_url.as_ref().map(|url| proxy::parse(url, &server)).transpose()?,
            fallback: proxy::fallback(&server, |name| std::env::var(name).ok()),
            tls,
            ca_file: config.root_cert_file.clone().filter(|_| !config.accept_invalid_certs),
            handshake_timeout,
            max_timeout: config.connect_timeout.unwrap_or(Duration::MAX),
            has_handshaken: AtomicBool::new(false),
            server,
        })
    }

    pub(super) async fn dial(&self, purpose: Purpose) -> anyhow::Result<Sender> {
        self.connect(purpose).await.with_context(|| {
            let (host, port) = (self.server.host().unwrap_or_default(), self.server.port());
            let port = port.map(|port| format!(":{port}")).unwrap_or_default();
            let proxy = self.proxy.as_ref().map(|proxy| format!(" through the proxy {}", proxy.uri()));
            format!("failed to connect to {host}{port}{}", proxy.unwrap_or_default())
        })
    }

    async fn connect(&self, purpose: Purpose) -> anyhow::Result<Sender> {
        let (begun, mut path) = (Instant::now(), RttEstimator::default());
        let tcp = self.limited(CONNECT_TIMEOUT, self.tcp(purpose)).await?;
        path.record(begun.elapsed());
        let user_timeout = match purpose {
            Purpose::Requests => path.timeout(USER_TIMEOUT, MAX_USER_TIMEOUT),
            Purpose::Exclusive | Purpose::Upgrade => UPGRADE_USER_TIMEOUT,
        };
        platform::tcp::set_user_timeout(&tcp, user_timeout)?;
        self.limited(self.handshake_timeout, self.handshake(tcp, purpose)).await
    }

    async fn limited<T>(
        &self,
        timeout: Duration,
        step: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let timeout = timeout.min(self.max_timeout);
        let ended = tokio::time::timeout(timeout, step).await;
        ended.unwrap_or_else(|_| Err(anyhow::anyhow!("no answer within {timeout:?}")))
    }

    /// The alert with which the server refuses the client's certificate, if it does. In TLS 1.3 the alert comes after
    /// the client's handshake, and is often lost: the client's first write fails before it. So this connects again,
    /// and only reads. Callers that have another server to turn to do not wait for that.
    pub(super) async fn refusal(&self) -> Option<String> {
        let (config, _) = self.tls.as_ref()?;
        let is_patient = self.handshake_timeout == LONG_HANDSHAKE_TIMEOUT;
        if !(is_patient
            && config.client_auth_cert_resolver.has_certs()
            && self.has_handshaken.load(Ordering::Relaxed))
        {
            return None;
        }
        let listen = async {
            let mut tls = self.tls(self.tcp(Purpose::Exclusive).await?, Purpose::Exclusive).await?;
            Ok(tls.read_u8().await?)
        };
        let error = self.limited(REFUSAL_TIMEOUT, listen).await.err()?;
        let cause = error.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref::<rustls::Error>()?;
        matches!(cause, rustls::Error::AlertReceived(_)).then(|| cause.to_string())
    }

    async fn tls(&self, tcp: TcpStream, purpose: Purpose) -> anyhow::Result<TlsStream<TcpStream>> {
        let (config, name) = self.tls.as_ref().context("the server's URL does not use TLS")?;
        let mut config = config.clone();
        if let Some(path) = &self.ca_file {
            config.dangerous().set_certificate_verifier(Arc::new(read_verifier(path)?));
        }
        config.alpn_protocols = match purpose {
            Purpose::Requests => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
            Purpose::Exclusive | Purpose::Upgrade => vec![b"http/1.1".to_vec()],
        };
        Ok(TlsConnector::from(Arc::new(config)).connect(name.clone(), tcp).await?)
    }

    async fn handshake(&self, tcp: TcpStream, purpose: Purpose) -> anyhow::Result<Sender> {
        if self.tls.is_none() {
            return handshake_http1(Box::new(tcp)).await;
        }
        let mut tls = self.tls(tcp, purpose).await?;
        self.has_handshaken.store(true, Ordering::Relaxed);
        if purpose == Purpose::Upgrade {
            let (tcp, session) = tls.get_mut();
            socket::limit_unsent(tcp)?;
            session.set_buffer_limit(Some(streams::TLS_BUFFER));
        }
        if tls.get_ref().1.alpn_protocol() == Some(b"h2") {
            handshake_http2(Box::new(tls)).await
        } else {
            handshake_http1(Box::new(tls)).await
        }
    }

    async fn tcp(&self, purpose: Purpose) -> anyhow::Result<TcpStream> {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_keepalive(Some(match purpose {
            Purpose::Requests => KEEPALIVE,
            Purpose::Upgrade => UPGRADE_KEEPALIVE,
            Purpose::Exclusive => UPGRADE_USER_TIMEOUT / 2,
        }));
        connector.set_keepalive_interval(Some(KEEPALIVE));
        // On Linux it also limits the handshake of TCP.
        #[cfg(target_os = "linux")]
        connector.set_tcp_user_timeout(Some(match purpose {
            Purpose::Requests => USER_TIMEOUT,
            Purpose::Exclusive | Purpose::Upgrade => UPGRADE_USER_TIMEOUT,
        }));
        let direct = async { anyhow::Ok(connector.clone().oneshot(self.server.clone()).await?.into_inner()) };
        match (&self.proxy, &self.fallback) {
            (Some(proxy), _) => self.tunnel(proxy, connector.clone()).await,
            (None, Some(proxy)) => with_fallback(direct, self.tunnel(proxy, connector.clone())).await,
            (None, None) => direct.await,
        }
    }

    async fn tunnel(&self, proxy: &Intercept, connector: HttpConnector) -> anyhow::Result<TcpStream> {
        let mut tunnel = Tunnel::new(proxy.uri().clone(), connector);
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        Ok(tunnel.oneshot(self.server.clone()).await?.into_inner())
    }
}

/// The first connection that succeeds. The one through the proxy starts [`FALLBACK_DELAY`] later.
async fn with_fallback<T>(
    direct: impl Future<Output = anyhow::Result<T>>,
    proxied: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let proxied = async {
        tokio::time::sleep(FALLBACK_DELAY).await;
        proxied.await
    };
    let (direct, proxied) = match select(pin!(direct), pin!(proxied)).await {
        Either::Left((Ok(stream), _)) | Either::Right((Ok(stream), _)) => return Ok(stream),
        Either::Left((Err(error), proxied)) => (Err(error), proxied.await),
        Either::Right((Err(error), direct)) => (direct.await, Err(error)),
    };
    direct.or_else(|error| {
        proxied.map_err(|other| {
            error.context(format!("HTTPS_PROXY failed ({other:#}), and so did a direct connection"))
        })
    })
}

// The tasks below end with their connection, and its requests get the error.

async fn handshake_http1(io: Box<dyn Io>) -> anyhow::Result<Sender> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(io)).await?;
    tokio::spawn(connection.with_upgrades());
    sender.ready().await?;
    Ok(Sender::Http1(sender))
}

async fn handshake_http2(io: Box<dyn Io>) -> anyhow::Result<Sender> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_interval(PING.0).keep_alive_timeout(PING.1);
    builder.keep_alive_while_idle(true);
    let (sender, connection) = builder.handshake(TokioIo::new(io)).await?;
    tokio::spawn(connection);
    Ok(Sender::Http2(sender))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each way takes this many milliseconds, and then works or fails. Returns the result, and how long it took.
    async fn race(direct: (u64, bool), proxied: (u64, bool)) -> (String, u128) {
        let way = async |name: &'static str, (millis, works): (u64, bool)| {
            tokio::time::sleep(Duration::from_millis(millis)).await;
            anyhow::ensure!(works, "no {name}");
            Ok(name.to_owned())
        };
        let begun = Instant::now();
        let result = with_fallback(way("direct", direct), way("proxy", proxied)).await;
        (result.unwrap_or_else(|error| format!("{error:#}")), begun.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn the_proxy_is_used_only_where_a_direct_connection_fails_or_hangs() {
        assert_eq!(race((100, true), (1, true)).await, ("direct".to_owned(), 100));
        assert_eq!(race((900, true), (1, false)).await, ("direct".to_owned(), 900));
        assert_eq!(race((4000, false), (50, true)).await, ("proxy".to_owned(), 350));
        assert_eq!(race((1, false), (50, true)).await, ("proxy".to_owned(), 350));
        let (error, _) = race((1, false), (50, false)).await;
        assert!(error.contains("no proxy") && error.ends_with("no direct"), "{error}");
    }
}
