//! A gRPC server of one unary method on a Unix socket. Connections, calls and messages are bounded.

mod headers;

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::{UnixListener, UnixStream};
use tokio_util::task::AbortOnDropHandle;
use tonic::body::Body;
use tonic::server::{Grpc, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

/// One more ends the oldest, so that a client that leaks them keeps nobody out.
const MAX_CONNECTIONS: usize = 128;
const MAX_CALLS: u32 = 8;
/// In bytes.
const MAX_REQUEST: usize = 16 << 10;
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

type Call = BoxFuture<'static, Result<(), String>>;

struct Method<Q>(Arc<dyn Fn(Q) -> Call + Send + Sync>);

impl<Q> UnaryService<Q> for Method<Q> {
    type Response = ();
    type Future = BoxFuture<'static, Result<Response<()>, Status>>;

    fn call(&mut self, request: Request<Q>) -> Self::Future {
        (self.0)(request.into_inner()).map_ok(Response::new).map_err(Status::unknown).boxed()
    }
}

/// Gives every call to `method`, whatever name the client has called; never returns. The response is the empty message.
pub async fn serve<Q: Message + Default + 'static>(
    listener: UnixListener,
    method: impl Fn(Q) -> BoxFuture<'static, Result<(), String>> + Send + Sync + 'static,
) {
    let method = Method(Arc::new(method));
    let mut connections: VecDeque<AbortOnDropHandle<()>> = VecDeque::new();
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                connections.retain(|task| !task.is_finished());
                connections.truncate(MAX_CONNECTIONS - 1);
                let task = tokio::spawn(serve_connection(stream, Method(method.0.clone())));
                connections.push_front(AbortOnDropHandle::new(task));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a plugin's connection, retrying");
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

fn serve_connection<Q: Message + Default + 'static>(
    stream: UnixStream,
    method: Method<Q>,
) -> BoxFuture<'static, ()> {
    let (from_client, to_client) = stream.into_split();
    let (from_filter, to_server) = tokio::io::duplex(MAX_REQUEST);
    let service = hyper::service::service_fn(move |request: http::Request<Incoming>| {
        respond(Method(method.0.clone()), request)
    });
    let connection = Builder::new(TokioExecutor::new())
        .max_concurrent_streams(MAX_CALLS)
        .serve_connection(TokioIo::new(tokio::io::join(from_filter, to_client)), service);
    futures::future::select(connection.boxed(), headers::replace(from_client, to_server).boxed())
        .map(drop)
        .boxed()
}

fn respond<Q: Message + Default + 'static>(
    method: Method<Q>,
    request: http::Request<Incoming>,
) -> BoxFuture<'static, Result<http::Response<Body>, Infallible>> {
    let mut server = Grpc::new(ProstCodec::<(), Q>::new()).max_decoding_message_size(MAX_REQUEST);
    Box::pin(async move { Ok(server.unary(method, request).await) })
}
