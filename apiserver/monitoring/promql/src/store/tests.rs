//! What the store keeps and drops, as queries see it.

use super::*;
use crate::{Query, Value};

const MINUTE: i64 = 60_000;

fn node(name: &str) -> Labels {
    [("node", name)].into_iter().collect()
}

fn query(store: &Store, text: &str, time: i64) -> Vec<String> {
    let Value::Vector(samples) = Query::parse(text).unwrap().instant(store, time, &|| false).unwrap() else {
        panic!("{text} is no vector")
    };
    samples.iter().map(|(labels, value)| format!("{labels} {value}")).collect()
}

#[test]
fn series_end_with_a_failed_scrape_and_with_their_target() {
    let store = Store::new(1 << 20);
    for (time, text) in [(1000, Some("x 5")), (2000, None), (3000, Some("x 6"))] {
        store.append(&node("a"), time, text);
        store.finish_round(time);
    }
    store.finish_round(4000);
    let at = |time| query(&store, r#"{__name__=~"x|up"}"#, time);
    assert_eq!(at(1999), [r#"up{node="a"} 1"#, r#"x{node="a"} 5"#]);
    assert_eq!(at(2000), [r#"up{node="a"} 0"#]);
    assert_eq!(at(3000), [r#"up{node="a"} 1"#, r#"x{node="a"} 6"#]);
    assert_eq!(at(4000), [""; 0]);
}

#[test]
fn a_target_cannot_speak_for_another_or_for_the_collector() {
    let store = Store::new(1 << 20);
    let long = format!("long{{a=\"{}\"}} 1", "a".repeat(1024));
    let text = format!("x{{node=\"b\"}} 1\nup 0\nup{{a=\"1\"}} 0\ny 1\ny 2\n<html> 1\nnonsense\n{long}");
    assert_eq!(store.append(&node("a"), 0, Some(&text)), 6);
    let expected = [
        r#"scrape_samples_dropped{node="a"} 6"#,
        r#"scrape_samples_scraped{node="a"} 8"#,
        r#"up{node="a"} 1"#,
        r#"x{exported_node="b", node="a"} 1"#,
        r#"y{node="a"} 1"#,
    ];
    assert_eq!(query(&store, r#"{node=~".+"}"#, 0), expected);
}

#[test]
fn labels_in_another_order_are_the_same_series() {
    let store = Store::new(1 << 20);
    store.append(&node("a"), 1000, Some(r#"x{a="1",b="2"} 1"#));
    store.append(&node("a"), 2000, Some(r#"x{b="2",a="1"} 2"#));
    assert_eq!(query(&store, "sum(x) + 10 * sum(sum_over_time(x[1m]))", 2000), ["{} 32"]);
}

#[test]
fn old_samples_and_their_series_are_dropped() {
    let store = Store::new(1 << 20);
    for minute in 0..600 {
        store.append(&node("a"), minute * MINUTE, Some(&format!("x{{pod=\"{minute}\"}} 1")));
        store.finish_round(minute * MINUTE);
        let age = minute * MINUTE - store.oldest().unwrap();
        assert!((RETENTION.min(minute * MINUTE)..=RETENTION + RETENTION_SLACK).contains(&age), "{age}");
        assert!(store.series() <= 3 + 131);
    }
    store.finish_round(600 * MINUTE);
    store.finish_round(900 * MINUTE);
    assert_eq!((store.series(), store.bytes()), (0, 0));
}

#[test]
fn a_full_store_drops_the_oldest_samples_and_new_series() {
    const BUDGET: usize = 64 << 10;
    let store = Store::new(BUDGET);
    for round in 0..400u32 {
        let line = |series| format!("x{{n=\"{series}\"}} {}\n", f64::from(round * series).sqrt());
        let text: String = (0..1000).map(line).collect();
        let dropped = store.append(&node("a"), i64::from(round) * 1000, Some(&text));
        store.finish_round(i64::from(round) * 1000);
        assert!(store.bytes() <= BUDGET && (700..900).contains(&dropped), "{} {dropped}", store.bytes());
    }
    assert!((300_000..399_000).contains(&store.oldest().unwrap()));
    assert_eq!(query(&store, r#"sum(x{n="1"})"#, 399_000), [format!("{{}} {}", 399f64.sqrt())]);
}

#[test]
fn collection_goes_on_when_the_clock_is_set_back() {
    let store = Store::new(1 << 20);
    let round = |time, text| {
        store.append(&node("a"), time, Some(text));
        store.finish_round(time);
        query(&store, "sum(x)", time)
    };
    assert_eq!(round(100 * MINUTE, "x 1"), ["{} 1"]);
    assert_eq!(round(100 * MINUTE, "x 2"), ["{} 1"]);
    assert_eq!(round(MINUTE, "x 3"), [""; 0]);
    assert_eq!(round(2 * MINUTE, "x 4"), ["{} 4"]);
}

#[test]
fn one_node_leaves_room_for_the_others() {
    const BUDGET: usize = 10 << 20;
    let store = Store::new(BUDGET);
    let flood = |job: &str, time| {
        let long = "a".repeat(1000);
        let line = |n| format!("# HELP {job}{n} {long}\n{job}{n}{{a=\"{long}\"}} 1\n");
        store.append(&node(job), time, Some(&(0..4000).map(line).collect::<String>()))
    };
    assert!(flood("agent", 0) > 2000 && flood("kubelet", 0) > 2000);
    assert!(store.bytes() < BUDGET / 5 * 2 + 20_000, "{}", store.bytes());
    let text: String = (0..5000).map(|n| format!("x{{n=\"{n}\"}} 1\n")).collect();
    assert_eq!(store.append(&node("b"), 0, Some(&text)), 0);

    // Series that have ended give their part of the share back.
    assert_eq!(store.append(&node("agent"), 60 * MINUTE, Some("y 1")), 1);
    store.finish_round(140 * MINUTE);
    assert_eq!(store.append(&node("agent"), 141 * MINUTE, Some("y 1")), 0);
}

/// A scrape with `count` series of about 1 KiB, which no other target has.
fn large_scrape(target: u32, count: u32) -> String {
    let long = "a".repeat(900);
    (0..count).map(|n| format!("t{target}{{a=\"{long}\",n=\"{n}\"}} 1\n")).collect()
}

#[test]
fn a_full_store_makes_room_for_a_small_target_and_gives_it_back() {
    const BUDGET: usize = 2 << 20;
    let store = Store::new(BUDGET);
    let large: Vec<String> = (0..4).map(|target| large_scrape(target, 900)).collect();
    let small: String = (0..1000).map(|n| format!("x{{n=\"{n}\"}} 1\n")).collect();
    let round = |time, large: &[String], small: Option<&str>| {
        for (target, text) in large.iter().enumerate() {
            store.append(&node(&target.to_string()), time, Some(text));
        }
        let dropped = store.append(&node("small"), time, small);
        store.finish_round(time);
        assert!(store.bytes() <= BUDGET, "{}", store.bytes());
        dropped
    };
    round(0, &large, None);
    round(1000, &large, None);
    round(2000, &large, Some(&small));
    for second in 3..6 {
        assert_eq!(round(second * 1000, &large, Some(&small)), 0, "at {second} s");
    }
    assert_eq!(query(&store, "count(x)", 5000), ["{} 1000"]);
    // The large ones have equal parts, whichever came first, and still report what they lose.
    assert_eq!(query(&store, "max(scrape_samples_dropped) < bool 700", 5000), ["{} 1"]);
    assert_eq!(query(&store, "count(scrape_samples_dropped > 550)", 5000), ["{} 4"]);

    for minute in [140, 141, 142] {
        round(minute * MINUTE, &large[..1], Some(&small));
    }
    assert_eq!(query(&store, "max(scrape_samples_dropped)", 142 * MINUTE), ["{} 0"]);
}

#[test]
fn a_target_with_many_changing_values_shortens_only_its_own_history() {
    const BUDGET: usize = 256 << 10;
    let store = Store::new(BUDGET);
    for round in 0..200u32 {
        let line = |series| format!("x{{n=\"{series}\"}} {}\n", f64::from(round * series).sqrt());
        let time = i64::from(round) * 1000;
        store.append(&node("large"), time, Some(&(0..500).map(line).collect::<String>()));
        store.append(&node("small"), time, Some(&line(2)));
        store.finish_round(time);
        assert!(store.bytes() <= BUDGET, "{}", store.bytes());
    }
    let samples = r#"count_over_time(x{n="2"}[1h])"#;
    assert_eq!(query(&store, &format!("{samples} == 200"), 199_000), [r#"{n="2", node="small"} 200"#]);
    assert_eq!(query(&store, &format!("count({samples} < 100)"), 199_000), ["{} 1"]);
}

#[test]
fn series_that_have_ended_are_dropped_before_current_ones() {
    let store = Store::new(64 << 10);
    let series =
        |name: &str, count| (0..count).map(|n| format!("{name}{{n=\"{n}\"}} 1\n")).collect::<String>();
    store.append(&node("a"), 0, Some(&(series("ended", 120) + &series("x", 80))));
    store.finish_round(0);
    for time in [1000, 2000] {
        store.append(&node("a"), time, Some(&series("x", 80)));
        store.append(&node("b"), time, Some(&series("y", 80)));
        store.finish_round(time);
    }
    assert_eq!(query(&store, "count(x) + count(y)", 2000), ["{} 160"]);
}
