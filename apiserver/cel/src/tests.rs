//! Expressions on which the interpreter alone disagrees with the language's definition.

use std::sync::Arc;

use kube_cel::cel::Value;
use proptest::prelude::*;
use serde_json::json;

use crate::{Program, dynamic, on_large_stack, to_cel};

fn evaluate(text: &str) -> Result<Value, String> {
    let compile = || Program::compile_dynamic(text, &["object", "oldObject"], &dynamic::Variables::new());
    let program = on_large_stack(compile).unwrap().map_err(|error| error.to_string())?;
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
        "--object.count == 2 && 5--1 == 6 && 5 - - -1 == 4 && 4 in [--4] && ! !true && -0x1f == -31",
        "duration('1m') + timestamp(0) == timestamp(60) && bytes('a') + bytes('b') == b'ab'",
        "[duration('1s'), duration('1m')].sum() == duration('61s')",
        "{4u: 'a'}[dyn(4)] == 'a' && {4: 'a'}[?dyn(4.0)].hasValue() && !{4: 'a'}[?dyn(4.5)].hasValue()",
        "dyn([{4: 1}]) == [{4u: 1}] && dyn({4: 1}) != {4u: 2} && optional.of([3])[0].value() == 3",
        "type(int) == type && type(int) != string && type(ip('::1')) == net.IP",
        "[{'IP': 1}].all(net, net.IP == 1)",
        "object.?count.orValue(object.spec) == 2 && object.?count.or(object.spec.?a).hasValue()",
        "[object.?count, object.?spec].unwrapOpt() == [2] && optional.unwrap([object.?spec]) == []",
        "string(false) == 'false' && string(2500000.0) == '2.5e+06' && string(0.25) == '0.25'",
        "'%.1f%% %e %X'.format([-12345.67, 0.025, -171]) == '-12,345.7% 2.500000×10⁻⁰² -AB'",
        "'%s %s %s %f'.format([duration('1m'), b'a', int, 1.0 / 0.0]) == '60s a int ∞'",
        r#"'%s'.format([{'b': [0.5], 'a': duration('1s')}]) == '{"a":duration("1s"), "b":[0.500000]}'"#,
        r#"'%s'.format([['ö\u200b\n']]) == r'["ö\u200b\n"]'"#,
        "'aöc'.split('') == ['a', 'ö', 'c'] && 'aöc'.split('', 2) == ['a', 'öc']",
        r"'aba'.lastIndexOf('a', 3) == -1 && 'öa'.find('\\w') == 'a' && '1 2'.findAll('\\d', 1) == ['1']",
        "url('https://A.example:443').getHost() == 'A.example:443' && url('/a').getHost() == ''",
        "url('http://localhost').getScheme() == 'http' && url('http://u@[::1]:80').getPort() == '80'",
        "url('/a/../b c#d').getEscapedPath() == '/a/../b%20c' && url('https:a').getHostname() == ''",
        "url('/?a=1+%32&a&b=%').getQuery() == {'a': ['1 2', '']}",
        r"![' http://a', 'http://a b', 'http://a:b', 'http://a\\b', '/%z', 'a', ''].exists(u, isURL(u))",
        "!format.named('none').hasValue() && format.named('byte').value().validate('YQ').hasValue()",
        "format.dns1123Label().validate('a.b').value() == ['must not contain dots']",
        "!format.date().validate('2030-01-31').hasValue() && !quantity('1e20').isInteger()",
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
        ("-(-9223372036854775807 - 1)", "Overflow"),
        ("[9223372036854775807, 1].sum()", "Overflow"),
        ("timestamp(99999999999) - timestamp(0)", "integer overflow"),
        ("timestamp('0000-06-01T00:00:00Z')", "timestamp overflow"),
        ("int(0.0 / 0.0)", "integer overflow"),
        ("uint(0.0 / 0.0)", "integer overflow"),
        ("size(object.spec)", "no such key: spec"),
        ("-dyn(true)", "no such overload"),
        ("'a'.substring(0, 1, 2)", "no such overload"),
        ("object.ports.join()", "no such overload"),
        ("'a'.lastIndexOf('a', -2)", "index out of range"),
        ("'%d %d'.format([1])", "index 1 out of range"),
        ("'%d'.format(['a'])", "%d cannot format a value of type string"),
        ("has(object.`count`)", "unsupported syntax"),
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
    fn any_text_is_respelt_within_bounds(text in r#"['"\\brxuU0f!/é\n -]{0,24}"#) {
        prop_assert!(crate::syntax::normalized(&text).len() <= 10 * text.len());
    }
}
