//! A client of the API server in the same process. Its requests pass the server's filters, but need no connection.

use std::sync::Arc;

use anyhow::Context;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use kube::Client;
use kube::client::Body;
use tower::BoxError;

type Answer = Response<UnsyncBoxBody<Bytes, BoxError>>;

/// Answers a request to the API server of the same process. The request's URI has only a path and a query.
pub type Handler = Arc<dyn Fn(Request<Bytes>) -> BoxFuture<'static, Answer> + Send + Sync>;

pub(crate) fn client(handler: Handler, token: &str) -> anyhow::Result<Client> {
    let mut bearer = HeaderValue::try_from(format!("Bearer {token}")).context("the API token")?;
    bearer.set_sensitive(true);
    let service = tower::service_fn(move |request| send(handler.clone(), bearer.clone(), request));
    Ok(Client::new(service, "default"))
}

async fn send(handler: Handler, bearer: HeaderValue, request: Request<Body>) -> Result<Answer, BoxError> {
    let (mut head, body) = request.into_parts();
    head.headers.insert(AUTHORIZATION, bearer);
    let body = body.collect_bytes().await?;
    Ok(handler(Request::from_parts(head, body)).await)
}
