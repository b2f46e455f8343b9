//! Documents, streams and refusals as HTTP responses.

use bytes::Bytes;
use futures::StreamExt;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;

use super::containers::{Body, ByteStream, Document, Refusal};

const TEXT: &str = "text/plain";

impl From<Document> for Response<Body> {
    fn from(Document { content_type, body }: Document) -> Self {
        typed(content_type, whole(Full::new(body)))
    }
}

impl From<Refusal> for Response<Body> {
    fn from(refusal: Refusal) -> Self {
        let mut response = typed(TEXT, whole(refusal.message.into()));
        *response.status_mut() = refusal.code;
        response
    }
}

pub(crate) fn streamed(bytes: ByteStream) -> Response<Body> {
    typed(TEXT, StreamBody::new(bytes.map(|bytes| bytes.map(Frame::data))).boxed_unsync())
}

pub(crate) fn whole(body: Full<Bytes>) -> Body {
    body.map_err(|never| match never {}).boxed_unsync()
}

fn typed(content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
