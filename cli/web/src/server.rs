//! The HTTP server on loopback: every request passes the guard, and then gets a file of the page or an answer of the API.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use litek8s_daemon::accept::{self, Accepted};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::api::Api;
use crate::assets;
use crate::guard::{self, Secret};
use crate::reply::{Cause, Failure, JSON, respond};

const MAX_CONNECTIONS: usize = 128;
/// The largest head of a request in bytes. It holds the query.
const MAX_HEAD: usize = 64 << 10;
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) async fn serve(listener: TcpListener, secret: Secret, api: Arc<Api>, shutdown: CancellationToken) {
    let secret = Arc::new(secret);
    accept::each(listener, MAX_CONNECTIONS, &shutdown, |Accepted { stream, permit, .. }| {
        let (secret, api, shutdown) = (secret.clone(), api.clone(), shutdown.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            let (secret, api, (head, _)) = (secret.clone(), api.clone(), request.into_parts());
            async move {
                let response =
                    answer(&head, &secret, &api).await.unwrap_or_else(|failure| failure.response());
                Ok::<_, Infallible>(response)
            }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIMEOUT)
            .max_buf_size(MAX_HEAD)
            .serve_connection(TokioIo::new(stream), service);
        tokio::spawn(async move {
            tokio::select! {
                // It does not matter if the browser closes its connection early.
                _ = connection => {}
                () = shutdown.cancelled() => {}
            }
            drop(permit);
        });
    })
    .await;
}

async fn answer(head: &Parts, secret: &Secret, api: &Api) -> Result<Response<Full<Bytes>>, Failure> {
    guard::admit(&head.method, &head.headers)?;
    if let Some(route) = head.uri.path().strip_prefix("/api/") {
        secret.authenticate(&head.headers)?;
        return Ok(respond(JSON, api.answer(route, head.uri.query().unwrap_or_default()).await?));
    }
    // The page's files need no secret: they are the same for every cluster.
    let (content_type, text) =
        assets::find(head.uri.path()).ok_or_else(|| Failure::new(Cause::NotFound, "no such file"))?;
    Ok(respond(content_type, Bytes::from_static(text.as_bytes())))
}
