//! `GET` of one object.

use http::StatusCode;

use super::{Call, answer, options};
use crate::response::{Failure, Response};
use crate::storage;

/// Answers with the object in the path, at the requested resourceVersion or a later one.
pub(crate) async fn get(call: &Call<'_>) -> Result<Response, Failure> {
    let revision = options::revision(call.ctx.info.query.get("resourceVersion").unwrap_or_default())?;
    let view = match call.served.strategy.told(call.api) {
        Some(told) => told,
        None => storage::not_older_than(&call.api.replica, revision).await?,
    };
    let key = call.served.object_key(call.namespace(), call.name());
    let object = view.get(&key).ok_or_else(|| call.not_found())?;
    answer::object(call, StatusCode::OK, object)
}
