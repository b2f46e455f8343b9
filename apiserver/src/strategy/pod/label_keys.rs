//! `matchLabelKeys` and `mismatchLabelKeys` (KEP-3633, KEP-3243): when a pod is created, the values of these of its
//! labels become requirements of the selector beside them. Later changes of the labels change nothing.

use serde_json::{Value, json};

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// Completes the selectors of a new pod's affinity terms and topology spread constraints.
pub(super) fn merge(pod: &mut Value) {
    let labels = pod["metadata"]["labels"].clone();
    for side in ["podAffinity", "podAntiAffinity"] {
        items(pod, &format!("/spec/affinity/{side}/{REQUIRED}")).for_each(|term| complete(term, &labels));
        let weighted = items(pod, &format!("/spec/affinity/{side}/{PREFERRED}"));
        weighted.filter_map(|it| it.get_mut("podAffinityTerm")).for_each(|term| complete(term, &labels));
    }
    items(pod, "/spec/topologySpreadConstraints").for_each(|constraint| complete(constraint, &labels));
}

fn items<'a>(value: &'a mut Value, pointer: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    value.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Keys that the pod has no label for are ignored. A missing selector matches no pod, and stays so.
fn complete(term: &mut Value, labels: &Value) {
    let mut added = Vec::new();
    for (field, operator) in [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")] {
        for key in term[field].as_array().into_iter().flatten().filter_map(Value::as_str) {
            added.extend(
                labels.get(key).map(|value| json!({"key": key, "operator": operator, "values": [value]})),
            );
        }
    }
    let Some(selector) = term.get_mut("labelSelector").and_then(Value::as_object_mut) else { return };
    for requirement in added {
        let requirements = selector.entry("matchExpressions").or_insert_with(|| json!([]));
        // A copy of an existing pod has it already.
        if let Some(requirements) = requirements.as_array_mut().filter(|all| !all.contains(&requirement)) {
            requirements.push(requirement);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_of_the_pods_labels_join_its_selectors_once() {
        let term = json!({"labelSelector": {}, "matchLabelKeys": ["hash", "absent"], "mismatchLabelKeys": ["tenant"]});
        let mut pod = json!({
            "metadata": {"labels": {"hash": "abc", "tenant": "t1"}},
            "spec": {
                "affinity": {"podAffinity": {REQUIRED: [term]}, "podAntiAffinity": {PREFERRED: [{"podAffinityTerm": term}]}},
                "topologySpreadConstraints": [{"labelSelector": {}, "matchLabelKeys": ["hash"]}, {"matchLabelKeys": ["hash"]}],
            },
        });
        merge(&mut pod);
        merge(&mut pod);
        let same = json!({"key": "hash", "operator": "In", "values": ["abc"]});
        let both =
            json!({"matchExpressions": [same, {"key": "tenant", "operator": "NotIn", "values": ["t1"]}]});
        let spec = &pod["spec"];
        assert_eq!(spec["affinity"]["podAffinity"][REQUIRED][0]["labelSelector"], both);
        assert_eq!(
            spec["affinity"]["podAntiAffinity"][PREFERRED][0]["podAffinityTerm"]["labelSelector"],
            both
        );
        assert_eq!(
            spec["topologySpreadConstraints"][0]["labelSelector"],
            json!({"matchExpressions": [same]})
        );
        assert_eq!(spec["topologySpreadConstraints"][1], json!({"matchLabelKeys": ["hash"]}));
    }
}
