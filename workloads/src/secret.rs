//! Secrets that hold credentials: fills in legacy ServiceAccount tokens and deletes them with their account, and
//! deletes bootstrap tokens that have expired.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use litek8s_machinery::object::metadata;
use litek8s_machinery::time::seconds_after;
use litek8s_store::Object;
use serde_json::{Value, json};

use crate::action::{Action, Decision};
use crate::facts::Facts;
use crate::kind::Kind;
use crate::read;

/// The type of a Secret with a ServiceAccount token.
const ACCOUNT: &str = "kubernetes.io/service-account-token";
/// The annotations that identify the ServiceAccount.
const NAME: &str = "kubernetes.io/service-account.name";
const UID: &str = "kubernetes.io/service-account.uid";
/// The type of a bootstrap token, and the only namespace in which it is valid.
const BOOTSTRAP: (&str, &str) = ("bootstrap.kubernetes.io/token", "kube-system");

/// The writes that a Secret needs.
pub(crate) fn decide(facts: &Facts<'_>, object: &Arc<Object>) -> Decision {
    if object.meta.is_terminating() || !(mentions(object, ACCOUNT) || mentions(object, BOOTSTRAP.0)) {
        return Decision::nothing();
    }
    let Some(value) = read::value(object) else { return Decision::nothing() };
    match read::text(&value["type"]) {
        ACCOUNT => account(facts, object, value),
        ty if ty == BOOTSTRAP.0 && *object.key.namespace == *BOOTSTRAP.1 => bootstrap(facts, object, &value),
        _ => Decision::nothing(),
    }
}

/// The ServiceAccount of a token Secret.
pub(crate) fn account_name(object: &Object) -> Option<String> {
    let value = mentions(object, ACCOUNT).then(|| read::value(object))??;
    let name = value["metadata"]["annotations"][NAME].as_str().filter(|_| value["type"] == ACCOUNT)?;
    Some(name.to_owned())
}

/// Whether the Secret can be of this type. Searching the bytes avoids parsing most Secrets, of which some are large.
fn mentions(object: &Object, ty: &str) -> bool {
    memchr::memmem::find(&object.json, ty.as_bytes()).is_some()
}

fn account(facts: &Facts<'_>, object: &Arc<Object>, mut value: Value) -> Decision {
    let said = &value["metadata"]["annotations"];
    let (name, uid) = (read::text(&said[NAME]).to_owned(), read::text(&said[UID]));
    if name.is_empty() {
        return Decision::nothing();
    }
    let account = facts.view.get(&Kind::ServiceAccount.key(&object.key.namespace, &name));
    let account = account.filter(|account| uid.is_empty() || account.meta.uid == uid);
    let Some(account) = account.filter(|account| !account.meta.is_terminating()) else {
        return vec![Action::delete(Kind::Secret, object)].into();
    };
    let ca = base64(facts.ca.as_bytes());
    let data = &value["data"];
    let lacks = |key: &str| read::text(&data[key]).is_empty();
    let needs_token = lacks("token")
        || unbase64(read::text(&data["token"])).is_some_and(|token| facts.signer.is_outdated(&token));
    if !needs_token && !lacks("namespace") && data["ca.crt"] == ca.as_str() {
        return Decision::nothing();
    }
    let token = needs_token.then(|| facts.signer.sign(object, account, facts.now)).flatten();
    if needs_token && token.is_none() {
        return Decision { actions: Vec::new(), requeue_at: Some(seconds_after(facts.now, 1)) };
    }
    let data = metadata::object(&mut value, "data");
    data["ca.crt"] = json!(ca);
    data["namespace"] = json!(base64(object.key.namespace.as_bytes()));
    if let Some(token) = token {
        data["token"] = json!(base64(token.as_bytes()));
    }
    let annotations = metadata::object(metadata::object(&mut value, "metadata"), "annotations");
    annotations[NAME] = json!(name);
    annotations[UID] = json!(account.meta.uid);
    vec![Action::update(Kind::Secret, value)].into()
}

fn bootstrap(facts: &Facts<'_>, object: &Arc<Object>, value: &Value) -> Decision {
    let Some(end) = unbase64(read::text(&value["data"]["expiration"])) else { return Decision::nothing() };
    let Ok(end) = end.parse::<Timestamp>() else { return Decision::nothing() };
    if end <= facts.now {
        return vec![Action::delete(Kind::Secret, object)].into();
    }
    let mut decision = Decision::nothing();
    decision.requeue(end);
    decision
}

fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

fn unbase64(text: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(text).ok()?).ok()
}

#[cfg(test)]
mod tests;
