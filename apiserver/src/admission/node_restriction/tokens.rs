//! Which ServiceAccount tokens a node may request: those that are bound to one of its pods, for an audience that the
//! pod asks for (KEP-4412).

use litek8s_store::{GroupResource, ObjectKey, View};
use serde::Deserialize;
use serde_json::Value;

use super::super::Attributes;
use super::{Verdict, list};
use crate::authorization;

/// The verb by which RBAC grants a node further audiences; the audience is the resource.
const AUDIENCE_VERB: &str = "request-serviceaccounts-token-audience";

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TokenRequestSpec {
    audiences: Option<Vec<String>>,
    bound_object_ref: Option<BoundObjectReference>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct BoundObjectReference {
    kind: String,
    name: String,
    uid: String,
}

/// Checks a node's TokenRequest. That the pod runs as the ServiceAccount is checked when the token is issued.
pub(super) fn admit(node: &str, attributes: &Attributes<'_>, request: &Value) -> Verdict {
    let cx = attributes.cx;
    let spec = TokenRequestSpec::deserialize(&request["spec"]).unwrap_or_default();
    let Some(bound) = spec.bound_object_ref.filter(|bound| bound.kind == "Pod" && !bound.name.is_empty())
    else {
        return Err("node requested token not bound to a pod".to_owned());
    };
    if bound.uid.is_empty() {
        return Err("node requested token with a pod binding without a uid".to_owned());
    }
    // Issuing answers 404 for a pod that is gone, from the same view.
    let Some(pod) = read(cx.view, ("", "pods"), cx.namespace, &bound.name) else { return Ok(()) };
    if pod["metadata"]["uid"] != bound.uid {
        return Err(format!(
            "the UID in the bound object reference ({}) does not match the UID in record. The object might have been \
             deleted and then recreated",
            bound.uid
        ));
    }
    if pod["spec"]["nodeName"] != node {
        return Err("node requested token bound to a pod scheduled on a different node".to_owned());
    }
    let audience = match spec.audiences.as_deref().unwrap_or_default() {
        [] => "",
        [audience] => audience,
        _ => return Err("node may only request 0 or 1 audiences".to_owned()),
    };
    let wanted = authorization::Attributes {
        verb: AUDIENCE_VERB,
        namespace: cx.namespace,
        resource: audience,
        name: attributes.name,
        is_resource: true,
        ..authorization::Attributes::default()
    };
    if asks_for(cx.view, &pod, audience) || cx.authorizer.authorize(cx.user, &wanted, cx.view).allowed() {
        return Ok(());
    }
    Err(format!(
        "audience {audience:?} not found in pod spec volume, {} is not authorized to request tokens for this audience",
        cx.user.name
    ))
}

/// Whether a projected volume of the pod, or the CSI driver of one of its volumes, needs a token for the audience.
fn asks_for(view: &View, pod: &Value, audience: &str) -> bool {
    let is_for =
        |token: &Value| token.is_object() && token["audience"].as_str().unwrap_or_default() == audience;
    list(&pod["spec"]["volumes"]).iter().any(|volume| {
        let driver = || read(view, ("storage.k8s.io", "csidrivers"), "", &csi_driver(view, pod, volume)?);
        list(&volume["projected"]["sources"]).iter().any(|source| is_for(&source["serviceAccountToken"]))
            || driver().is_some_and(|driver| list(&driver["spec"]["tokenRequests"]).iter().any(is_for))
    })
}

/// The name of the CSI driver of an inline volume, or of the volume that a claim is bound to.
fn csi_driver(view: &View, pod: &Value, volume: &Value) -> Option<String> {
    if let Some(driver) = volume["csi"]["driver"].as_str() {
        return Some(driver.to_owned());
    }
    let claim = authorization::claim_name(pod, volume)?;
    let claim = read(view, ("", "persistentvolumeclaims"), pod["metadata"]["namespace"].as_str()?, &claim)?;
    let volume = read(view, ("", "persistentvolumes"), "", claim["spec"]["volumeName"].as_str()?)?;
    volume["spec"]["csi"]["driver"].as_str().map(str::to_owned)
}

fn read(view: &View, (group, resource): (&str, &str), namespace: &str, name: &str) -> Option<Value> {
    let object = view.get(&ObjectKey::new(GroupResource::new(group, resource), namespace, name))?;
    serde_json::from_slice(&object.json).ok()
}
