//! Node selectors and required node affinity, of pods and of volumes.

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec};

use crate::selector::satisfies;

/// Whether a node matches a pod's `nodeSelector` and its required node affinity.
pub fn matches_node(spec: &PodSpec, node: &Node) -> bool {
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required =
        affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    spec.node_selector.iter().flatten().all(|(key, value)| label(node, key) == Some(value))
        && required.is_none_or(|selector| matches_node_selector(selector, node))
}

/// Whether a node matches one of a selector's terms.
pub fn matches_node_selector(selector: &NodeSelector, node: &Node) -> bool {
    selector.node_selector_terms.iter().any(|term| matches_node_term(term, node))
}

/// Whether a node meets all requirements of a term. An empty term matches no node.
pub fn matches_node_term(term: &NodeSelectorTerm, node: &Node) -> bool {
    let labels = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    let meets = |wanted: &NodeSelectorRequirement, value| {
        satisfies(value, &wanted.operator, wanted.values.as_deref().unwrap_or_default())
    };
    !(labels.is_empty() && fields.is_empty())
        && labels.iter().all(|wanted| meets(wanted, label(node, &wanted.key)))
        && fields
            .iter()
            .all(|wanted| wanted.key == "metadata.name" && meets(wanted, node.metadata.name.as_ref()))
}

fn label<'a>(node: &'a Node, key: &str) -> Option<&'a String> {
    node.metadata.labels.as_ref()?.get(key)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::parse;

    #[test]
    fn a_node_is_matched_by_labels_and_name() {
        let node = parse(json!({"metadata": {"name": "n1", "labels": {"zone": "a", "cores": "8"}}}));
        let terms = |terms: Value| {
            let required = json!({"nodeSelectorTerms": terms});
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}})
        };
        let one = |part: &str, key: &str, operator: &str, values: Value| {
            terms(json!([{}, {part: [{"key": key, "operator": operator, "values": values}]}]))
        };
        let cases = [
            (json!({}), true),
            (json!({"nodeSelector": {"zone": "a"}}), true),
            (json!({"nodeSelector": {"zone": "b"}}), false),
            (terms(json!([])), false),
            (one("matchExpressions", "zone", "In", json!(["a", "b"])), true),
            (one("matchExpressions", "zone", "NotIn", json!(["a"])), false),
            (one("matchExpressions", "gpu", "NotIn", json!(["a"])), true),
            (one("matchExpressions", "gpu", "DoesNotExist", json!([])), true),
            (one("matchExpressions", "cores", "Gt", json!(["4"])), true),
            (one("matchExpressions", "cores", "Lt", json!(["4"])), false),
            (one("matchFields", "metadata.name", "In", json!(["n1"])), true),
            (one("matchFields", "metadata.name", "In", json!(["n2"])), false),
        ];
        for (mut spec, matches) in cases {
            spec["containers"] = json!([]);
            assert_eq!(matches_node(&parse(spec.clone()), &node), matches, "{spec}");
        }
    }
}
