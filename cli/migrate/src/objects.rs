//! Takes each object past the checks in turn. It demands no edit for a refusal that an unread value may have caused.

use anyhow::Context;
use k8s_openapi::api::core::v1::Pod;
use litek8s_manifests::Object;
use serde_json::Value;

use crate::item::Item;
use crate::json::{any_string, strings_mut};
use crate::multus::{self, Networks};
use crate::operators::{self, Unattended};
use crate::report::{Cause, Finding, Judgement, Report, Verdict, excerpt};
use crate::server::{Response, STORED, Server};
use crate::variables::UNKNOWN;
use crate::{inert, k3s, kubelet_root, labels, longhorn, node};

pub(crate) async fn check(
    mut items: Vec<Item>,
    server: &mut Server,
    report: &mut Report,
) -> anyhow::Result<()> {
    items.sort_by_key(|item| STORED.iter().position(|kind| *kind == item.kind).unwrap_or(STORED.len()));
    let networks = Networks::among(of_kinds(&items, &[multus::KIND]));
    let unattended = Unattended::among(of_kinds(&items, &operators::EVIDENCE));
    // That of a running cluster may be k3s' own.
    let rendered = items.iter().filter(|item| item.application.is_some());
    let has_traefik = of_kinds(rendered, &["IngressClass"]).any(|class| k3s::is_traefik(&class));
    for item in items {
        // The server answers without waiting, so nothing else would let an interrupt through.
        tokio::task::coop::consume_budget().await;
        let (subject, application) = (&item.subject, item.application.as_deref());
        let failed = || format!("failed to check {subject}");
        let object = item.object().with_context(failed)?;
        if k3s::is_packaged(&object) {
            report.not_needed += 1;
            continue;
        }
        let pod = node::pod_of(&object.content);
        let (mut judgements, gap) = judge(&item, &object, pod.as_ref(), server).await.with_context(failed)?;
        judgements.extend(pod.and_then(|pod| networks.of_pod(pod, object.namespace())));
        judgements.retain(|(_, advice)| !(has_traefik && advice == k3s::NEEDS_TRAEFIK));
        let is_unattended = || unattended.of(&object).filter(|_| judgements.is_empty() && !item.is_deployer);
        match gap.or_else(|| Some((Cause::NoOperator, is_unattended()?))) {
            // What it applies stands for it.
            Some((Cause::NoDefinition, _)) if item.is_deployer => {}
            Some((cause, advice)) => report.add(Finding::unchecked(cause, subject, advice).of(application)),
            None if judgements.is_empty() => report.add_working(&item.kind, application),
            None => {}
        }
        for judgement in judgements {
            let may_be_set = item.is_partial && judgement.1 == longhorn::ADVICE;
            let (verdict, advice) = if may_be_set { longhorn::unless_set() } else { judgement };
            report.add(Finding::new(verdict, subject, advice).of(application));
        }
    }
    Ok(())
}

/// An item that cannot be read fails when its own turn comes.
fn of_kinds<'a>(items: impl IntoIterator<Item = &'a Item>, kinds: &[&str]) -> impl Iterator<Item = Object> {
    items
        .into_iter()
        .filter(move |item| kinds.contains(&item.kind.as_str()))
        .filter_map(|item| item.object().ok())
}

/// What is known of an object, and why that is not all.
async fn judge(
    item: &Item,
    object: &Object,
    pod: Option<&Pod>,
    server: &mut Server,
) -> anyhow::Result<(Vec<Judgement>, Option<(Cause, String)>)> {
    if object.kind.group.is_empty() && object.kind.kind == "Node" {
        return Ok((labels::of_node(&object.content), None));
    }
    if let Some(judgement) = k3s::replacement(object).filter(|_| !item.is_deployer) {
        return Ok((vec![judgement], None));
    }
    let unknown = |advice: &str| Some((Cause::UnknownValue, advice.to_owned()));
    let mut gap = if item.is_partial {
        unknown("some of its patches or values were not read")
    } else if any_string(&object.content, &|text| text.contains(UNKNOWN)) {
        unknown(
            "the object uses a substitution variable whose value is secret or missing, so it \
             cannot be checked in full",
        )
    } else {
        None
    };
    let mut judgements = Vec::new();
    match server.judge(object, item.is_lenient).await? {
        Response::Accepted(stored) => judgements = judge_on_node(stored),
        Response::Refused(why) => {
            if let Some((_, advice)) = &mut gap {
                *advice += &format!(", and in its current form the server refuses it: {why}");
            } else if is_template(&object.content, &why) {
                gap = unknown(&format!("its variables are not set in any file that was read: {why}"));
            } else if server.has_rival_definitions(object) {
                gap = Some((
                    Cause::NoDefinition,
                    format!("its kind has several definitions, and one refuses it: {why}"),
                ));
            } else {
                judgements.push((Verdict::Edit, format!("the server refuses it: {why}")));
            }
            judgements.extend(judge_on_node(object.content.clone()));
        }
        Response::Taken(why) => {
            let remedy = match object.kind.kind.as_str() {
                "StorageClass" => "rename yours, or give every server --disable-local-storage",
                _ => "rename yours, or leave it out",
            };
            let advice =
                format!("litek8s has a built-in object of this name: {remedy}. The server says: {why}");
            judgements.push((Verdict::Edit, advice));
        }
        Response::UnknownKind => match unknown_kind(object, &server.other_versions(object).await?) {
            Some(advice) => judgements.push((Verdict::Edit, advice)),
            None => {
                gap = Some((
                    Cause::NoDefinition,
                    "its CustomResourceDefinition is not among the objects".to_owned(),
                ))
            }
        },
    }
    // The values of a deployer are judged in the objects that it applies.
    if !item.is_deployer {
        judgements.extend(judge_meaning(object, pod));
    }
    Ok((judgements, gap))
}

/// What no server can tell: whether the things that an object counts on exist here.
pub(crate) fn judge_meaning(object: &Object, pod: Option<&Pod>) -> Vec<Judgement> {
    let mut found = k3s::dependencies(object, pod);
    found.extend(operators::needs(object));
    found.extend(inert::of_object(object));
    found.extend(pod.into_iter().flat_map(inert::of_pod));
    found.extend(kubelet_root::judge(&object.content).filter(|_| object.kind.kind != "Secret"));
    found
}

/// In a Corefile an unknown value is a name or an address, and an address passes as both.
fn judge_on_node(mut content: Value) -> Vec<Judgement> {
    for text in content.get_mut("data").into_iter().flat_map(strings_mut) {
        *text = text.replace(UNKNOWN, "192.0.2.1");
    }
    node::judge(&content)
}

/// Whether a refusal may be due to a variable that some other program fills in. Scripts have variables too.
fn is_template(content: &Value, refusal: &str) -> bool {
    let is_variable = |text: &str| text.starts_with("${") && text.ends_with('}');
    refusal.contains("${") || refusal.contains("{{") || any_string(content, &is_variable)
}

/// The edit that an object needs, unless only its definition is missing.
fn unknown_kind(object: &Object, other_versions: &[String]) -> Option<String> {
    let (version, group) = (excerpt(&object.kind.api_version()), &object.kind.group);
    if other_versions.is_empty() {
        (!group.contains('.')).then(|| format!("Kubernetes has no such kind in {version}"))
    } else {
        Some(format!("{version} is not served, only {}", other_versions.join(" and ")))
    }
}
