//! Requests that are answered and not stored, in the form of created objects: SubjectAccessReviews and their
//! variants, TokenReview, SelfSubjectReview, and TokenRequest.

mod access;
mod token;
mod token_request;

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt, Limited};
use litek8s_machinery::status::Status;
use litek8s_store::View;
use serde_json::{Value, json};

use crate::admission::{self, Attributes, Operation};
use crate::api::Api;
use crate::endpoints::{Call, WriteOptions, Writing, check_path, input};
use crate::request::{MAX_BODY, RequestContext, RequestInfo, UserInfo};
use crate::response::{self, BoxError, Failure, Offer, Output, Response, failure};
use crate::storage::newest;

const AUTHORIZATION: &str = "authorization.k8s.io";
const AUTHENTICATION: &str = "authentication.k8s.io";

/// Whether a request is for one of these resources.
pub(crate) fn handles(info: &RequestInfo) -> bool {
    info.is_resource_request && info.verb == "create" && question(info).is_some()
}

/// The kind of review that is requested.
fn question(info: &RequestInfo) -> Option<Question> {
    let scope = (
        info.api_group.as_str(),
        info.api_version.as_str(),
        info.resource.as_str(),
        info.subresource.as_str(),
    );
    Some(match scope {
        (AUTHORIZATION, "v1", "selfsubjectaccessreviews", "") => Question::SelfAccess,
        (AUTHORIZATION, "v1", "subjectaccessreviews", "") => Question::Access,
        (AUTHORIZATION, "v1", "localsubjectaccessreviews", "") => Question::LocalAccess,
        (AUTHORIZATION, "v1", "selfsubjectrulesreviews", "") => Question::Rules,
        (AUTHENTICATION, "v1", "selfsubjectreviews", "") => Question::Myself,
        (AUTHENTICATION, "v1", "tokenreviews", "") => Question::Token,
        ("", "v1", "serviceaccounts", "token") => Question::TokenRequest,
        _ => return None,
    })
}

#[derive(Clone, Copy)]
enum Question {
    SelfAccess,
    Access,
    LocalAccess,
    Rules,
    Myself,
    Token,
    TokenRequest,
}

/// Answers a review.
pub(crate) async fn serve<B>(api: &Arc<Api>, ctx: &RequestContext, request: http::Request<B>) -> Response
where
    B: hyper::body::Body<Data = Bytes> + Send,
    B::Error: Into<BoxError>,
{
    let (parts, body) = request.into_parts();
    let body = match Limited::new(body, MAX_BODY).collect().await {
        Ok(body) => body.to_bytes(),
        Err(_) => return failure(&Status::request_entity_too_large(format!("limit is {MAX_BODY}"))),
    };
    // Reviews have no table form, so refuse clients that accept nothing else before anything is decided.
    let offer = Offer { streaming: false, convertible: false, protobuf: true };
    let output = match Output::negotiate(&parts.headers, &ctx.info.query, offer) {
        Ok(output) => output,
        Err(status) => return failure(&status),
    };
    let Some(served) = api.registry.get(&ctx.info.api_group, &ctx.info.api_version, &ctx.info.resource)
    else {
        return response::status(&Status::unknown_resource(), output);
    };
    let call = Call { api, ctx, headers: &parts.headers, served, output, caught_up: false };
    match answer(&call, &body).await {
        Ok(object) => response::value(StatusCode::CREATED, output, &object),
        Err(status) => response::status(&status, output),
    }
}

async fn answer(call: &Call<'_>, body: &Bytes) -> Result<Value, Failure> {
    let (api, ctx) = (call.api, call.ctx);
    let question = question(&ctx.info).ok_or_else(Status::unknown_resource)?;
    check_path(&call.served, &ctx.info)?;
    let options = WriteOptions::parse(&ctx.info.query, "CreateOptions", false)?;
    let mut object = input::object(call, body, options.field_validation)?;
    // Read the newest state: the ServiceAccount may just have been created through another server.
    let asks_for_token = matches!(question, Question::TokenRequest);
    let view = if asks_for_token { newest(&api.replica).await? } else { api.replica.view() };
    admit(&Writing::new(call, options), &view, &mut object).await?;
    let status = match question {
        Question::SelfAccess => access::decide(api, &view, &ctx.user, &object["spec"]),
        Question::Access => access::decide_for_other(api, &view, &object["spec"], None),
        Question::LocalAccess => {
            access::decide_for_other(api, &view, &object["spec"], Some(&ctx.info.namespace))
        }
        Question::Rules => access::rules(api, &view, &ctx.user, &object["spec"]),
        Question::Myself => Ok(json!({"userInfo": user_info(&ctx.user)})),
        Question::Token => token::review(api, &view, &object["spec"]).await,
        Question::TokenRequest => token_request::issue(api, &view, ctx, &mut object),
    }?;
    object["status"] = status;
    if !object["metadata"].is_object() {
        object["metadata"] = json!({});
    }
    object["metadata"]["creationTimestamp"] = match question {
        Question::TokenRequest | Question::Myself => Value::from(seconds(api.clock.now())),
        Question::SelfAccess
        | Question::Access
        | Question::LocalAccess
        | Question::Rules
        | Question::Token => Value::Null,
    };
    Ok(object)
}

/// Runs the admission of a create; policies and webhooks can match reviews too.
async fn admit(writing: &Writing<'_>, view: &View, object: &mut Value) -> Result<(), Failure> {
    let cx = writing.context(view);
    let options = writing.options_object();
    let attributes = Attributes {
        cx: &cx.for_admission(),
        served: &writing.call.served.for_admission(),
        operation: Operation::Create,
        name: writing.call.name(),
        old: None,
        options: &options,
    };
    admission::mutate(&attributes, object).await?;
    admission::validate(&attributes, Some(object)).await
}

/// A user as `authentication.k8s.io/v1` UserInfo.
fn user_info(user: &UserInfo) -> Value {
    let mut info = json!({"username": user.name, "groups": user.groups});
    if !user.uid.is_empty() {
        info["uid"] = Value::from(user.uid.as_str());
    }
    if !user.extra.is_empty() {
        info["extra"] = json!(user.extra);
    }
    info
}

/// A time as `metav1.Time`: RFC 3339 in whole seconds.
fn seconds(time: jiff::Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}
