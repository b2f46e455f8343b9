//! The next step for a CertificateSigningRequest: approve, sign, mark as failed, delete, or wait until some time.

use std::time::SystemTime;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use litek8s_daemon::pki::{Authority, inspect};
use litek8s_machinery::object::condition::{self, Condition};
use litek8s_machinery::object::metadata;
use litek8s_machinery::time::after;
use litek8s_store::View;
use serde_json::{Value, json};

use super::asked::Asked;
use super::{APPROVED, DENIED, FAILED, GROUP, RESOURCE, has_condition, signer};
use crate::authorization::{Attributes, Authorizer};
use crate::request::UserInfo;

/// How long a request is kept after it was signed, denied or marked as failed.
const ANSWERED: SignedDuration = SignedDuration::from_hours(1);
/// How long a request is kept that is neither signed nor denied.
const PENDING: SignedDuration = SignedDuration::from_hours(24);

/// The next step for a request.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// Store this changed request.
    Change(Value),
    /// Delete the request.
    Remove,
    /// Nothing to do before this time.
    Wait(Timestamp),
}

/// The inputs of [`decide`].
pub(crate) struct Facts<'a> {
    /// The current state of the store.
    pub(crate) view: &'a View,
    /// Node authorization and RBAC.
    pub(crate) authorizer: &'a Authorizer,
    /// The cluster's CA.
    pub(crate) authority: &'a Authority,
    /// The current time.
    pub(crate) now: Timestamp,
}

/// Decides the next step for one request.
pub(crate) fn decide(request: &Value, facts: &Facts<'_>) -> Step {
    if let Some(step) = end(request, facts.now) {
        return step;
    }
    let spec = &request["spec"];
    let denied = has_condition(request, DENIED) || has_condition(request, FAILED);
    let signed = !text(&request["status"]["certificate"]).is_empty();
    if !denied && !signed && signer::is_ours(text(&spec["signerName"])) {
        if has_condition(request, APPROVED) {
            return Step::Change(sign(request, facts));
        }
        if let Some(why) = approval(spec, facts) {
            let mut approved = request.clone();
            add_condition(&mut approved, (APPROVED, "AutoApproved", &why), facts.now);
            return Step::Change(approved);
        }
    }
    Step::Wait(due(request, facts.now))
}

/// The deletion of an expired request.
fn end(request: &Value, now: Timestamp) -> Option<Step> {
    (due(request, now) <= now).then_some(Step::Remove)
}

/// When a request is to be deleted: an hour after it was answered, a day after its creation if it was not, and no
/// later than its certificate expires.
fn due(request: &Value, now: Timestamp) -> Timestamp {
    let time = |value: &Value| text(value).parse::<Timestamp>().ok();
    let conditions = request["status"]["conditions"].as_array();
    let answered = conditions
        .into_iter()
        .flatten()
        .filter_map(|c| time(&c["lastUpdateTime"]).or_else(|| time(&c["lastTransitionTime"])))
        .max();
    let made = time(&request["metadata"]["creationTimestamp"]).unwrap_or(now);
    let signed = !text(&request["status"]["certificate"]).is_empty();
    let denied = has_condition(request, DENIED) || has_condition(request, FAILED);
    let ours = signer::is_ours(text(&request["spec"]["signerName"]));
    match answered {
        // An approval alone is no answer if another signer has yet to sign.
        Some(at) if signed || denied || ours => after(at, ANSWERED),
        _ => after(made, PENDING),
    }
    .min(expiry(request).unwrap_or(Timestamp::MAX))
}

fn expiry(request: &Value) -> Option<Timestamp> {
    Timestamp::try_from(certificate(request)?.not_after).ok()
}

fn certificate(request: &Value) -> Option<litek8s_daemon::pki::CertificateInfo> {
    let pem = STANDARD.decode(text(&request["status"]["certificate"])).ok()?;
    inspect(std::str::from_utf8(&pem).ok()?).ok()
}

/// The name of the node and the id of its key, if the request has a client certificate of a node.
pub(crate) fn node_and_key(request: &Value) -> Option<(String, String)> {
    let info =
        certificate(request).filter(|_| text(&request["spec"]["signerName"]) != signer::NODE_SERVING)?;
    let node = UserInfo::new(info.common_name, info.organizations).node_name()?.to_owned();
    Some((node, crate::node_keys::key_id(&info.public_key)))
}

/// Why a request is approved automatically. That is possible only for the client certificate of a node whose
/// requester may create `certificatesigningrequests/nodeclient` or, for its own name, `selfnodeclient`.
fn approval(spec: &Value, facts: &Facts<'_>) -> Option<String> {
    if text(&spec["signerName"]) != signer::NODE_CLIENT {
        return None;
    }
    let asked = Asked::read(text(&spec["request"])).ok()?;
    signer::leaf(spec, &asked).ok()?;
    let user = requester(spec);
    let own = (asked.common_name == user.name).then_some("selfnodeclient");
    let node = asked.common_name.strip_prefix(crate::request::NODE_USER_PREFIX)?;
    if own.is_none() && crate::node_keys::is_of_agent(facts.view, node) {
        return None;
    }
    for subresource in own.into_iter().chain(["nodeclient"]) {
        let wanted = Attributes {
            verb: "create",
            group: GROUP,
            resource: RESOURCE,
            subresource,
            is_resource: true,
            ..Attributes::default()
        };
        if facts.authorizer.authorize(&user, &wanted, facts.view).allowed() {
            return Some(format!("{} may create {RESOURCE}/{subresource}", user.name));
        }
    }
    None
}

/// The user who created the request, as the server recorded it in the spec.
fn requester(spec: &Value) -> UserInfo {
    let groups = spec["groups"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut user = UserInfo::new(text(&spec["username"]), groups);
    text(&spec["uid"]).clone_into(&mut user.uid);
    user
}

/// The request with its certificate, or with the condition `Failed` and the reason.
fn sign(request: &Value, facts: &Facts<'_>) -> Value {
    let mut changed = request.clone();
    let spec = &request["spec"];
    let signed = Asked::read(text(&spec["request"])).and_then(|asked| {
        let leaf = signer::leaf(spec, &asked)?;
        let now = SystemTime::from(facts.now);
        facts.authority.sign_request(&asked.pem, &leaf, now).map_err(|error| error.to_string())
    });
    match signed {
        Ok(certificate) => changed["status"]["certificate"] = json!(STANDARD.encode(certificate)),
        Err(why) => add_condition(&mut changed, (FAILED, "SignerValidationFailure", &why), facts.now),
    }
    changed
}

fn add_condition(request: &mut Value, (kind, reason, message): (&str, &str, &str), now: Timestamp) {
    let status = metadata::object(request, "status");
    let mut built = condition::build(status, &Condition { ty: kind, status: "True", reason, message }, now);
    built["lastUpdateTime"] = json!(metadata::time(now));
    condition::put(status, built);
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
