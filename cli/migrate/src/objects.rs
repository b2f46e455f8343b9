//! Takes each object past the checks in turn. It demands no edit for a refusal that an unread value may have caused.

use anyhow::Context;
use litek8s_manifests::Object;
use serde_json::Value;

use crate::json::{any_string, strings_mut};
use crate::multus::Networks;
use crate::operators::{self, Unattended};
use crate::report::{Cause, Finding, Judgement, Report, Verdict};
use crate::server::{Response, STORED, Server};
use crate::variables::UNKNOWN;
use crate::{k3s, labels, longhorn, node};

/// An object, and where it is from.
pub(crate) struct Item {
    pub(crate) object: Object,
    pub(crate) subject: String,
    pub(crate) application: Option<String>,
    /// Whether patches or values that may change it were not read.
    pub(crate) is_partial: bool,
    /// Whether Helm or Argo CD applies it, which let a server drop unknown fields.
    pub(crate) is_lenient: bool,
    /// Whether it names other objects, which are items too.
    pub(crate) is_deployer: bool,
}

impl Item {
    pub(crate) fn of_cluster(object: Object) -> Self {
        Self {
            subject: subject(&object),
            object,
            application: None,
            is_partial: false,
            is_lenient: false,
            is_deployer: false,
        }
    }
}

/// `KIND NAMESPACE/NAME`.
pub(crate) fn subject(object: &Object) -> String {
    let namespace = object.namespace().map(|name| format!("{name}/")).unwrap_or_default();
    format!("{} {namespace}{}", object.kind.kind, object.name)
}

pub(crate) async fn check(
    mut items: Vec<Item>,
    server: &mut Server,
    report: &mut Report,
) -> anyhow::Result<()> {
    items.sort_by_key(|item| {
        STORED.iter().position(|kind| *kind == item.object.kind.kind).unwrap_or(STORED.len())
    });
    let networks = Networks::among(items.iter().map(|item| &item.object));
    let unattended = Unattended::among(items.iter().map(|item| &item.object));
    // That of a running cluster may be k3s' own.
    let has_traefik = items.iter().any(|item| item.application.is_some() && k3s::is_traefik(&item.object));
    for item in items {
        if k3s::is_packaged(&item.object) {
            report.not_needed += 1;
            continue;
        }
        let (subject, application) = (&item.subject, item.application.as_deref());
        let (mut judgements, gap) =
            judge(&item, server).await.with_context(|| format!("failed to check {subject}"))?;
        judgements.extend(networks.of_workload(&item.object));
        judgements.retain(|(_, advice)| !(has_traefik && advice == k3s::NEEDS_TRAEFIK));
        let is_unattended =
            || unattended.of(&item.object).filter(|_| judgements.is_empty() && !item.is_deployer);
        match gap.or_else(|| Some((Cause::NoOperator, is_unattended()?))) {
            // What it applies stands for it.
            Some((Cause::NoDefinition, _)) if item.is_deployer => {}
            Some((cause, advice)) => report.add(Finding::unchecked(cause, subject, advice).of(application)),
            None if judgements.is_empty() => report.add_working(&item.object.kind.kind, application),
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

/// What is known of an object, and why that is not all.
async fn judge(
    item: &Item,
    server: &mut Server,
) -> anyhow::Result<(Vec<Judgement>, Option<(Cause, String)>)> {
    let object = &item.object;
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
    judgements.extend(k3s::dependencies(object));
    // The values of a deployer are judged in the objects that it applies.
    judgements.extend(operators::needs(object).filter(|_| !item.is_deployer));
    Ok((judgements, gap))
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
    let (version, group) = (object.kind.api_version(), &object.kind.group);
    if other_versions.is_empty() {
        (!group.contains('.')).then(|| format!("Kubernetes has no such kind in {version}"))
    } else {
        Some(format!("{version} is not served, only {}", other_versions.join(" and ")))
    }
}
