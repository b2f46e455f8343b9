//! Taints and the tolerations that match them.

use k8s_openapi::api::core::v1::{PodSpec, Taint, Toleration};

/// Whether a toleration matches a taint. An empty key or effect matches all.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let any_or = |field: &Option<String>, wanted: &str| text(field).is_empty() || text(field) == wanted;
    let value = match text(&toleration.operator) {
        "Exists" => true,
        "" | "Equal" => text(&toleration.value) == text(&taint.value),
        _ => false,
    };
    value && any_or(&toleration.key, &taint.key) && any_or(&toleration.effect, &taint.effect)
}

/// The taints with one of `effects` that a pod does not tolerate.
pub fn untolerated<'a>(
    spec: &'a PodSpec,
    taints: &'a [Taint],
    effects: &'a [&str],
) -> impl Iterator<Item = &'a Taint> {
    let is_tolerated = |taint: &Taint| spec.tolerations.iter().flatten().any(|one| tolerates(one, taint));
    taints.iter().filter(move |taint| effects.contains(&taint.effect.as_str()) && !is_tolerated(taint))
}

fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::parse;

    #[test]
    fn a_toleration_matches_by_key_value_and_effect() {
        let taints = [parse(json!({"key": "dedicated", "value": "db", "effect": "NoSchedule"}))];
        let cases = [
            (json!({"key": "dedicated", "value": "db"}), true),
            (json!({"key": "dedicated", "value": "web"}), false),
            (json!({"key": "dedicated"}), false),
            (json!({"key": "other", "operator": "Exists"}), false),
            (json!({"key": "dedicated", "operator": "Exists", "effect": "NoSchedule"}), true),
            (json!({"key": "dedicated", "operator": "Exists", "effect": "NoExecute"}), false),
            (json!({"operator": "Exists"}), true),
        ];
        for (toleration, tolerated) in cases {
            let spec = parse(json!({"containers": [], "tolerations": [toleration]}));
            assert_eq!(untolerated(&spec, &taints, &["NoSchedule"]).count() == 0, tolerated, "{toleration}");
            assert_eq!(untolerated(&spec, &taints, &["NoExecute"]).count(), 0);
        }
    }
}
