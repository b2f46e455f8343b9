//! The HTTPS client for one backend. It verifies the backend by the APIService's CA bundle and authenticates with the
//! front proxy's client certificate. It speaks HTTP/1.1, so that every watch has its own connection and protocol
//! upgrades are possible.

use std::error::Error;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::Uri;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls_pki_types::ServerName;

use super::FrontProxy;
use crate::egress::{Dialer, Link, ServicePort, causes, trust};
use crate::response::{Body, BoxError};

/// The timeout for establishing a connection.
const CONNECT: Duration = Duration::from_secs(5);
/// How long an idle connection is kept, and how many are.
const IDLE: (Duration, usize) = (Duration::from_secs(30), 32);

/// The HTTPS client for one backend.
pub(super) struct Client(legacy::Client<HttpsConnector<Connector>, Body>);

impl Client {
    /// A client for a server whose certificate is valid for `service` and signed by a CA of `bundle` (PEM). `insecure`
    /// skips the verification.
    pub(super) fn new(
        service: &ServicePort,
        bundle: &[u8],
        insecure: bool,
        front_proxy: &FrontProxy,
        dialer: &Dialer,
    ) -> Result<Self, String> {
        let host = service.host();
        let name = ServerName::try_from(host.clone()).map_err(|error| format!("{host:?}: {error}"))?;
        let tls = trust(bundle, insecure)?.with_client_cert_resolver(front_proxy.certificate());
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_only()
            .with_server_name_resolver(FixedServerNameResolver::new(name))
            .enable_http1()
            .wrap_connector(Connector { dialer: dialer.clone(), service: service.clone() });
        let client = legacy::Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE.0)
            .pool_max_idle_per_host(IDLE.1)
            .build(connector);
        Ok(Self(client))
    }

    /// Sends a request to the endpoint that its URI names.
    pub(super) async fn send(
        &self,
        request: http::Request<Body>,
    ) -> Result<http::Response<Incoming>, String> {
        // The outermost error says only that sending failed; report its causes.
        self.0
            .request(request)
            .await
            .map_err(|error| error.source().map_or_else(|| error.to_string(), causes))
    }
}

/// Connects to the endpoint of a Service that a URI names.
#[derive(Clone)]
struct Connector {
    dialer: Dialer,
    service: ServicePort,
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Link>;
    type Error = String;
    type Future = BoxFuture<'static, Result<Self::Response, String>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), String>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let Self { dialer, service } = self.clone();
        let address = uri.authority().map(ToString::to_string).unwrap_or_default();
        Box::pin(async move {
            match tokio::time::timeout(CONNECT, dialer.connect(Some(&service), &address)).await {
                Ok(link) => link.map(TokioIo::new),
                Err(_) => Err(format!("dial tcp {address}: i/o timeout")),
            }
        })
    }
}

/// Reads a response body; more than `most` bytes are an error.
pub(super) async fn read(body: Incoming, most: usize) -> Result<bytes::Bytes, BoxError> {
    Ok(http_body_util::Limited::new(body, most).collect().await?.to_bytes())
}
