//! The HTTP server of daemons that have no other: `/healthz`, `/readyz` and `/metrics` for probes and Prometheus,
//! without TLS.

use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use http::{Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::connections::{Limiter, Limits, Reason};
use crate::health::Unhealthy;
use crate::metrics::{CONTENT_TYPE, Metrics};
use crate::{accept, health, open_files};

/// The name of the only check in `/readyz`.
const CHECK: &str = "work";
/// The most connections at a time. None is authenticated, so a new one replaces an old one.
const CONNECTIONS: usize = 64;
/// The largest head of a request in bytes.
const MAX_HEAD: usize = 16 << 10;
/// The time limit for the head of a request.
const PATIENCE: Duration = Duration::from_secs(10);
const FORBIDDEN: &str = "the metrics are served only to private networks and to the cluster\n";

/// Whether a daemon is ready, and if not, why. Clones share the state.
#[derive(Debug, Clone)]
pub struct Readiness(Arc<Mutex<Result<(), Unhealthy>>>);

impl Readiness {
    /// Not ready, for the reason `why`.
    pub fn new(why: &str) -> Self {
        Self(Arc::new(Mutex::new(Err(Unhealthy(why.to_owned())))))
    }

    /// Reports the daemon as ready.
    pub fn ready(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Ok(());
    }

    /// Reports the daemon as not ready, for the reason `why`.
    pub fn unready(&self, why: &str) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Err(Unhealthy(why.to_owned()));
    }

    /// The reason if the daemon is not ready.
    pub fn result(&self) -> Result<(), Unhealthy> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// A text that is not an address with a port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0} is not of the form ADDRESS:PORT")]
pub struct InvalidAddress(String);

/// Parses `ADDRESS:PORT`. An IPv6 address needs no brackets, because the downward API gives a pod its address without
/// them. The port is what follows the last colon.
///
/// # Errors
/// When the text is not of this form.
pub fn address(text: &str) -> Result<SocketAddr, InvalidAddress> {
    let apart = || -> Option<SocketAddr> {
        let (address, port) = text.rsplit_once(':')?;
        Some(SocketAddr::new(address.parse().ok()?, port.parse().ok()?))
    };
    text.parse().ok().or_else(apart).ok_or_else(|| InvalidAddress(text.to_owned()))
}

/// Opens the listener. `[::]` listens on all addresses, also if the kernel has no IPv6.
///
/// # Errors
/// When this machine does not have the address, or the port is in use.
pub async fn listen(address: SocketAddr) -> anyhow::Result<TcpListener> {
    let everywhere = address.ip() == IpAddr::V6(Ipv6Addr::UNSPECIFIED);
    let listener = match TcpListener::bind(address).await {
        Err(_) if everywhere => TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await,
        other => other,
    };
    listener.with_context(|| format!("--listen {address}: cannot listen there"))
}

/// Serves requests until `shutdown` is cancelled.
pub async fn serve(
    listener: TcpListener,
    metrics: Metrics,
    readiness: Readiness,
    shutdown: CancellationToken,
) {
    serve_to(listener, metrics, readiness, shutdown, |_| true).await;
}

/// As [`serve`], but only the clients that `may_read` admits get the metrics. Health checks answer everybody.
pub async fn serve_to(
    listener: TcpListener,
    metrics: Metrics,
    readiness: Readiness,
    shutdown: CancellationToken,
    may_read: impl Fn(IpAddr) -> bool,
) {
    let total = (open_files::limit() / 16).clamp(2, CONNECTIONS);
    let limits = Limits { total, unauthenticated: total, per_source: total / 2, per_client: 0 };
    accept::limited(listener, &Limiter::new("metrics", limits), &shutdown, |stream, client, slot| {
        let may_read = may_read(client.ip().to_canonical());
        let (metrics, readiness, shutdown) = (metrics.clone(), readiness.clone(), shutdown.clone());
        tokio::spawn(async move {
            let service = service_fn(|request: Request<Incoming>| {
                let response = match request.uri().path() {
                    "/metrics" if !may_read => {
                        respond(StatusCode::FORBIDDEN, "text/plain", FORBIDDEN.to_owned())
                    }
                    _ => answer(request.uri(), &metrics, &readiness),
                };
                async move { Ok::<_, Infallible>(response) }
            });
            let connection = hyper::server::conn::http1::Builder::new()
                .timer(TokioTimer::new())
                .header_read_timeout(PATIENCE)
                .max_buf_size(MAX_HEAD)
                .serve_connection(TokioIo::new(stream), service);
            tokio::select! {
                // It does not matter if a client closes its connection early.
                served = connection => if served.is_err_and(|error| error.is_timeout()) {
                    slot.close(Reason::Timeout);
                },
                () = slot.closed() => {}
                () = shutdown.cancelled() => {}
            }
        });
    })
    .await;
}

/// The response for one path.
pub fn answer(uri: &http::Uri, metrics: &Metrics, readiness: &Readiness) -> Response<Full<Bytes>> {
    let verbose = uri.query().unwrap_or_default().split('&').any(|part| part.starts_with("verbose"));
    let (status, kind, body) = match uri.path() {
        "/healthz" | "/livez" => (StatusCode::OK, "text/plain", "ok".to_owned()),
        "/readyz" => {
            let report = health::report("readyz", &[(CHECK.to_owned(), readiness.result())], verbose, &[]);
            let status = if report.healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
            (status, "text/plain", report.text)
        }
        "/metrics" => match metrics.encode() {
            Ok(text) => (StatusCode::OK, CONTENT_TYPE, text),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, "text/plain", error.to_string()),
        },
        _ => (StatusCode::NOT_FOUND, "text/plain", "/healthz, /readyz and /metrics are here\n".to_owned()),
    };
    respond(status, kind, body)
}

