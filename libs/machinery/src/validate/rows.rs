//! The tables in `types/validations/`: one rule a line, applied to every value of the type outside of a status.
//!
//! ```text
//! TYPE FIELD[,FIELD…] RULE [if CONDITION…]
//! ```
//!
//! A field may be dotted, and `-` is the value itself. A condition is `FIELD` (is set), `!FIELD`, `FIELD=a|b`,
//! `FIELD!=a|b`, `@create` or `@update`; all must hold.
//!
//! | rule | holds if the field |
//! | --- | --- |
//! | `required [DETAIL]` | is there, and is not `""` or `[]` |
//! | `forbidden DETAIL`, `invalid DETAIL` | is absent |
//! | `range LOW..HIGH`, `min LOW` | is such a number |
//! | `max-items N`, `max-bytes N` | is no longer |
//! | `name KIND` | is empty, or a `label`, `subdomain`, `dns1035`, `path` segment or `qualified` name |
//! | `valid-name KIND` | is absent or such a name |
//! | `enum A\|B` | is absent or one of these |
//! | `any` | has any value, although its schema lists some |
//! | `unique KEY+KEY`, `unique -` | has no two items with the same keys, or no two equal items |
//! | `one-of NOUN A\|B` | has exactly one of these fields |
//! | `immutable`, `immutable-once-set` | is not changed by an update |
//! | `frozen-by FLAG` | is not changed once the object's field `FLAG` is true |
//! | `labels`, `annotations`, `label-value`, `selector`, `port`, `int-or-percent`, `non-negative-quantity` | is that |
//! | `call CHECK` | is absent or passes a function of `checks` |
//! | `each RULE` | is a list or map whose values all pass the rule |
//!
//! A field whose schema lists its values gets an `enum` rule that also allows `""`, unless it has `enum` or `any`.

use std::sync::OnceLock;

use serde_json::Value;

use super::Field;
use super::checks::{self, Check};
use super::meta::IMMUTABLE;
use crate::resource::NameRule;
use crate::schema::TypeName;

const TABLES: &[&str] = &[
    include_str!("../types/validations/access.txt"),
    include_str!("../types/validations/cluster.txt"),
    include_str!("../types/validations/network.txt"),
    // Pods, and what creates or serves them.
    include_str!("../types/validations/pod.txt"),
    include_str!("../types/validations/storage.txt"),
    include_str!("../types/validations/volume.txt"),
    include_str!("../types/validations/workload.txt"),
];

/// Applies the rows of a type to a value of that type.
pub(super) fn apply(ty: TypeName, value: Field) {
    static ROWS: OnceLock<Vec<OnceLock<Box<[Row]>>>> = OnceLock::new();
    let types = ROWS.get_or_init(|| crate::types::all().map(|_| OnceLock::new()).collect());
    let Some(rows) = types.get(usize::from(ty.0)) else { return };
    for row in rows.get_or_init(|| rows_of(ty)) {
        if row.conditions.iter().all(|condition| condition.holds(value)) {
            for &name in &row.fields {
                let field = if name == "-" { value } else { value.get(name) };
                if name == "-" || !matches!(row.rule, Rule::Immutable) {
                    row.rule.check(field, value);
                } else if value.changes(ty.as_str(), name) {
                    field.invalid(IMMUTABLE);
                }
            }
        }
    }
}

fn lines() -> impl Iterator<Item = &'static str> {
    TABLES.iter().flat_map(|table| table.lines()).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn rows_of(ty: TypeName) -> Box<[Row]> {
    let own = lines().filter_map(|line| line.strip_prefix(ty.as_str())?.strip_prefix(' '));
    let mut rows: Vec<Row> = own.filter_map(Row::parse).collect();
    // Inlined fields have no number; they get their rules from their own type.
    for (name, property) in ty.schema().properties.iter().filter(|(_, property)| property.number > 0) {
        let Some(limits) = &property.schema.get().constraints else { continue };
        let has_own =
            |row: &Row| matches!(row.rule, Rule::Enum(_) | Rule::Any) && row.fields.contains(&&**name);
        if !limits.enumeration.is_empty() && !rows.iter().any(has_own) {
            let rule = Rule::Listed(limits.enumeration.iter().filter_map(Value::as_str).collect());
            rows.push(Row { fields: vec![&**name], rule, conditions: Vec::new() });
        }
    }
    rows.into()
}

