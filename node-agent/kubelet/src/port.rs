//! The kubelet's port, at which Prometheus and metrics-server read a node. It serves them nothing that changes the node or
//! enters a container: those requests come only over the connection that the agent dials. The agents of other nodes,
//! which have tickets or keys, are passed on before the handshake.
//!
//! ```text
//! source address ─► limits ─► TLS ─► authentication, authorization (by a server) ─► the paths of `streams`
//! ```
//!
//! Until its first client it is one listening socket: it has no certificate, timer or watch.
//!
//! # Reasons: Nodes
//!
//! - `KubeletPortUnavailable`: Event for a node that cannot listen on the kubelet port.

mod access;
mod certificate;
mod request;
mod sources;

use std::convert::Infallible;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use k8s_openapi::api::core::v1::ObjectReference;
use litek8s_client::{Backoff, Client, EventType};
use litek8s_daemon::connections::{Limiter, Limits, Reason, Slot};
use litek8s_daemon::{accept, serve, socket};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::LazyConfigAcceptor;
use tokio_util::sync::CancellationToken;

use crate::streams::{PeerConnection, Services};
use crate::{Options, RuntimeOption};
use access::Access;
use certificate::Certificate;

/// A connection counts as authenticated once a request on it was authorized. Each carries one request at a time.
const LIMITS: Limits = Limits { total: 64, unauthenticated: 32, per_source: 16, per_client: 16 };
/// The most responses that are computed at a time.
const MAX_COMPUTING: usize = 4;
/// The largest head of a request in bytes. An ID token may have 128 KiB.
const MAX_HEAD: usize = 160 << 10;
/// The time in which a new connection must have a request authorized.
const AUTHORIZATION_TIMEOUT: Duration = Duration::from_secs(20);
/// Longer than the usual intervals of scrapes, so that they keep their connections.
const IDLE_TIMEOUT: Duration = Duration::from_secs(90);
/// The delays between attempts to open a port that is in use.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

struct Port {
    services: Services,
    certificate: Certificate,
    access: Access,
    computing: Semaphore,
}

/// Serves the port of `options` until `shutdown`, and names it in the Node while it is open. Returns at once if the port
/// is 0 or the node is to run no pods.
pub async fn serve(options: &Options, client: &Client, services: &Services, shutdown: &CancellationToken) {
    if options.kubelet_port == 0 || options.runtime == RuntimeOption::None {
        return client.node_status().set_kubelet_port(0);
    }
    let Some(listener) = shutdown.run_until_cancelled(listen(options.kubelet_port, client)).await else {
        return;
    };
    client.node_status().set_kubelet_port(options.kubelet_port);
    let port = Arc::new(Port {
        services: services.clone(),
        certificate: Certificate::new(client.clone()),
        access: Access::new(client.clone()),
        computing: Semaphore::new(MAX_COMPUTING),
    });
    accept::limited(listener, &Limiter::new("kubelet", LIMITS), shutdown, |stream, from, slot| {
        if sources::admits(from.ip(), options.kubelet_allow_from.as_deref(), client) {
            tokio::spawn(shutdown.clone().run_until_cancelled_owned(port.clone().connection(stream, slot)));
        } else {
            tracing::debug!(%from, "closing a connection to the kubelet's port; see --kubelet-allow-from");
        }
    })
    .await;
}

async fn listen(port: u16, client: &Client) -> TcpListener {
    let (mut backoff, mut reported) = (BACKOFF, false);
    loop {
        match serve::listen(SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port)).await {
            Ok(listener) => return listener,
            Err(error) if !std::mem::replace(&mut reported, true) => {
                client.node_status().set_kubelet_port(0);
                let message = format!(
                    "failed to open the kubelet's port {port}, retrying: {}; free it, or set --kubelet-port",
                    error.root_cause()
                );
                tracing::warn!(retry = true, "{message}");
                // A kubelet's events have the Node's name as its UID, and kubectl finds them by that.
                let (kind, name) = (Some("Node".to_owned()), Some(client.node_name().to_owned()));
                let node = ObjectReference { kind, uid: name.clone(), name, ..ObjectReference::default() };
                client.recorder().record(node, EventType::Warning, "KubeletPortUnavailable", message);
            }
            Err(_) => {}
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

impl Port {
    async fn connection(self: Arc<Self>, stream: TcpStream, slot: Slot) {
        let slot = Arc::new(slot);
        let deadline = async {
            tokio::time::sleep(AUTHORIZATION_TIMEOUT).await;
            if slot.is_authenticated() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            served = self.requests(stream, slot.clone()) => if let Err(error) = served {
                tracing::debug!(%error, "failed to serve a connection to the kubelet's port, closing it");
            },
            () = deadline => slot.close(Reason::Timeout),
            () = slot.closed() => {}
        }
    }

    async fn requests(self: Arc<Self>, stream: TcpStream, slot: Arc<Slot>) -> anyhow::Result<()> {
        socket::tune_client(&stream)?;
        let handshake = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        if crate::peer::is_peer(&handshake.client_hello()) {
            return Ok(self.services.containers.serve_peer(PeerConnection { handshake, slot }).await?);
        }
        let stream = handshake.into_stream(self.certificate.acceptor().await?.config().clone()).await;
        let stream = stream.inspect_err(|error| slot.report_handshake(error))?;
        let peer = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let peer: Option<Arc<[u8]>> = peer.map(|der| der.to_vec().into());
        let (download, downloads) = watch::channel(None);
        let (port, slot, peer, download) = (&*self, &*slot, peer.as_deref(), &download);
        let service = service_fn(move |request: http::Request<hyper::body::Incoming>| async move {
            let (head, _) = request.into_parts();
            let response = port.answer(&head, peer, slot).await;
            download.send_replace(
                (response.status().is_success() && request::is_download(&head)).then(|| Arc::new(head)),
            );
            Ok::<_, Infallible>(response)
        });
        let connection = hyper::server::conn::http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(MAX_HEAD)
            .serve_connection(TokioIo::new(stream), service);
        tokio::select! {
            served = connection => Ok(served?),
            refusal = port.revocation(downloads, peer, slot) => anyhow::bail!("{}", refusal.message),
        }
    }
}
