//! Label selectors.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use litek8s_reconcile::selector::Operator;

/// The labels of an object.
pub type Labels = BTreeMap<String, String>;

/// Whether labels match a selector. An empty selector matches all labels; an absent one usually means none, which is
/// up to the caller.
pub fn matches_labels(selector: &LabelSelector, labels: &Labels) -> bool {
    selector.match_labels.iter().flatten().all(|(key, value)| labels.get(key) == Some(value))
        && selector.match_expressions.iter().flatten().all(|wanted| {
            satisfies(labels.get(&wanted.key), &wanted.operator, wanted.values.as_deref().unwrap_or_default())
        })
}

/// Whether the value of a label, or its absence, satisfies a requirement. An unknown operator matches nothing.
pub(crate) fn satisfies(value: Option<&String>, operator: &str, values: &[String]) -> bool {
    let operator = match operator {
        "In" => Operator::In,
        "NotIn" => Operator::NotIn,
        "Exists" => Operator::Exists,
        "DoesNotExist" => Operator::DoesNotExist,
        "Gt" => Operator::Gt,
        "Lt" => Operator::Lt,
        _ => return false,
    };
    operator.matches(value.map(String::as_str), values)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::parse;

    #[test]
    fn all_parts_of_a_selector_must_match() {
        let labels = parse(json!({"app": "web", "tier": "front"}));
        let not_front = json!([{"key": "tier", "operator": "NotIn", "values": ["front"]}]);
        let cases = [
            (json!({}), true),
            (json!({"matchLabels": {"app": "web"}}), true),
            (json!({"matchLabels": {"app": "web", "x": ""}}), false),
            (json!({"matchLabels": {"app": "web"}, "matchExpressions": not_front}), false),
            (json!({"matchExpressions": [{"key": "tier", "operator": "Exists"}]}), true),
        ];
        for (selector, matches) in cases {
            assert_eq!(matches_labels(&parse(selector.clone()), &labels), matches, "{selector}");
        }
    }
}
