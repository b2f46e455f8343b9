//! Estimated costs compared with those that kube-apiserver 1.36 computed for the same rules, and the error messages.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use litek8s_machinery::schema::{Schema, from_crd};
use regex::Regex;
use serde_json::{Value, json};

use super::estimate::Estimator;
use super::kind::Kind;
use super::place::{Known, Place};
use super::{Costs, times_inside};
use crate::definition;

/// Schemas with rules, and the recorded cost of each rule.
const RECORDED: &str = include_str!("recorded.json");

fn costs(schema: &Value, rules: &serde_json::Map<String, Value>) -> Vec<String> {
    let schema: Schema = from_crd(schema).unwrap();
    let spec = schema.property("spec").unwrap().schema.get();
    let wrong = rules.iter().filter_map(|(rule, cost)| {
        let costs = Costs { known: Known::default(), ..Costs::default() };
        let found = costs.most(rule, Place::of(spec), rule.contains("oldSelf.hasValue"));
        (Some(found) != cost.as_u64()).then(|| format!("{rule}: {found}, recorded {cost}"))
    });
    wrong.collect()
}

#[test]
fn rules_cost_what_they_cost_at_kube_apiserver() {
    let recorded: Value = serde_json::from_str(RECORDED).unwrap();
    let mut wrong = Vec::new();
    for set in recorded.as_array().unwrap() {
        wrong.extend(costs(&set["schema"], set["rules"].as_object().unwrap()));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The interpreter cannot list its functions, so this asks it about every string literal in its source and in ours.
fn functions_of_the_evaluator() -> BTreeSet<String> {
    let arguments = ["metadata", "--offline", "--format-version=1", "--filter-platform=host-tuple"];
    let output = Command::new(env!("CARGO")).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap().iter();
    let mut paths: Vec<PathBuf> = packages
        .filter(|package| matches!(package["name"].as_str(), Some("cel" | "kube-cel" | "litek8s-cel")))
        .map(|package| Path::new(package["manifest_path"].as_str().unwrap()).with_file_name("src"))
        .collect();
    assert_eq!(paths.len(), 3);
    let (literal, mut names) = (Regex::new(r#""([a-z][\w.]*)""#).unwrap(), BTreeSet::new());
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else {
            let source = std::fs::read_to_string(path).unwrap_or_default();
            names.extend(literal.captures_iter(&source).map(|found| found[1].to_owned()));
        }
    }
    names.retain(|name| crate::functions::exists(name));
    names
}

#[test]
fn the_result_of_every_function_has_a_type() {
    let mut names = functions_of_the_evaluator();
    assert!(["getSeconds", "math.abs", "unwrapOpt"].iter().all(|name| names.contains(*name)), "{names:?}");
    // Only admission policies have an authorizer, and their cost is not estimated.
    names.retain(|name| name != "dyn" && !crate::authorizer::FUNCTIONS.contains(&name.as_str()));
    let known = Known::default();
    let is_typed = |call: &str| {
        let expression = crate::program::parse(call).unwrap();
        Estimator::new(Place::Text, false, &known).value(&expression).ty.kind() != Kind::Dynamic
    };
    names.retain(|name| {
        let targets = if name.contains('.') { &[""][..] } else { &["", "[1].", "optional.of(1)."] };
        let mut calls =
            targets.iter().flat_map(|on| ["", "1", "1, 1"].map(|with| format!("{on}{name}({with})")));
        !calls.any(|call| is_typed(&call))
    });
    assert!(names.is_empty(), "cost/table.rs lacks {names:?}");
}

#[test]
fn numbers_are_compared_at_a_fixed_cost_wherever_they_come_from() {
    let side =
        json!({"type": "object", "properties": {"text": {"type": "string"}, "size": {"type": "integer"}}});
    for number in [
        "duration($.text).getSeconds() * 3",
        "timestamp($.text).getFullYear()",
        "uint($.text)",
        "$.?size.orValue(0)",
        "optional.none().orValue($.size)",
    ] {
        let rule = format!("{} < {}", number.replace('$', "self.a"), number.replace('$', "self.b"));
        let rules = json!([{"rule": rule}]);
        let spec = json!({"type": "object", "properties": {"a": side, "b": side}, "x-kubernetes-validations": rules});
        assert_eq!(refused(spec), [""; 0], "{rule}");
    }
}

fn refused(spec: Value) -> Vec<String> {
    let schema = json!({"type": "object", "properties": {"spec": spec}});
    let schema = from_crd(&schema).unwrap();
    definition::check(&schema.into(), "schema").iter().map(ToString::to_string).collect()
}

#[test]
fn a_rule_that_may_cost_too_much_is_refused_until_the_schema_sets_limits() {
    let names = |limits: bool| {
        let mut names = json!({"type": "array", "items": {"type": "string"}});
        if limits {
            names["maxItems"] = json!(20);
            names["items"]["maxLength"] = json!(20);
        }
        json!({"type": "object", "properties": {"names": names}, "x-kubernetes-validations": [
            {"rule": "self.names.all(a, self.names.exists_one(b, a == b))"},
        ]})
    };
    let hint = "(try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)";
    let rule = "schema.properties[spec].x-kubernetes-validations[0].rule";
    assert_eq!(
        refused(names(false)),
        [
            format!(
                "{rule}: Forbidden: estimated rule cost exceeds budget by factor of more than 100x {hint}"
            ),
            format!(
                "{rule}: Forbidden: contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema"
            ),
            format!(
                "schema: Forbidden: x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema exceeds budget by factor of more than 100x {hint}"
            ),
        ]
    );
    assert_eq!(refused(names(true)), [""; 0]);
    // Nested loops over a list whose estimated cost exceeds the largest number.
    let mut dearest = names(false);
    let all = |inner: &str, name: &str| format!("self.names.all({name}, {inner})");
    let loops = ["d", "c", "b", "a"].into_iter().fold("a == b".to_owned(), |inner, name| all(&inner, name));
    dearest["x-kubernetes-validations"][0]["rule"] = json!(format!("[{loops}].size() == 1"));
    assert!(refused(dearest)[0].contains("exceeds budget by factor of more than 100x"));
}

#[test]
fn a_rule_counts_as_often_as_its_value_may_be_there() {
    let schema = |schema: Value| from_crd(&json!({"type": "object", "properties": {"a": schema}})).unwrap();
    let inside = |value: Value| times_inside(schema(value).property("a").unwrap().schema.get(), Some(3));
    let text = json!({"type": "string"});
    assert_eq!(inside(json!({"type": "array", "items": text, "maxItems": 4})), Some(12));
    assert_eq!(inside(json!({"type": "object", "additionalProperties": text, "maxProperties": 5})), Some(15));
    assert_eq!(inside(json!({"type": "object", "properties": {"b": text}})), Some(3));
    assert_eq!(inside(json!({"type": "array", "items": text})), None);
}

#[test]
fn what_a_rule_says_and_blames_is_looked_at_too() {
    let with = |rule: Value| {
        let size = json!({"type": "integer"});
        let list = json!({"type": "array", "items": {"type": "object", "properties": {"size": size},
            "x-kubernetes-validations": [{"rule": "self.size == oldSelf.size"}]}});
        refused(json!({"type": "object", "x-kubernetes-validations": [rule],
            "properties": {"size": size, "a-b": {"type": "object", "properties": {"c": size}}, "list": list}}))
    };
    let at = "schema.properties[spec]";
    let list = format!(
        "{at}.properties[list].items.x-kubernetes-validations[0].rule: Invalid value: \"self.size == oldSelf.size\": oldSelf cannot be used on the uncorrelatable portion of the schema within {at}.properties[list]"
    );
    assert_eq!(with(json!({"rule": "self.size > 1", "fieldPath": ".size"})), [list.as_str()]);
    assert_eq!(with(json!({"rule": "self.size > 1", "fieldPath": "['a-b'].c"})), [list.as_str()]);
    for (rule, said) in [
        (
            json!({"rule": "self.size > 1", "fieldPath": ".length"}),
            "fieldPath: Invalid value: \".length\": must be a valid path",
        ),
        (
            json!({"rule": "self.size > 1", "message": "a\nb"}),
            "message: Invalid value: \"a\\nb\": must not contain line breaks",
        ),
        (
            json!({"rule": "self.size\n > 1"}),
            "message: Required value: message must be specified if rule contains line breaks",
        ),
        (
            json!({"rule": "self.size > 1", "reason": "Bad"}),
            "reason: Unsupported value: \"Bad\": supported values: \"FieldValueDuplicate\", \"FieldValueForbidden\", \"FieldValueInvalid\", \"FieldValueRequired\"",
        ),
    ] {
        let said = format!("{at}.x-kubernetes-validations[0].{said}");
        assert_eq!(with(rule), [list.clone(), said]);
    }
}
