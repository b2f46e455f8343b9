//! Splits a selector of Cilium's endpoints into one of pods and one of namespaces. Pure.

use serde_json::{Value, json};

use super::{Rewritten, only};
use crate::json::{items, text};

pub(super) const NAMESPACE_LABEL: &str = "io.kubernetes.pod.namespace";
pub(super) const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// The selector of pods, and that of namespaces if it names any.
pub(super) fn selector(cilium: &Value) -> Rewritten<(Value, Option<Value>)> {
    only(cilium, "matchLabels matchExpressions")?;
    let empty = json!({"matchLabels": {}});
    let (mut pods, mut namespaces) = (empty.clone(), empty.clone());
    for (key, value) in cilium["matchLabels"].as_object().into_iter().flatten() {
        let (label, is_of_namespace) = label(key)?;
        let selector = if is_of_namespace { &mut namespaces } else { &mut pods };
        selector["matchLabels"][label] = value.clone();
    }
    let (mut of_pods, mut of_namespaces) = (Vec::new(), Vec::new());
    for expression in items(&cilium["matchExpressions"]) {
        let (label, is_of_namespace) = label(text(&expression["key"]).ok_or("matchExpressions")?)?;
        let mut expression = expression.clone();
        expression["key"] = label.into();
        if is_of_namespace { of_namespaces.push(expression) } else { of_pods.push(expression) }
    }
    for (selector, expressions) in [(&mut pods, of_pods), (&mut namespaces, of_namespaces)] {
        if !expressions.is_empty() {
            selector["matchExpressions"] = expressions.into();
        }
    }
    Ok((pods, (namespaces != empty).then_some(namespaces)))
}

/// The label that a key of Cilium stands for, and whether it is a namespace's.
fn label(key: &str) -> Rewritten<(&str, bool)> {
    let label = key.trim_start_matches("k8s:").trim_start_matches("any:");
    match label
        .strip_prefix("io.cilium.k8s.namespace.labels.")
        .or((label == NAMESPACE_LABEL).then_some(NAME_LABEL))
    {
        Some(label) => Ok((label, true)),
        None if label.contains(':') || label.starts_with("io.cilium.") => Err(key.to_owned()),
        None => Ok((label, false)),
    }
}
