//! Two hours of a cluster of three servers and ten nodes fit into 20 MiB, by the count of the allocator.
//!
//! The model has the shapes of the real metrics. It is a busy cluster: each node has 30 pods, whose usage changes with
//! every scrape, and a pod is replaced every 15 s.

#![expect(unsafe_code, reason = "an allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::fmt::Write;
use std::sync::atomic::{AtomicUsize, Ordering};

use litek8s_promql::{Labels, Query, RETENTION, Store, Value};

const BUDGET: usize = 20 << 20;
const INTERVAL: i64 = 15_000;

/// The bytes that are allocated, each block rounded up as allocators do.
static ALLOCATED: AtomicUsize = AtomicUsize::new(0);

struct Counting;

// SAFETY: every call is passed on unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.fetch_add(layout.size().next_multiple_of(16), Ordering::Relaxed);
        // SAFETY: the caller's promise.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size().next_multiple_of(16), Ordering::Relaxed);
        // SAFETY: the caller's promise.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Xorshift.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % limit
    }
}

enum Kind {
    Constant,
    /// Grows by up to this much in a scrape.
    Counter(u64),
    /// Seconds that grow by nanoseconds.
    Seconds,
    /// Bytes that change by pages.
    Memory,
    /// Has this many buckets, and observations in one of so many scrapes.
    Histogram(usize, u64),
}

struct Metric {
    name: &'static str,
    labels: String,
    kind: Kind,
    value: u64,
    buckets: Vec<u64>,
    /// Its lines; they are written again only when they change.
    text: String,
}

impl Metric {
    fn new(name: &'static str, labels: String, kind: Kind) -> Self {
        Self { name, labels, kind, value: 50_000_000, buckets: Vec::new(), text: String::new() }
    }

    fn advance(&mut self, random: &mut Random) -> std::fmt::Result {
        let Self { name, labels, kind, value, buckets, text } = self;
        let idle = match kind {
            Kind::Constant => true,
            Kind::Histogram(_, rarity) => random.below(*rarity) > 0,
            Kind::Counter(_) | Kind::Seconds | Kind::Memory => false,
        };
        if idle && !text.is_empty() {
            return Ok(());
        }
        text.clear();
        match kind {
            Kind::Constant => {}
            Kind::Counter(most) => *value += random.below(*most),
            Kind::Memory => *value = *value + 4096 * random.below(100) - 4096 * 49,
            Kind::Seconds => {
                *value += random.below(2_000_000_000);
                return writeln!(text, "{name}{{{labels}}} {}", *value as f64 / 1e9);
            }
            Kind::Histogram(count, _) => {
                buckets.resize(*count, 0);
                *value += random.below(20_000_000);
                let mut observed = 1 + random.below(20);
                for (bound, bucket) in buckets.iter_mut().enumerate() {
                    observed += if bound < 3 { random.below(4) } else { 0 };
                    *bucket += observed;
                    writeln!(text, "{name}_bucket{{le=\"{bound}.05\",{labels}}} {bucket}")?;
                }
                writeln!(text, "{name}_count{{{labels}}} {}", buckets[*count - 1])?;
                return writeln!(text, "{name}_sum{{{labels}}} {}", *value as f64 / 1e9);
            }
        }
        writeln!(text, "{name}{{{labels}}} {value}")
    }
}

/// 150 kinds of requests, of which 20 are made all the time and the others every ten minutes.
fn server() -> Vec<Metric> {
    let mut all = Vec::new();
    for kind in 0..150 {
        let labels = format!(
            "verb=\"LIST\",group=\"discovery.k8s.io\",version=\"v1\",resource=\"resources-{kind}\",subresource=\"\",\
             scope=\"namespace\",component=\"apiserver\",dry_run=\"\""
        );
        let rarity = if kind < 20 { 1 } else { 40 };
        let requests = if kind < 20 { Kind::Counter(30) } else { Kind::Constant };
        all.push(Metric::new("apiserver_request_total", format!("{labels},code=\"200\""), requests));
        all.push(Metric::new(
            "apiserver_request_duration_seconds",
            labels.clone(),
            Kind::Histogram(24, rarity),
        ));
        if kind % 2 == 0 {
            all.push(Metric::new("apiserver_response_sizes", labels, Kind::Histogram(8, rarity)));
        }
    }
    for step in 0..100 {
        let labels =
            format!("name=\"Plugin{step}\",operation=\"CREATE\",rejected=\"false\",type=\"validate\"");
        let kind = Kind::Histogram(8, if step < 20 { 1 } else { 40 });
        all.push(Metric::new("apiserver_admission_controller_admission_duration_seconds", labels, kind));
    }
    all.extend(others(300, 30));
    all
}