struct Row {
    fields: Vec<&'static str>,
    rule: Rule,
    conditions: Vec<Condition>,
}

impl Row {
    /// A line without its type.
    fn parse(text: &'static str) -> Option<Self> {
        let (text, conditions) = text.rsplit_once(" if ").unwrap_or((text, ""));
        let (fields, rule) = text.split_once(' ')?;
        Some(Self {
            fields: fields.split(',').collect(),
            rule: Rule::parse(rule)?,
            conditions: conditions.split_whitespace().map(Condition::parse).collect(),
        })
    }
}

enum Condition {
    Update(bool),
    Set(&'static str, bool),
    Among(&'static str, Vec<&'static str>, bool),
}

impl Condition {
    fn parse(text: &'static str) -> Self {
        match (text, text.split_once('=')) {
            ("@create" | "@update", _) => Self::Update(text == "@update"),
            (_, Some((field, values))) => {
                Self::Among(field.trim_end_matches('!'), values.split('|').collect(), !field.ends_with('!'))
            }
            (_, None) => Self::Set(text.trim_start_matches('!'), !text.starts_with('!')),
        }
    }

    fn holds(&self, owner: Field) -> bool {
        match self {
            Self::Update(wanted) => owner.old().is_some() == *wanted,
            Self::Set(name, wanted) => owner.get(name).is_set() == *wanted,
            Self::Among(name, values, wanted) => {
                let field = owner.get(name);
                let found = match field.value() {
                    Value::String(text) => values.contains(&text.as_str()),
                    Value::Bool(true) => values.contains(&"true"),
                    Value::Bool(false) => values.contains(&"false"),
                    Value::Number(number) => values.iter().any(|value| value.parse().ok() == number.as_i64()),
                    Value::Null | Value::Array(_) | Value::Object(_) => {
                        field.is_empty() && values.contains(&"")
                    }
                };
                found == *wanted
            }
        }
    }
}

enum Rule {
    Required(&'static str),
    Forbidden(&'static str),
    Invalid(&'static str),
    Range(i64, i64),
    Min(i64),
    MaxItems(usize),
    MaxBytes(usize),
    /// `None` is a qualified name.
    Name {
        kind: Option<NameRule>,
        may_be_empty: bool,
    },
    Enum(Vec<&'static str>),
    Listed(Vec<&'static str>),
    Any,
    Unique(Vec<&'static str>),
    OneOf(&'static str, Vec<&'static str>),
    Immutable,
    ImmutableOnceSet,
    FrozenBy(&'static str),
    Call(Check),
    Each(Box<Rule>),
}

impl Rule {
    /// `RULE [ARGUMENT]`.
    fn parse(text: &'static str) -> Option<Self> {
        let (rule, argument) = text.split_once(' ').unwrap_or((text, ""));
        Some(match rule {
            "required" => Self::Required(argument),
            "forbidden" => Self::Forbidden(argument),
            "invalid" => Self::Invalid(argument),
            "range" => {
                let (low, high) = argument.split_once("..")?;
                Self::Range(low.parse().ok()?, high.parse().ok()?)
            }
            "min" => Self::Min(argument.parse().ok()?),
            "max-items" => Self::MaxItems(argument.parse().ok()?),
            "max-bytes" => Self::MaxBytes(argument.parse().ok()?),
            "name" | "valid-name" => {
                let kind = match argument {
                    "label" => Some(NameRule::Label),
                    "subdomain" => Some(NameRule::Subdomain),
                    "dns1035" => Some(NameRule::Dns1035),
                    "path" => Some(NameRule::PathSegment),
                    "qualified" => None,
                    _ => return None,
                };
                Self::Name { kind, may_be_empty: rule == "name" }
            }
            "enum" => Self::Enum(argument.split('|').collect()),
            "any" => Self::Any,
            "unique" => Self::Unique(argument.split('+').filter(|key| *key != "-").collect()),
            "one-of" => {
                let (noun, names) = argument.split_once(' ')?;
                Self::OneOf(noun, names.split('|').collect())
            }
            "immutable" => Self::Immutable,
            "immutable-once-set" => Self::ImmutableOnceSet,
            "frozen-by" => Self::FrozenBy(argument),
            "labels" => Self::Call(|field| field.labels()),
            "annotations" => Self::Call(|field| field.annotations()),
            "label-value" => Self::Call(|field| field.label_value()),
            "selector" => Self::Call(|field| field.label_selector()),
            "port" => Self::Call(|field| field.port()),
            "int-or-percent" => Self::Call(|field| field.int_or_percent()),
            "non-negative-quantity" => Self::Call(|field| field.non_negative_quantity()),
            "call" => Self::Call(checks::find(argument)?),
            "each" => Self::Each(Box::new(Self::parse(argument)?)),
            _ => return None,
        })
    }

    /// `owner` is the value of the row's type.
    fn check(&self, field: Field, owner: Field) {
        match self {
            Self::Required(detail) if field.is_empty() && !field.value().is_object() => {
                field.required(*detail)
            }
            Self::Immutable => field.immutable(),
            Self::ImmutableOnceSet if field.changed_once_set() => field.immutable(),
            Self::FrozenBy(flag) if owner.old().is_some_and(|old| old[*flag] == true) && field.changed() => {
                field.forbidden(format!("field is immutable when `{flag}` is set"));
            }
            Self::Required(_) | Self::ImmutableOnceSet | Self::FrozenBy(_) | Self::Any => {}
            _ if !field.is_set() => {}
            Self::Forbidden(detail) => field.forbidden(*detail),
            Self::Invalid(detail) => field.invalid(*detail),
            Self::Range(low, high) => field.range(*low, *high),
            Self::Min(low) => field.min(*low),
            Self::MaxItems(most) => _ = field.max_items(*most),
            Self::MaxBytes(most) => field.max_bytes(*most),
            Self::Name { may_be_empty: true, .. } | Self::Listed(_) if field.str().is_empty() => {}
            Self::Name { kind: Some(kind), .. } => field.name(*kind),
            Self::Name { kind: None, .. } => field.qualified_name(),
            Self::Enum(known) | Self::Listed(known) => _ = field.among(known),
            Self::Unique(keys) => field.unique(keys),
            Self::OneOf(noun, names) => field.one_of(noun, names),
            Self::Call(check) => check(field),
            Self::Each(rule) => {
                let values = field.items().chain(field.entries().map(|(_, value)| value));
                values.for_each(|value| rule.check(value, owner));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_understood_and_names_fields_of_its_type() {
        for line in lines() {
            let (ty, rest) = line.split_once(' ').unwrap();
            let schema = TypeName::find(ty).expect(line).schema();
            let row = Row::parse(rest).expect(line);
            let asked = row.conditions.iter().filter_map(|condition| match condition {
                Condition::Update(_) => None,
                Condition::Set(name, _) | Condition::Among(name, ..) => Some(name),
            });
            for name in row.fields.iter().chain(asked).filter(|name| **name != "-") {
                assert!(name.split('.').try_fold(schema, |of, name| of.field(name)).is_some(), "{line}");
            }
            if let Rule::OneOf(_, mut names) = row.rule {
                names.sort_unstable();
                assert!(schema.properties.keys().map(|name| &**name).eq(names), "{line}");
            }
        }
    }
}
