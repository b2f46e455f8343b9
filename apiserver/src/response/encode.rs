//! Encodes values and stored bytes as responses in the negotiated media type.

use bytes::Bytes;
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use http_body_util::BodyExt;
use litek8s_machinery::protobuf;
use litek8s_machinery::status::Status;
use serde_json::Value;

use super::{Body, Item, ListBody, Media, Output, Response, full};

/// Responds with an object whose JSON is available. It is sent unchanged, unless another media type or indentation is
/// requested.
pub(crate) fn bytes(code: StatusCode, output: Output, json: Bytes) -> Response {
    if output.media == Media::Json && !output.pretty {
        return with_body(code, output.media.content_type(), full(json));
    }
    match serde_json::from_slice::<Value>(&json) {
        Ok(parsed) => value(code, output, &parsed),
        Err(error) => {
            status(&Status::internal(format!("the stored object cannot be read: {error}")), Output::JSON)
        }
    }
}

/// Responds with a value.
pub(crate) fn value(code: StatusCode, output: Output, value: &Value) -> Response {
    match encoded(output, value) {
        Ok(text) => with_body(code, output.media.content_type(), full(text)),
        Err(error) => with_body(StatusCode::INTERNAL_SERVER_ERROR, "text/plain; charset=utf-8", full(error)),
    }
}

/// Responds with a body that is protobuf already.
pub(crate) fn protobuf(code: StatusCode, body: Bytes) -> Response {
    with_body(code, Media::Protobuf.content_type(), full(body))
}

/// Responds with a list whose items are protobuf already. They are joined while the body is sent.
pub(crate) fn protobuf_list(api_version: &str, kind: &str, metadata: &Value, items: Vec<Item>) -> Response {
    let head = protobuf::list_start(api_version, kind, metadata, items.iter().map(Item::len).sum());
    let body = ListBody::separated(head.into(), items, b"", protobuf::ENVELOPE_END.into());
    with_body(StatusCode::OK, Media::Protobuf.content_type(), body.boxed_unsync())
}

/// Responds with a failure as a `Status` object, and with `Retry-After` if the failure has a time to retry.
pub(crate) fn status(status: &Status, output: Output) -> Response {
    let code = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let output = Output { form: super::Form::Object, ..output };
    let mut response = value(code, output, &status.to_json());
    let after = status.details.as_ref().map(|d| d.retry_after_seconds).filter(|s| *s > 0);
    if let Some(seconds) = after {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// Responds with a list of encoded items, which are joined while the body is sent.
pub(crate) fn list(output: Output, head: String, items: Vec<Item>, tail: &'static [u8]) -> Response {
    if output.media == Media::Json && !output.pretty {
        let body = ListBody::new(Bytes::from(head), items, Bytes::from_static(tail)).boxed_unsync();
        return with_body(StatusCode::OK, output.media.content_type(), body);
    }
    let mut whole = head.into_bytes();
    for (at, item) in items.iter().enumerate() {
        if at > 0 {
            whole.push(b',');
        }
        item.0.iter().for_each(|part| whole.extend_from_slice(part));
    }
    whole.extend_from_slice(tail);
    bytes(StatusCode::OK, output, Bytes::from(whole))
}

fn encoded(output: Output, value: &Value) -> Result<Bytes, String> {
    match output.media {
        Media::Yaml => serde_saphyr::to_string(value).map(Bytes::from).map_err(|e| e.to_string()),
        Media::Protobuf => protobuf::encode(value)
            .map(Bytes::from)
            .ok_or_else(|| format!("{} has no protobuf form", value["kind"])),
        Media::Json if output.pretty => {
            let mut text = serde_json::to_vec_pretty(value).map_err(|e| e.to_string())?;
            text.push(b'\n');
            Ok(Bytes::from(text))
        }
        Media::Json => {
            let mut text = serde_json::to_vec(value).map_err(|e| e.to_string())?;
            text.push(b'\n');
            Ok(Bytes::from(text))
        }
    }
}

fn with_body(code: StatusCode, content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = code;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
    response
}
