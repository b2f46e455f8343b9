//! One connection from its TLS handshake to its end, which interrupts no request. HTTP/2 sends GOAWAY and finishes the
//! streams that have begun. HTTP/1.1 answers one more request with `Connection: close` before the connection is closed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use http::header::{CONNECTION, HeaderValue};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use litek8s_daemon::connections::Reason;
use litek8s_daemon::socket::tune_client;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;

use super::budget::{Account, Connection};
use super::socket::Socket;
use super::{Drain, Handler};
use crate::audit::Source;
use crate::authentication::{PeerCertificate, Withdrawal};
use crate::response::Response;

/// The time limit of the TLS handshake.
const HANDSHAKE: Duration = Duration::from_secs(10);
/// How long a connection without credentials may stay without a request.
const UNAUTHENTICATED_IDLE: Duration = Duration::from_secs(60);
/// The time limit for the head of the next request, idle time included. Clients close idle connections earlier.
const HEADER_READ: Duration = Duration::from_secs(180);
/// The largest head of a request in bytes: an ID token of 128 KiB, and 32 KiB for the rest. It also bounds the read
/// buffer of HTTP/1.1.
const MAX_HEAD: u32 = 160 * 1024;
/// The most concurrent requests on one HTTP/2 connection.
const MAX_STREAMS: u32 = 250;
/// The interval of pings on an idle HTTP/2 connection, and the time limit for their answer.
const PING: (Duration, Duration) = (Duration::from_secs(30), Duration::from_secs(15));
/// HTTP/2 flow control: the bytes that a client may send ahead on one stream, and on the whole connection.
const WINDOW: (u32, u32) = (256 * 1024, 1024 * 1024);
/// How long a draining HTTP/1.1 connection waits for a request that is under way, so that its
/// response can announce the close.
const LINGER: Duration = Duration::from_millis(500);

/// Serves a connection until one side ends it.
pub(super) async fn connection<H: Handler>(
    stream: TcpStream,
    from: SocketAddr,
    shared: Arc<Connection>,
    acceptor: TlsAcceptor,
    handler: Arc<H>,
    drain: Drain,
) {
    if let Err(error) = tune_client(&stream) {
        tracing::debug!(%from, %error, "cannot tune a connection");
    }
    let handshake = async { acceptor.accept(super::plain_http::refuse(stream).await?).await };
    let stream = match tokio::time::timeout(HANDSHAKE, handshake).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            shared.slot.report_handshake(&error);
            return tracing::debug!(%from, %error, "TLS handshake failed");
        }
        Err(_) => return shared.slot.close(Reason::Timeout),
    };
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let peer =
        certificate.and_then(|der| PeerCertificate::read(der)).map(|peer| Arc::new(peer.at(from.ip())));
    let (is_http2, has_certificate) = (stream.get_ref().1.alpn_protocol() == Some(b"h2"), peer.is_some());
    let stream = Socket::new(stream, shared.slot.clone(), peer.as_ref().map(Withdrawal::of));
    let answer = |mut request: http::Request<Incoming>| {
        let account = Account::open(shared.clone());
        request.extensions_mut().insert(Source(from));
        request.extensions_mut().insert(account.clone());
        handler.clone().handle(peer.clone(), request).map(|response| account.meter(response))
    };
    let serving =
        async { if is_http2 { two(stream, answer, drain).await } else { one(stream, answer, drain).await } };
    let served = tokio::select! {
        served = serving => served,
        () = idle_without_credentials(&shared), if !has_certificate => return shared.slot.close(Reason::Timeout),
    };
    if let Err(error) = served {
        tracing::debug!(%from, %error, "connection ended");
    }
}

async fn idle_without_credentials(shared: &Connection) {
    while tokio::time::timeout(UNAUTHENTICATED_IDLE, shared.activity.notified()).await.is_ok() {}
    if shared.slot.is_authenticated() {
        std::future::pending::<()>().await;
    }
}

async fn two<A, F>(stream: Socket, answer: A, drain: Drain) -> hyper::Result<()>
where
    A: Fn(http::Request<Incoming>) -> F,
    F: Future<Output = Response> + Send + 'static,
{
    let service = service_fn(|request| {
        let answered = answer(request);
        async move { Ok::<_, std::convert::Infallible>(answered.await) }
    });
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(PING.0)
        .keep_alive_timeout(PING.1)
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(MAX_HEAD)
        .initial_stream_window_size(WINDOW.0)
        .initial_connection_window_size(WINDOW.1);
    let mut serving = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
    tokio::select! {
        served = serving.as_mut() => return served,
        () = drain.begin.raised() => serving.as_mut().graceful_shutdown(),
    }
    serving.await
}

async fn one<A, F>(stream: Socket, answer: A, drain: Drain) -> hyper::Result<()>
where
    A: Fn(http::Request<Incoming>) -> F,
    F: Future<Output = Response> + Send + 'static,
{
    let (begin, upgrade) = (drain.begin.clone(), stream.upgrade.clone());
    let service = service_fn(move |request| {
        let (answered, begin, upgrade) = (answer(request), begin.clone(), upgrade.clone());
        async move {
            let mut response = answered.await;
            // An upgraded connection is no longer the server's to close.
            if response.status() == http::StatusCode::SWITCHING_PROTOCOLS {
                upgrade.get_or_init(|| response.extensions_mut().remove());
            } else if begin.was_raised() {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, std::convert::Infallible>(response)
        }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_READ).max_buf_size(MAX_HEAD as usize);
    let serving = builder.serve_connection(TokioIo::new(stream), service).with_upgrades();
    let mut serving = std::pin::pin!(serving);
    let lingered = async {
        drain.begin.raised().await;
        tokio::time::sleep(LINGER).await;
        // On a busy machine the runtime may not have looked yet at what has arrived meanwhile.
        tokio::task::yield_now().await;
    };
    tokio::select! {
        // A request that has arrived is read first: the connection is not idle then.
        biased;
        served = serving.as_mut() => return served,
        () = lingered => serving.as_mut().graceful_shutdown(),
    }
    serving.await
}

#[cfg(test)]
mod tests;
