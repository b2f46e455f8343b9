//! The small languages in objects, queries and metrics. The first byte chooses one.
#![no_main]

use std::cell::Cell;
use std::sync::LazyLock;

use jiff::Timestamp;
use litek8s_machinery::jsonpath::JsonPath;
use litek8s_machinery::selector::{FieldSelector, LabelSelector};
use litek8s_machinery::{cron, duration, pattern, quantity};
use litek8s_promql::{Labels, Query, Store};
use serde_json::json;

const MINUTE: i64 = 60_000;
static STORE: LazyLock<Store> = LazyLock::new(|| {
    scraped("a{x=\"a\"} 1\na{x=\"b\"} NaN\nb_bucket{x=\"a\",le=\"1\"} 2\nb_bucket{x=\"a\",le=\"+Inf\"} 3\n")
});

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    parse(input);
});

fn parse(input: &[u8]) -> Option<()> {
    let (language, text) = input.split_first()?;
    let text = str::from_utf8(text).ok()?;
    match language {
        0 => {
            let selector = LabelSelector::parse(text).ok()?;
            assert_eq!(LabelSelector::parse(&selector.to_string()).unwrap(), selector);
        }
        1 => {
            let selector = FieldSelector::parse(text).ok()?;
            assert_eq!(FieldSelector::parse(&selector.to_string()).unwrap(), selector);
        }
        2 => drop(
            JsonPath::parse(text)
                .ok()?
                .find(&json!({"items": [{"type": "Ready", "values": [1, 2.5, null]}]})),
        ),
        3 => assert_eq!(quantity::nanos(text), quantity::nanos(&quantity::canonical(text)?)),
        4 => {
            let schedule = cron::Schedule::parse(text, cron::zone(None).ok()?).ok()?;
            let next = schedule.next(Timestamp::UNIX_EPOCH)?;
            assert!(next > Timestamp::UNIX_EPOCH);
            schedule.latest(Timestamp::UNIX_EPOCH, next);
        }
        5 => {
            let _ = (
                duration::parse_format(text),
                litek8s_promql::parse_duration(text),
                pattern::translated(text),
            );
            duration::format(duration::parse(text)?);
        }
        6 => {
            // Stands for the server's deadline.
            let polls = Cell::new(0);
            Query::parse(text)
                .ok()?
                .instant(&STORE, 3 * MINUTE, &|| polls.replace(polls.get() + 1) > 100)
                .ok()?;
        }
        7 => drop(scraped(text)),
        _ => {}
    }
    Some(())
}

fn scraped(exposition: &str) -> Store {
    let store = Store::new(1 << 20);
    for time in [MINUTE, 2 * MINUTE, 3 * MINUTE] {
        store.append(&Labels::default(), time, Some(exposition));
        store.finish_round(time);
    }
    store
}
