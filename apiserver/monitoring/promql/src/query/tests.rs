//! What is refused, and the limits of a query. Results are compared with Prometheus in `litek8s-monitoring`.

use std::cell::Cell;

use super::*;

fn refusal(text: &str) -> String {
    Query::parse(text).expect_err(text).to_string()
}

/// 300 series `x`, at the times 0 to 99 s.
fn store() -> Store {
    let store = Store::new(1 << 20);
    let text: String = (0..300).map(|series| format!("x{{n=\"{series}\"}} {series}\n")).collect();
    for second in 0..100 {
        store.append(&Labels::default(), second * 1000, Some(&text));
    }
    store
}

#[test]
fn what_is_lacking_is_refused_by_name() {
    for (text, name) in [
        ("sum(sin(x))", "the function sin"),
        ("day_of_week()", "the function day_of_week"),
        ("histogram_count(x)", "the function histogram_count"),
        ("limitk(1, x)", "the aggregation limitk"),
        ("x + fill(0) y", "the modifier fill"),
        (r#"x{a="1" or b="2"}"#, "`or` between label matchers"),
    ] {
        assert_eq!(refusal(text), format!("{name} is not supported"));
    }
    assert!(refusal("nonesuch(x)").contains("nonesuch"));
}

#[test]
fn the_text_has_limits() {
    for (text, expected) in [
        ("x".repeat(4097), "more than 4096 bytes"),
        (format!("{}x", "-".repeat(129)), "more than 128 operators"),
        (format!("x{}", " OR x".repeat(129)), "more than 128 operators"),
        (format!("x{}", "!=x".repeat(129)), "more than 128 operators"),
        (format!("# \"\n{}x{}", "(".repeat(129), ")".repeat(129)), "more than 128 operators"),
        (format!("x{{{}}}", r#"a=~"b","#.repeat(17)), "more than 16 regular expressions"),
        (r#"x{a=~ "\\w{200}"}"#.to_owned(), "size limit"),
        (r#"label_replace(x, "a", "b", "c", "\\w{200}")"#.to_owned(), "size limit"),
        (r#"x{a=~"("}"#.to_owned(), "invalid regular expression \"(\": unclosed group"),
        (r#"x{a=~"\\ü\é"}"#.to_owned(), r"unknown escape sequence \é"),
        ("x offset 40000y".to_owned(), "out of range"),
        ("exp(NaN)".to_owned(), "expected an instant vector"),
        (String::new(), "no expression"),
    ] {
        let refusal = refusal(&text);
        assert!(refusal.contains(expected), "{text}: {refusal}");
    }
}

#[test]
fn a_duration_out_of_range_is_named() {
    for (text, duration) in [
        ("x[1e30]", "1e30"),
        ("rate(x[ 1.5E+999 ])", "1.5E+999"),
        ("x[1m:99999999999999999999999]", "99999999999999999999999"),
        ("x offset Inf", "Inf"),
        ("x OFFSET - # why not\n .5e30", ".5e30"),
        ("x offset +NaN", "NaN"),
        ("x[1m5000000000s]", "1m5000000000s"),
        ("x > 5000000000s", "5000000000s"),
    ] {
        assert_eq!(refusal(text), format!("the duration {duration} is out of range"));
    }
    for text in ["x[90] offset -1.5e2", "rate(x[5m:1m]) < 1e30", "x offset 5 - Inf", "a:inf{b='[1e30]'}"] {
        Query::parse(text).expect(text);
    }
}

proptest::proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(2000))]

    #[test]
    fn the_parser_does_not_panic_on_text_within_the_limits(
        text in r#"(x|sum\(x\))(\[|\[1m:| offset | @ |\{a=)?[-+ ]?(1e30|\.5e\+99|Inf|NaN|0x7fffffffffffffff|5|9y|[\]\[:(){}",é .e]){1,4}"#,
    ) {
        if limits::check(&text).is_ok() {
            drop(promql_parser::parser::parse(&text));
        }
    }
}

/// On a thread with the stack that the server's have.
#[test]
fn the_deepest_queries_are_evaluated() {
    let nested =
        |open: &str, close: &str, depth| format!("{}x{{n='1'}}{}", open.repeat(depth), close.repeat(depth));
    let store = store();
    for text in [
        nested("-", "", 128),
        nested("", "+1", 128),
        nested("1^", "", 128),
        nested("", " or y", 128),
        nested("sum(", ")", 128),
        nested("abs(", ")", 128),
        nested("max_over_time(", "[1s:1s])", 64),
        format!("x{{n='1',a!='{}'}}", "(".repeat(4000)),
    ] {
        let value = Query::parse(&text).unwrap().instant(&store, 99_000, &|| false).unwrap();
        assert!(matches!(&value, Value::Vector(samples) if samples.len() == 1), "{text}: {value:?}");
    }
}

#[test]
fn memory_and_steps_have_limits() {
    let store = store();
    let range = |text: &str, step| Query::parse(text).unwrap().range(&store, &(0..=99_000), step, &|| false);
    assert!(range("sum(x)", 10).is_ok());
    assert_eq!(range("x + x + x", 10), Err(Error::TooLarge));
    assert_eq!(range(r#"count_values("v", x * 100 + time())"#, 100), Err(Error::TooLarge));
    for (text, step, expected) in [
        ("x", 1, "more than 11000 steps"),
        ("x", 0, "at least 1ms"),
        ("x[1m]", 1000, "scalar or an instant vector"),
        ("max_over_time(x[1y:1s])", 1000, "more than 100000 steps"),
    ] {
        let error = range(text, step).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
    let growing = (0..8).fold("x".to_owned(), |inner, _| {
        format!(r#"label_join({inner}, "n", "-", "n", "n", "n", "n", "n", "n", "n", "n")"#)
    });
    assert!(range(&growing, 1000).unwrap_err().to_string().contains("longer than"));
}

#[test]
fn a_cancelled_query_ends_at_the_next_check() {
    let (store, checks) = (store(), Cell::new(0));
    let cancelled = || checks.replace(checks.get() + 1) >= 50;
    let query = Query::parse("quantile_over_time(0.5, x[1h])").unwrap();
    assert_eq!(query.range(&store, &(0..=99_000), 100, &cancelled), Err(Error::Cancelled));
    assert_eq!(checks.get(), 51);
}
