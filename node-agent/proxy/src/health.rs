//! Answers `healthCheckNodePort`, by which a load balancer finds the nodes that have endpoints of a Service with
//! `externalTrafficPolicy: Local`, and the proxy's own `/healthz`. The bodies and the header are kube-proxy's.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use k8s_openapi::jiff::Timestamp;
use litek8s_client::Backoff;
use litek8s_daemon::accept::{self, Accepted};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::frontend::HealthCheck;
use crate::inputs::ServiceKey;

/// The most connections to one port at a time, and the time limit of each.
const CONNECTIONS: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(5);
/// The delays between attempts to open a port that is in use.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
const WEIGHT: &str = "x-load-balancing-endpoint-weight";

/// The response for a path.
type Respond = Arc<dyn Fn(&str) -> Response<Full<Bytes>> + Send + Sync>;

/// The listeners of all Services that have a health check. They close when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct HealthChecks {
    listeners: BTreeMap<ServiceKey, Listener>,
    /// Whether the kernel has the present rules.
    in_sync: watch::Sender<bool>,
    /// When it last took them.
    last_updated: watch::Sender<Option<Timestamp>>,
}

#[derive(Debug)]
struct Listener {
    address: SocketAddr,
    local_endpoints: watch::Sender<usize>,
    _stop: DropGuard,
}

/// What one port tells.
#[derive(Debug)]
struct Health {
    service: ServiceKey,
    local_endpoints: watch::Receiver<usize>,
    in_sync: watch::Receiver<bool>,
}

impl HealthChecks {
    pub(crate) fn set_in_sync(&self, in_sync: bool) {
        self.in_sync.send_replace(in_sync);
        if in_sync {
            self.last_updated.send_replace(Some(Timestamp::now()));
        }
    }

    /// Answers for the proxy as a whole, until the result is dropped.
    pub(crate) fn serve_proxy(&self, addresses: &[SocketAddr]) -> DropGuard {
        let (in_sync, last_updated) = (self.in_sync.subscribe(), self.last_updated.subscribe());
        let respond: Respond =
            Arc::new(move |path| of_proxy(path, *in_sync.borrow(), *last_updated.borrow()));
        let stop = CancellationToken::new();
        for address in addresses.iter().filter(|address| address.port() != 0) {
            tokio::spawn(serve(*address, "--proxy-health-listen".to_owned(), respond.clone(), stop.clone()));
        }
        stop.drop_guard()
    }

    pub(crate) fn set(&mut self, service: ServiceKey, check: Option<HealthCheck>) {
        match (check, self.listeners.get(&service)) {
            (None, _) => drop(self.listeners.remove(&service)),
            (Some(check), Some(listener)) if listener.address == listen_address(check) => {
                listener.local_endpoints.send_replace(check.local_endpoints);
            }
            (Some(check), _) => {
                let (sender, local_endpoints) = watch::channel(check.local_endpoints);
                let health =
                    Health { service: service.clone(), local_endpoints, in_sync: self.in_sync.subscribe() };
                let stop = CancellationToken::new();
                let address = listen_address(check);
                let owner = format!("healthCheckNodePort of {service}");
                tokio::spawn(serve(address, owner, Arc::new(move |_| health.response()), stop.clone()));
                self.listeners
                    .insert(service, Listener { address, local_endpoints: sender, _stop: stop.drop_guard() });
            }
        }
    }
}

fn listen_address(check: HealthCheck) -> SocketAddr {
    let ip: IpAddr = if check.has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
    SocketAddr::new(ip, check.port)
}

async fn serve(address: SocketAddr, owner: String, respond: Respond, stop: CancellationToken) {
    let Some(listener) = stop.run_until_cancelled(listen(address, &owner)).await else { return };
    accept::each(listener, CONNECTIONS, &stop, |Accepted { stream, permit, .. }| {
        let respond = respond.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            std::future::ready(Ok::<_, Infallible>(respond(request.uri().path())))
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service);
        tokio::spawn(async move {
            let _permit = permit;
            // It does not matter how a client's connection ends.
            let _ = tokio::time::timeout(TIMEOUT, connection).await;
        });
    })
    .await;
}

async fn listen(address: SocketAddr, owner: &str) -> TcpListener {
    let (mut backoff, mut reported) = (BACKOFF, false);
    loop {
        match litek8s_daemon::serve::listen(address).await {
            Ok(listener) => return listener,
            Err(error) if !std::mem::replace(&mut reported, true) => {
                let error = error.root_cause().to_string();
                tracing::warn!(%address, error, retry = true, "failed to open {owner}, retrying");
            }
            Err(_) => {}
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

fn of_proxy(path: &str, in_sync: bool, last_updated: Option<Timestamp>) -> Response<Full<Bytes>> {
    let (status, body) = match path {
        "/healthz" | "/livez" => {
            let body = serde_json::json!({
                "lastUpdated": last_updated.map(|time| time.to_string()),
                "currentTime": Timestamp::now().to_string(),
                "healthy": in_sync,
            });
            (if in_sync { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, body.to_string())
        }
        "/proxyMode" => (StatusCode::OK, "nftables".to_owned()),
        _ => (StatusCode::NOT_FOUND, "/healthz, /livez and /proxyMode are here".to_owned()),
    };
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    response
}

impl Health {
    fn response(&self) -> Response<Full<Bytes>> {
        let (local_endpoints, in_sync) = (*self.local_endpoints.borrow(), *self.in_sync.borrow());
        let body = serde_json::json!({
            "service": {"namespace": self.service.namespace, "name": self.service.name},
            "localEndpoints": local_endpoints,
            "serviceProxyHealthy": in_sync,
        });
        let mut response = Response::new(Full::new(Bytes::from(body.to_string())));
        if local_endpoints == 0 || !in_sync {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        }
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.headers_mut().insert(WEIGHT, local_endpoints.into());
        response
    }
}
