//! Gives Debian's Prometheus and our store the same samples, and compares the answers to each line of `queries.txt`.

mod prometheus;

use std::collections::{BTreeMap, BTreeSet};

use litek8s_promql::Labels;
use serde_json::Value;

use super::*;
use prometheus::Prometheus;

/// The time of the first scrape, in seconds. It is no multiple of a minute.
const START: i64 = 1_700_000_010;
const ROUNDS: i32 = 80;
/// The value with which Prometheus marks the end of a series.
const STALE: u64 = 0x7ff0_0000_0000_0002;

type Exposed = Vec<(&'static str, Vec<(&'static str, String)>, f64)>;

/// What the target number `node` exposes in a round: counters with resets, gauges with gaps, histograms, and values that
/// are no numbers.
fn exposed(node: i32, round: i32) -> Exposed {
    let (n, r) = (f64::from(node), f64::from(round));
    let mut all = Exposed::new();
    let mut add = |name, labels: &[(&'static str, &str)], value| {
        all.push((name, labels.iter().map(|(name, value)| (*name, (*value).to_owned())).collect(), value));
    };
    for (code, speed) in [("200", 7.0), ("404", 0.4), ("500", 0.03)] {
        let since_reset = f64::from(round % (23 + 30 * node));
        add("requests_total", &[("code", code)], (since_reset.powf(1.3) * speed * (n + 1.0)).floor());
    }
    add("cpu_seconds_total", &[], 100.0 * n + r * 0.731 + (r / 3.0).sin() * 0.2);
    add("temperature", &[("room", "a")], 20.0 * (r / 7.0 + n).sin() + n / 7.0);
    if (round + 3 * node) % 17 > 3 {
        add("temperature", &[("room", "b")], 25.0 * (r / 5.0 + 2.0 * n + 0.5).cos());
    }
    add("level", &[], f64::from((round / 6 + node) % 3));
    add("info", &[("version", if round < 40 { "v1.2" } else { "v2.0" })], 1.0);
    if (30..50).contains(&round) {
        add("late_total", &[], (r - 30.0) * 5.0 + 40.0 * n);
    }
    let odd = [1.5, f64::NAN, -2.5, f64::INFINITY, 0.0, f64::NEG_INFINITY, 1e-9];
    add("odd", &[], odd[usize::try_from(round / 4 + node).unwrap() % odd.len()]);
    let mut count = 0.0;
    for (bound, share) in [("0.1", 5.0), ("0.5", 3.0 + n), ("1", 0.0), ("2.5", r / 40.0), ("+Inf", 0.3 * n)] {
        count += (r * share).floor();
        add("latency_bucket", &[("le", bound)], count);
    }
    for (bound, count) in [("-1", 2.0), ("1", 4.0), ("1.0", 3.0), ("2", 5.0), ("x", 1.0), ("+Inf", 9.0 + n)] {
        add("crooked_bucket", &[("le", bound)], count);
    }
    all
}

/// Scrapes three targets. Returns the same samples as Prometheus' scraper would store them.
fn fill(store: &Store) -> BTreeMap<Labels, Vec<(i64, u64)>> {
    let mut samples = BTreeMap::<Labels, Vec<(i64, u64)>>::new();
    for (node, name) in (0..).zip(["n0", "n1", "n2"]) {
        let target: Labels =
            [("node", name), ("zone", if node == 0 { "east" } else { "west" })].into_iter().collect();
        let mut before = BTreeSet::new();
        // The last target falls silent without stale markers, and has irregular times.
        for round in 0..if node == 2 { 45 } else { ROUNDS } {
            let time =
                START * 1000 + i64::from(round * 15_000 + if node == 2 { round * 7919 % 4000 } else { 0 });
            let failed = node == 1 && (20..23).contains(&round);
            let (mut text, mut present) = (String::new(), BTreeSet::new());
            for (metric, own, value) in if failed { Vec::new() } else { exposed(node, round) } {
                let written: Vec<String> =
                    own.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
                text += &format!("{metric}{{{}}} {value}\n", written.join(","));
                let own = own.iter().map(|(name, value)| (*name, value.as_str()));
                let labels: Labels = own.chain(target.iter()).chain([("__name__", metric)]).collect();
                samples.entry(labels.clone()).or_default().push((time, value.to_bits()));
                present.insert(labels);
            }
            assert_eq!(store.append(&target, time, (!failed).then_some(text.as_str())), 0);
            for ended in before.difference(&present) {
                samples.get_mut(ended).unwrap().push((time, STALE));
            }
            before = present;
        }
    }
    samples
}

/// Whether two answers are the same, but for the rounding of values.
fn same(ours: &Value, theirs: &Value) -> bool {
    match (ours, theirs) {
        (Value::Array(ours), Value::Array(theirs)) => match (&ours[..], &theirs[..]) {
            (
                [Value::Number(our_time), Value::String(ours)],
                [Value::Number(time), Value::String(theirs)],
            ) => {
                let close = |(ours, theirs): (f64, f64)| {
                    ours == theirs
                        || (theirs.is_finite() && (ours - theirs).abs() <= 1e-9 * theirs.abs() + 1e-12)
                };
                our_time.as_f64() == time.as_f64()
                    && (ours == theirs || ours.parse().ok().zip(theirs.parse().ok()).is_some_and(close))
            }
            _ => {
                ours.len() == theirs.len() && ours.iter().zip(theirs).all(|(ours, theirs)| same(ours, theirs))
            }
        },
        (Value::Object(ours), Value::Object(theirs)) => {
            ours.len() == theirs.len()
                && ours.iter().all(|(key, ours)| theirs.get(key).is_some_and(|v| same(ours, v)))
        }
        _ => ours == theirs,
    }
}

/// The data or the type of the error. Series are sorted, unless the query gives them an order.
fn outcome(query: &str, mut answer: Value) -> Value {
    let ordered = query.starts_with("sort");
    if let Some(all) = answer["data"]["result"].as_array_mut().filter(|_| !ordered) {
        all.sort_by_cached_key(|series| series["metric"].to_string());
    }
    answer[if answer["status"] == "success" { "data" } else { "errorType" }].clone()
}

#[tokio::test]
async fn answers_are_those_of_prometheus() {
    let store = Arc::new(Store::new(20 << 20));
    let prometheus = Prometheus::start();
    prometheus.write(&fill(&store));
    let api = QueryApi::new(store);
    let mut requests = vec![
        ("query_range", format!("start={}&end={}&step=35", START - 70, START + 1600)),
        // These steps fall on scrapes, so both ends of ranges and of the lookback count.
        ("query_range", format!("start={START}&end={}&step=45", START + 1530)),
    ];
    requests
        .extend([0.0, 315.0, 607.5, 1185.0].map(|after| ("query", format!("time={}", START as f64 + after))));

    let mut differences = Vec::new();
    let lines = include_str!("differential/queries.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (mark, query) = line.split_at(if line.starts_with(['!', '?']) { 1 } else { 0 });
        let encoded: String = form_urlencoded::byte_serialize(query.as_bytes()).collect();
        let (mut had_error, mut had_result) = (false, false);
        for (endpoint, times) in &requests {
            let path = format!("{endpoint}?{times}&query={encoded}");
            let theirs = outcome(query, prometheus.get(&format!("/api/v1/{path}")));
            let request = Request::get(format!("{API_PATH}{path}")).body(Bytes::new()).unwrap();
            let ours = outcome(
                query,
                serde_json::from_slice(api.answer(request, 0, Vec::new()).await.body()).unwrap(),
            );
            had_error |= theirs.is_string();
            had_result |= theirs["result"].as_array().is_some_and(|result| !result.is_empty());
            if !same(&ours, &theirs) {
                differences.push(format!("{query} at {times}\n  ours:   {ours}\n  theirs: {theirs}"));
                break;
            }
        }
        // A line with a mistake would agree and show nothing.
        let as_marked = if mark == "!" { had_error } else { had_result == mark.is_empty() };
        if !as_marked {
            differences.push(format!("{line}: Prometheus' answers are not as the line is marked"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
