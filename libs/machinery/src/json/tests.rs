//! What is read without a tree equals what is read from one.

use jiff::{SignedDuration, Timestamp};
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::{Value, json};

use super::*;
use crate::decode::tests::any_json;
use crate::protobuf::{envelope, to_protobuf, transcode};
use crate::resource::builtin;
use crate::schema::{Schema, Type, Wire};
use crate::table::{IncludeObject, RowPrinter, put_row, table};

/// Texts that printers look for, and texts with everything that a scanner can trip over.
const TEXTS: [&str; 14] = [
    "",
    "a",
    "True",
    "Always",
    "Failed",
    "Ready",
    "Completed",
    "\"",
    "ends in \\",
    "}],{\"a\":[",
    "line\nbreak \u{1} größe 🚀",
    "a text of more than thirty-two bytes, with a \"quote\" near its end",
    "1h30m",
    "aGVsbG8=",
];
const TIMES: [&str; 3] = ["2024-01-02T03:04:05Z", "2024-01-01T00:00:00.123456Z", "1969-12-31T23:59:59Z"];

/// Makes values of a schema.
pub(crate) struct Generator {
    random: TestRng,
    /// Whether one value in sixteen has the wrong type, as in objects of earlier releases.
    mistypes: bool,
}

impl Generator {
    fn new(seed: [u8; 32]) -> Self {
        Self { random: TestRng::from_seed(RngAlgorithm::ChaCha, &seed), mistypes: true }
    }

    pub(crate) fn well_typed(seed: [u8; 32]) -> Self {
        Self { mistypes: false, ..Self::new(seed) }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random.next_u32() as usize % bound
    }

    fn text(&mut self) -> &'static str {
        TEXTS[self.below(TEXTS.len())]
    }

    fn value(&mut self, schema: &Schema, depth: usize) -> Value {
        if self.mistypes && (depth == 0 || self.below(16) == 0) {
            let odd = json!([null, true, -1, 1.5, u64::MAX, "x", [], [null, [1]], {}, {"type": "object"}]);
            return odd[self.below(10)].clone();
        }
        match schema.ty {
            _ if matches!(schema.wire, Wire::Time | Wire::MicroTime) => json!(TIMES[self.below(3)]),
            Type::Boolean => json!(self.below(2) == 0),
            Type::Integer | Type::Number => json!([0, 1, 3, -7, 1_i64 << 40][self.below(5)]),
            Type::IntOrString if self.below(2) == 0 => json!(8080),
            Type::String | Type::IntOrString => json!(self.text()),
            Type::Array if depth == 0 => json!([]),
            Type::Object | Type::Any if depth == 0 => json!({}),
            Type::Array => {
                let item = schema.item().unwrap_or(Schema::anything());
                (0..self.below(3)).map(|_| self.value(item, depth - 1)).collect()
            }
            Type::Object | Type::Any => self.object(schema, depth),
        }
    }

    pub(crate) fn object(&mut self, schema: &Schema, depth: usize) -> Value {
        let mut object = json!({});
        // Wide types get about eight of their fields.
        for (name, property) in &schema.properties {
            if self.below(schema.properties.len().max(9)) < 8 {
                object[&**name] = self.value(property.schema.get(), depth - 1);
            }
        }
        let other = schema.additional.as_ref().map_or(Schema::anything(), |other| other.get());
        for _ in 0..self.below(if schema.properties.is_empty() { 3 } else { 2 }) {
            object[self.text()] = self.value(other, (depth - 1).min(2));
        }
        object
    }
}