fn others(constants: u32, counters: u32) -> impl Iterator<Item = Metric> {
    (0..constants + counters).map(move |at| {
        let kind = if at < counters { Kind::Counter(1000) } else { Kind::Constant };
        Metric::new("litek8s_other_things_total", format!("reason=\"reason-{at}\""), kind)
    })
}

fn agent() -> Vec<Metric> {
    let mut all: Vec<Metric> = others(40, 10).collect();
    for peer in 0..9 {
        let kinds = [
            ("litek8s_overlay_peer_direct", Kind::Constant),
            ("litek8s_overlay_peer_rtt_milliseconds", Kind::Seconds),
            ("litek8s_overlay_peer_last_handshake_age_seconds", Kind::Seconds),
            ("litek8s_overlay_peer_receive_bytes_total", Kind::Counter(50_000_000)),
            ("litek8s_overlay_peer_transmit_bytes_total", Kind::Counter(50_000_000)),
        ];
        all.extend(kinds.map(|(name, kind)| Metric::new(name, format!("peer=\"node-{peer}\""), kind)));
    }
    let passes =
        ["litek8s_agent_pass_seconds", "litek8s_proxy_sync_duration_seconds", "litek8s_policy_sync_seconds"];
    all.extend(passes.map(|name| Metric::new(name, String::new(), Kind::Histogram(14, 2))));
    all
}

fn pod(number: i64) -> [Metric; 5] {
    let pod = format!("namespace=\"production\",pod=\"storefront-7d9f8b6c5d-{number:05}\"");
    let container = format!("container=\"application\",{pod}");
    [
        Metric::new("pod_cpu_usage_seconds_total", pod.clone(), Kind::Seconds),
        Metric::new("pod_memory_working_set_bytes", pod, Kind::Memory),
        Metric::new("container_cpu_usage_seconds_total", container.clone(), Kind::Seconds),
        Metric::new("container_memory_working_set_bytes", container.clone(), Kind::Memory),
        Metric::new("container_start_time_seconds", container, Kind::Constant),
    ]
}

#[test]
fn two_hours_of_ten_nodes_fit_into_20_mib() {
    let before = ALLOCATED.load(Ordering::Relaxed);
    let store = Store::new(BUDGET);
    let target = |job: &str, number: i64| -> Labels {
        [("job", job), ("instance", number.to_string().as_str())].into_iter().collect()
    };
    let mut targets: Vec<(Labels, Vec<Metric>)> = Vec::new();
    targets.extend(
        (0..10).map(|node| (target("kubelet", node), (node * 30..node * 30 + 30).flat_map(pod).collect())),
    );
    targets.extend((0..10).map(|node| (target("agent", node), agent())));
    targets.extend((0..3).map(|number| (target("apiserver", number), server())));

    // The store is fullest just before it first drops samples, ten minutes after the two hours.
    let (mut random, rounds) = (Random(1), (RETENTION + 600_000) / INTERVAL);
    for round in 0..=rounds {
        let pods = &mut targets[usize::try_from(round % 10).unwrap()].1;
        pods.drain(..5);
        pods.extend(pod(300 + round));
        for (labels, metrics) in &mut targets {
            let mut text = String::new();
            for metric in metrics {
                metric.advance(&mut random).unwrap();
                text += &metric.text;
            }
            assert_eq!(store.append(labels, round * INTERVAL, Some(&text)), 0);
        }
        store.finish_round(round * INTERVAL);
    }
    drop(targets);

    let allocated = ALLOCATED.load(Ordering::Relaxed) - before;
    let summary =
        format!("{} series: {allocated} bytes allocated, {} counted", store.series(), store.bytes());
    println!("{summary}");
    assert!(allocated <= store.bytes() && store.bytes() <= BUDGET, "{summary}");
    let all_samples = Query::parse("min(count_over_time(apiserver_request_total[3h]))").unwrap();
    let expected = Value::Vector(vec![(Labels::default(), (rounds + 1) as f64)]);
    assert_eq!(all_samples.instant(&store, rounds * INTERVAL, &|| false).unwrap(), expected, "{summary}");
}
