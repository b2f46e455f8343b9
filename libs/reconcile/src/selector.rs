//! What the operators of label and node selectors mean. Each crate parses and validates its own form of a selector.

/// How a requirement compares a label with its values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    /// The label has one of the values.
    In,
    /// The label is absent, or has none of the values.
    NotIn,
    /// The label is present.
    Exists,
    /// The label is absent.
    DoesNotExist,
    /// The label and the first value are integers, and the label is greater.
    Gt,
    /// The label and the first value are integers, and the label is less.
    Lt,
}

impl Operator {
    /// Whether the value of a label, or its absence, satisfies the requirement.
    #[inline]
    pub fn matches(self, label: Option<&str>, values: &[String]) -> bool {
        let is_listed = || label.is_some_and(|label| values.iter().any(|value| value == label));
        let numbers = || Some((label?.parse::<i64>().ok()?, values.first()?.parse::<i64>().ok()?));
        match self {
            Self::In => is_listed(),
            Self::NotIn => !is_listed(),
            Self::Exists => label.is_some(),
            Self::DoesNotExist => label.is_none(),
            Self::Gt => numbers().is_some_and(|(label, bound)| label > bound),
            Self::Lt => numbers().is_some_and(|(label, bound)| label < bound),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Operator::{DoesNotExist, Exists, Gt, In, Lt, NotIn};

    #[test]
    fn each_operator_selects_its_labels() {
        let labels = [None, Some("4"), Some("5"), Some("10"), Some("x")];
        let cases = [
            (In, [false, false, true, false, false]),
            (NotIn, [true, true, false, true, true]),
            (Exists, [false, true, true, true, true]),
            (DoesNotExist, [true, false, false, false, false]),
            (Gt, [false, false, false, true, false]),
            (Lt, [false, true, false, false, false]),
        ];
        for (operator, expected) in cases {
            let matches = labels.map(|label| operator.matches(label, &["5".to_owned()]));
            assert_eq!(matches, expected, "{operator:?}");
        }
    }
}