fn printed(printer: &RowPrinter, object: &Value, now: Timestamp) -> Value {
    let mut row = Vec::new();
    put_row(&mut row, &printer.template(object.to_string().as_bytes()).unwrap(), now);
    row.push(b'}');
    serde_json::from_slice(&row).unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn every_kind_is_transcoded_to_the_protobuf_of_its_tree(seed: [u8; 32]) {
        let mut generator = Generator::new(seed);
        for resource in builtin() {
            let schema = resource.schema.get();
            let mut object = generator.object(schema, 7);
            (object["apiVersion"], object["kind"]) = (json!(resource.api_version()), json!(&*resource.kind));
            let field = transcode(schema, object.to_string().as_bytes()).unwrap();
            let transcoded = envelope(&resource.api_version(), &resource.kind, &field);
            prop_assert!(transcoded == to_protobuf(schema, &object), "{object}");
        }
    }

    #[test]
    fn every_kind_has_the_row_of_its_tree_at_any_time(seed: [u8; 32], millis in -5_000..1_000_000_000_i64) {
        let mut generator = Generator::new(seed);
        let now = TIMES[0].parse::<Timestamp>().unwrap() + SignedDuration::from_millis(millis);
        for resource in builtin() {
            let printer = RowPrinter::new(resource.clone());
            for _ in 0..if *resource.kind == *"Pod" { 16 } else { 1 } {
                let object = generator.object(resource.schema.get(), 7);
                let whole = table(resource, &[&object], IncludeObject::None, now);
                prop_assert_eq!(&printed(&printer, &object, now), &whole["rows"][0], "{}", object);
            }
        }
    }
}

proptest! {
    #[test]
    fn a_text_is_parsed_as_by_serde_json(value in any_json(), pretty: bool) {
        let object = json!({"a": value, "b": TEXTS, "c": [-1, 1.5, 1e300, u64::MAX, i64::MIN]});
        let text = if pretty { format!("{object:#}") } else { object.to_string() };
        prop_assert_eq!(super::parse(text.as_bytes()), Some(serde_json::from_str(&text).unwrap()));
    }

    #[test]
    fn a_field_is_found_where_its_value_is(before in any_json(), value in any_json(), pretty: bool) {
        let object = json!({"a": before, "b": {"metadata": 1}, "c": TEXTS, "metadata": value, "z": 1});
        let text = if pretty { format!("{object:#}") } else { object.to_string() };
        let range = field_range(text.as_bytes(), "metadata").unwrap();
        let parsed: Value = serde_json::from_str(&text).unwrap();
        prop_assert_eq!(&serde_json::from_str::<Value>(&text[range]).unwrap(), &parsed["metadata"]);
        prop_assert_eq!(field_range(text.as_bytes(), "absent"), None);
    }

    #[test]
    fn only_the_objects_own_managed_fields_are_left_out(value in any_json()) {
        let with = |own: &Value| {
            let other = json!({"managedFields": value});
            json!({"a": {"metadata": other}, "metadata": {"labels": other, "managedFields": own}}).to_string().into_bytes()
        };
        prop_assert_eq!(super::without_managed_fields(&with(&value)).into_owned(), with(&Value::Null));
        let none = json!({"metadata": {}, "spec": {"managedFields": value}}).to_string().into_bytes();
        prop_assert_eq!(&*super::without_managed_fields(&none), &none[..]);
    }

    #[test]
    fn a_text_that_is_cut_short_is_refused(seed: [u8; 32], cut: prop::sample::Index) {
        let schema = crate::schema::TypeName::find("core/v1.Service").unwrap().schema();
        let text = Generator::new(seed).object(schema, 4).to_string();
        let part = &text.as_bytes()[..cut.index(text.len())];
        prop_assert_eq!(transcode(schema, part), None);
        prop_assert_eq!(super::parse(part), None);
        prop_assert_eq!(Projection::all_except(&["spec"]).parse(part), None);
    }
}

#[test]
fn a_projection_keeps_its_paths_in_every_item() {
    let object = json!({"a": [{"b": 1, "c": 2}, {"c": 3}, 4], "d": {"e": {"f": 5}, "g": 6}, "h": 7});
    let parse = |projection: &Projection| projection.parse(object.to_string().as_bytes()).unwrap();
    let mut some = Projection::default();
    [["a", "b"].as_slice(), &["d", "e"], &["d", "e", "x"]].iter().for_each(|path| some.keep(path.to_vec()));
    assert_eq!(parse(&some), json!({"a": [{"b": 1}, {}, 4], "d": {"e": {"f": 5}}}));
    let mut most = Projection::all_except(&["d", "e"]);
    most.keep(["h"]);
    assert_eq!(parse(&most), json!({"a": object["a"], "d": {"e": {}, "g": 6}, "h": 7}));
    most.keep(["d"]);
    assert_eq!(parse(&most), object);
}

#[test]
fn nesting_is_limited() {
    let deep = format!("{}{}", "[".repeat(10_000), "]".repeat(10_000));
    assert_eq!(Projection::default().parse(deep.as_bytes()), None);
    assert_eq!(super::parse(deep.as_bytes()), None);
}