fn respond(status: StatusCode, kind: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(kind));
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    async fn ask(path: &str, readiness: &Readiness) -> (u16, String) {
        let response = answer(&path.parse().unwrap(), &Metrics::default(), readiness);
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[test]
    fn the_port_comes_after_the_last_colon() {
        for (text, read) in [
            ("192.0.2.1:9479", "192.0.2.1:9479"),
            ("[2001:db8::1]:9479", "[2001:db8::1]:9479"),
            ("2001:db8::1:9479", "[2001:db8::1]:9479"),
            ("[::]:8080", "[::]:8080"),
            (":::8080", "[::]:8080"),
        ] {
            assert_eq!(address(text).unwrap().to_string(), read);
        }
        for text in ["", "9479", "192.0.2.1", "host:9479", "192.0.2.1:port", "192.0.2.1:70000"] {
            assert_eq!(
                address(text).unwrap_err().to_string(),
                format!("{text} is not of the form ADDRESS:PORT")
            );
        }
    }

    #[tokio::test]
    async fn readiness_says_why_and_health_is_another_matter() {
        let readiness = Readiness::new("nothing was read yet");
        let (status, text) = ask("/readyz", &readiness).await;
        assert_eq!(status, 503);
        assert!(text.contains("[-]work failed: nothing was read yet"), "{text}");
        assert_eq!(ask("/healthz", &readiness).await, (200, "ok".into()));
        readiness.ready();
        assert_eq!(ask("/readyz", &readiness).await, (200, "ok".into()));
        assert!(ask("/readyz?verbose", &readiness).await.1.contains("[+]work ok"));
        readiness.unready("the API is away");
        assert_eq!(ask("/readyz", &readiness).await.0, 503);
        assert!(ask("/metrics", &readiness).await.1.contains("process_threads"));
        assert_eq!(ask("/debug", &readiness).await.0, 404);
    }

    #[tokio::test]
    async fn a_client_that_may_not_read_the_metrics_gets_only_the_health_checks() {
        let listener = listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let (address, end) = (listener.local_addr().unwrap(), CancellationToken::new());
        let is_other = |client: IpAddr| !client.is_loopback();
        let serving =
            tokio::spawn(serve_to(listener, Metrics::default(), Readiness::new(""), end.clone(), is_other));
        for (path, status) in [("/metrics", 403), ("/metrics?x", 403), ("/healthz", 200)] {
            let stream = tokio::net::TcpStream::connect(address).await.unwrap();
            let (mut sender, connection) =
                hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
            tokio::spawn(connection);
            let request = Request::get(path).body(Full::new(Bytes::new())).unwrap();
            assert_eq!(sender.send_request(request).await.unwrap().status().as_u16(), status, "{path}");
        }
        end.cancel();
        serving.await.unwrap();
    }

    #[tokio::test]
    async fn it_answers_over_the_wire_until_it_is_told_to_end() {
        let listener = listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let taken = listen(address).await.unwrap_err().to_string();
        assert!(taken.contains(&format!("--listen {address}")), "{taken}");
        let end = CancellationToken::new();
        let serving = tokio::spawn(serve(listener, Metrics::default(), Readiness::new(""), end.clone()));
        let mut idle = Vec::new();
        for _ in 0..=CONNECTIONS {
            idle.push(tokio::net::TcpStream::connect(address).await.unwrap());
        }
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        let request = Request::get("/metrics").body(Full::new(Bytes::new())).unwrap();
        let response = sender.send_request(request).await.unwrap();
        assert_eq!(
            (response.status().as_u16(), &response.headers()["content-type"]),
            (200, &header::HeaderValue::from_static(CONTENT_TYPE))
        );
        let text = response.into_body().collect().await.unwrap().to_bytes();
        let evicted = r#"litek8s_listener_dropped_connections_total{listener="metrics",reason="evicted"}"#;
        assert!(String::from_utf8_lossy(&text).contains(evicted), "idle connections give way");
        end.cancel();
        serving.await.unwrap();
    }
}
