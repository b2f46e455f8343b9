//! Answers `healthCheckNodePort`, by which a load balancer finds the nodes that have endpoints of a Service with
//! `externalTrafficPolicy: Local`. The body and the header are kube-proxy's.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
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

/// The listeners of all Services that have a health check. They close when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct HealthChecks {
    listeners: BTreeMap<ServiceKey, Listener>,
    /// Whether the kernel has the present rules.
    in_sync: watch::Sender<bool>,
}

#[derive(Debug)]
struct Listener {
    port: u16,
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
    }

    pub(crate) fn set(&mut self, service: ServiceKey, check: Option<HealthCheck>) {
        match (check, self.listeners.get(&service)) {
            (None, _) => drop(self.listeners.remove(&service)),
            (Some(check), Some(listener)) if listener.port == check.port => {
                listener.local_endpoints.send_replace(check.local_endpoints);
            }
            (Some(HealthCheck { port, local_endpoints }), _) => {
                let (sender, local_endpoints) = watch::channel(local_endpoints);
                let health =
                    Health { service: service.clone(), local_endpoints, in_sync: self.in_sync.subscribe() };
                let stop = CancellationToken::new();
                tokio::spawn(serve(port, Arc::new(health), stop.clone()));
                self.listeners
                    .insert(service, Listener { port, local_endpoints: sender, _stop: stop.drop_guard() });
            }
        }
    }
}

async fn serve(port: u16, health: Arc<Health>, stop: CancellationToken) {
    let Some(listener) = stop.run_until_cancelled(listen(port, &health.service)).await else { return };
    accept::each(listener, CONNECTIONS, &stop, |Accepted { stream, permit, .. }| {
        let health = health.clone();
        let service = service_fn(move |_| std::future::ready(Ok::<_, Infallible>(health.response())));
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

async fn listen(port: u16, service: &ServiceKey) -> TcpListener {
    let (mut backoff, mut reported) = (BACKOFF, false);
    loop {
        match litek8s_daemon::serve::listen(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port)).await {
            Ok(listener) => return listener,
            Err(error) if !std::mem::replace(&mut reported, true) => {
                let error = error.root_cause().to_string();
                tracing::warn!(%service, port, error, "failed to open healthCheckNodePort, retrying");
            }
            Err(_) => {}
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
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
