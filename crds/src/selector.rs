//! A label selector with the fields of `metav1.LabelSelector` and a schema of its own.

use std::collections::BTreeMap;

use litek8s_reconcile::selector;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Selects objects by their labels. All requirements must hold; an empty selector selects everything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Selector {
    /// Labels that must be present with exactly these values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub match_labels: BTreeMap<String, String>,
    /// Further requirements on labels.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub match_expressions: Vec<Requirement>,
}

/// One requirement on a label.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Requirement {
    /// The label's key.
    #[schemars(length(min = 1, max = 317))]
    pub key: String,
    /// How the label is compared with `values`.
    pub operator: Operator,
    /// The values; none for `Exists` and `DoesNotExist`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub values: Vec<String>,
}

/// How a label is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Operator {
    #[allow(
        missing_docs,
        reason = "descriptions of variants make the schema a oneOf, which is not structural"
    )]
    In,
    #[allow(missing_docs, reason = "see In")]
    NotIn,
    #[allow(missing_docs, reason = "see In")]
    Exists,
    #[allow(missing_docs, reason = "see In")]
    DoesNotExist,
}

impl Selector {
    /// Whether an object with these labels is selected.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.match_labels.iter().all(|(key, value)| labels.get(key) == Some(value))
            && self.match_expressions.iter().all(|requirement| requirement.matches(labels))
    }
}

impl Requirement {
    fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        let operator = match self.operator {
            Operator::In => selector::Operator::In,
            Operator::NotIn => selector::Operator::NotIn,
            Operator::Exists => selector::Operator::Exists,
            Operator::DoesNotExist => selector::Operator::DoesNotExist,
        };
        operator.matches(labels.get(&self.key).map(String::as_str), &self.values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_requirements_must_hold() {
        let labels: BTreeMap<String, String> = [("rack".to_owned(), "1".to_owned())].into();
        let chosen = |operator, values: &[&str], key: &str| {
            let values = values.iter().map(|value| (*value).to_owned()).collect();
            let requirement = Requirement { key: key.to_owned(), operator, values };
            let selector = Selector { match_labels: labels.clone(), match_expressions: vec![requirement] };
            selector.matches(&labels)
        };
        assert!(Selector::default().matches(&labels));
        assert!(chosen(Operator::In, &["1", "2"], "rack") && !chosen(Operator::In, &["2"], "rack"));
        assert!(chosen(Operator::NotIn, &["2"], "rack") && chosen(Operator::NotIn, &["1"], "absent"));
        assert!(!chosen(Operator::NotIn, &["1"], "rack"));
        assert!(chosen(Operator::Exists, &[], "rack") && !chosen(Operator::Exists, &[], "absent"));
        assert!(
            chosen(Operator::DoesNotExist, &[], "absent") && !chosen(Operator::DoesNotExist, &[], "rack")
        );
        let other = Selector { match_labels: [("rack".into(), "2".into())].into(), ..Selector::default() };
        assert!(!other.matches(&labels));
    }
}
