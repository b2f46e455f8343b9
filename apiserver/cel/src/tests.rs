//! Expressions on which the interpreter alone disagrees with the language's definition.

use std::sync::Arc;

use kube_cel::cel::Value;
use proptest::prelude::*;
use serde_json::json;

use crate::{Program, dynamic, on_large_stack, to_cel};

fn evaluate(text: &str) -> Result<Value, String> {
    let compile = || Program::compile_dynamic(text, &["object", "oldObject"], &dynamic::Variables::new());
    let program = on_large_stack(compile).unwrap()?;
    let object = json!({"data": {"mode": "safe"}, "count": 2, "ports": [{}, {"name": "web"}]});
    let bindings = vec![("object", to_cel(&object, None)), ("oldObject", Value::Null)];
    let result = dynamic::evaluate(bindings, Arc::default(), program.depth(), |scope| program.run(scope));
    result.unwrap().map_err(|error| dynamic::describe(&error))
}

#[test]
fn these_hold() {
    for text in [
        "object.?data.mode.orValue('') == 'safe' && object.?spec.a.b.orValue(1) == 1",
        "has(object.?data.mode) && !has(object.?spec.a) && !oldObject.?data.mode.hasValue()",
        "object.?count == optional.of(2) && object.?spec == optional.none() && object.?count != object.?spec",
        "object.?count.a.b.orValue(1) == 1 && !object.?count['a'].hasValue() && object.?ports[1].name.hasValue()",
        "object.count == 2.0 && [object.count] == [2u] && object.count in [1.0, 2.0] && !(object.count != 2u)",
        "object.ports.exists(p, p.name == 'web') && !object.ports.all(i, p, p.name == 'db')",
        "'größe'.size() == 5 && size(bytes(bytes('ö'))) == 2",
        "!!true && '!!'.size() == 2 // it's\n && !!!false",
        r#"'\"' == '"' && '''a'b''' == "a'b" && r'\d' == '\\d' && b'\n\377' == b"\x0a\xff" && 'a//b' != ''"#,
        "int(timestamp(90)) == 90 && string(duration('1m30s')) == '90s'",
        "string(timestamp('2030-01-01T00:00:10.50Z')) == '2030-01-01T00:00:10.5Z'",
        "string(timestamp(0)) == '1970-01-01T00:00:00Z' && type(timestamp(0)) == google.protobuf.Timestamp",
        "timestamp('2030-07-01T12:00:00+01:00').getHours() == 11 && duration('3h').getHours() == 3",
        "timestamp('2030-07-01T12:00:00Z').getHours('Europe/Berlin') == 14",
        "timestamp(0).getMinutes('-00:15') == 45",
    ] {
        assert_eq!(evaluate(text), Ok(Value::Bool(true)), "{text}");
    }
}

#[test]
fn these_fail() {
    for (text, error) in [
        ("object.count.a == false", "no such overload"),
        ("object.?ports.name", "no such overload"),
        ("object.spec.?a", "no such key: spec"),
        ("object.ports.all(p, p.name == 'web')", "no such key: name"),
        ("timestamp(0).getHours('Nowhere')", "unknown time zone Nowhere"),
        (r"'\'' + '\q'", r"'\'' + '\q'"),
    ] {
        let result = evaluate(text);
        assert!(result.as_ref().is_err_and(|it| it.contains(error)), "{text}: {result:?}");
    }
}

#[test]
fn an_expression_of_any_depth_leaves_its_caller_a_quarter_of_a_threads_stack() {
    let nest = || {
        for depth in 1..=crate::stack::SMALL_DEPTH {
            assert_eq!(
                evaluate(&format!("{}1{}", "int(".repeat(depth), ")".repeat(depth))),
                Ok(Value::Int(1))
            );
        }
    };
    std::thread::Builder::new().stack_size(3 << 19).spawn(nest).unwrap().join().unwrap();
}

proptest! {
    #[test]
    fn any_text_is_respelt_within_bounds(text in r#"['"\\brxuU0f!/é\n]{0,24}"#) {
        prop_assert!(crate::syntax::normalized(&text).len() <= 10 * text.len());
    }
}
