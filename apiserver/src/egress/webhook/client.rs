//! An HTTPS client for one webhook, with a small pool of idle connections.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio_rustls::TlsConnector;

use crate::egress::{Dialer, Link, ServicePort, trust};

/// The largest accepted response to an AdmissionReview, in bytes.
pub(crate) const MAX_ANSWER: usize = 3 * 1024 * 1024;
/// The most idle connections in the pool.
const MAX_IDLE: usize = 8;
/// How long an idle connection is kept: shorter than the usual keep-alive timeout of servers.
const MAX_IDLE_TIME: Duration = Duration::from_secs(30);

/// An idle connection, the address it leads to, and since when it is idle.
struct Idle {
    address: String,
    since: Instant,
    sender: SendRequest<Full<Bytes>>,
}

/// An HTTPS client for one webhook.
pub(crate) struct Client {
    tls: TlsConnector,
    server: ServerName<'static>,
    service: Option<ServicePort>,
    idle: Arc<Mutex<Vec<Idle>>>,
}

impl Client {
    /// A client for a server whose certificate is valid for `host` and trusted by `bundle` (PEM). An empty
    /// bundle means the CAs that this machine trusts. `service` is the Service whose endpoints are called, if any.
    pub(crate) fn new(host: &str, bundle: &[u8], service: Option<ServicePort>) -> Result<Self, String> {
        let server = ServerName::try_from(host.to_owned()).map_err(|error| format!("{host:?}: {error}"))?;
        let mut config = trust(bundle, false)?.with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self { tls: TlsConnector::from(Arc::new(config)), server, service, idle: Arc::default() })
    }

    /// Posts JSON to `url` by a connection to `address`. Returns the HTTP status and the body; a body over `limit`
    /// bytes is an error.
    pub(crate) async fn post(
        &self,
        dialer: &Dialer,
        address: &str,
        url: &str,
        body: Vec<u8>,
        limit: usize,
    ) -> Result<(u16, Bytes), String> {
        let body = Bytes::from(body);
        if let Some(mut sender) = self.take(address)
            && let Ok(answer) = exchange(&mut sender, url, body.clone(), limit).await
        {
            self.keep(address, sender);
            return Ok(answer);
        }
        // The server may have closed an idle connection, so retry once on a new one, whose error is the one to report.
        let link = dialer.connect(self.service.as_ref(), address).await?;
        let reusable = link.is_reusable();
        let mut sender = self.handshake(link).await?;
        let answer = exchange(&mut sender, url, body, limit).await?;
        if reusable {
            self.keep(address, sender);
        }
        Ok(answer)
    }

    async fn handshake(&self, link: Link) -> Result<SendRequest<Full<Bytes>>, String> {
        let stream = self.tls.connect(self.server.clone(), link).await;
        let stream = stream.map_err(|error| format!("tls: {error}"))?;
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(|error| error.to_string())?;
        let idle = Arc::downgrade(&self.idle);
        // This task ends when the sender is dropped or the server closes the connection.
        tokio::spawn(async move {
            tokio::select! {
                ended = connection => if let Err(error) = ended {
                    tracing::debug!(%error, "a connection to a webhook ended");
                },
                () = expire(idle) => {}
            }
        });
        Ok(sender)
    }

    fn take(&self, address: &str) -> Option<SendRequest<Full<Bytes>>> {
        let mut idle = fresh(&self.idle);
        let at = idle.iter().position(|connection| connection.address == address)?;
        Some(idle.swap_remove(at).sender)
    }

    fn keep(&self, address: &str, sender: SendRequest<Full<Bytes>>) {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if !sender.is_closed() && idle.len() < MAX_IDLE {
            idle.push(Idle { address: address.to_owned(), since: Instant::now(), sender });
        }
    }
}

/// Locks a pool, and drops its connections that are closed or too old.
fn fresh(idle: &Mutex<Vec<Idle>>) -> MutexGuard<'_, Vec<Idle>> {
    let mut idle = idle.lock().unwrap_or_else(PoisonError::into_inner);
    idle.retain(|connection| connection.since.elapsed() < MAX_IDLE_TIME && !connection.sender.is_closed());
    idle
}

/// Drops old connections also if the webhook is never called again: each may hold a stream of a node. Returns when the
/// pool is gone.
async fn expire(idle: Weak<Mutex<Vec<Idle>>>) {
    loop {
        tokio::time::sleep(MAX_IDLE_TIME).await;
        let Some(idle) = idle.upgrade() else { return };
        drop(fresh(&idle));
    }
}

/// Sends one request and reads the response.
async fn exchange(
    sender: &mut SendRequest<Full<Bytes>>,
    url: &str,
    body: Bytes,
    limit: usize,
) -> Result<(u16, Bytes), String> {
    let uri: http::Uri = url.parse().map_err(|error: http::uri::InvalidUri| error.to_string())?;
    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let host = uri.authority().map_or("", |authority| authority.as_str());
    let request = Request::post(path)
        .header(header::HOST, host)
        .header(header::CONTENT_TYPE, "application/json")
        .header(header::ACCEPT, "application/json, */*")
        .header(header::USER_AGENT, "kube-apiserver-admission")
        .body(Full::new(body))
        .map_err(|error| error.to_string())?;
    sender.ready().await.map_err(|error| error.to_string())?;
    let response = sender.send_request(request).await.map_err(|error| error.to_string())?;
    let code = response.status().as_u16();
    let body = Limited::new(response.into_body(), limit).collect().await;
    Ok((code, body.map_err(|error| error.to_string())?.to_bytes()))
}
