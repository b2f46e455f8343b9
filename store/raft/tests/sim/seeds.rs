//! Runs many seeds, each in a process of its own, and prints how to repeat one that fails.

use std::process::{Command, Output};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The environment variable with the only seed that this process has to run.
const ALONE: &str = "LITEK8S_SIM_SEED";
/// The environment variable with the number of seeds to run.
const COUNT: &str = "LITEK8S_SIM_SEEDS";
/// The environment variable with the first seed.
const FIRST: &str = "LITEK8S_SIM_FIRST";
/// The environment variable that also prints the history of successful runs.
const FACTS: &str = "LITEK8S_SIM_FACTS";

/// The default number of seeds; it takes about a minute of one core.
const DEFAULT: u64 = 20;
/// A guard against a task that never sleeps, which stops the virtual time. A seed takes seconds.
const TIMEOUT: Duration = Duration::from_secs(240);

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap())
}

fn run(seed: u64) -> Output {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "seeds::one_seed", "--nocapture"])
        .env(ALONE, seed.to_string())
        .output()
        .unwrap()
}

/// The outcome of a seed: a checksum of its history or, if it failed, the reason.
fn verdict(seed: u64) -> Result<String, String> {
    let output = run(seed);
    let printed = String::from_utf8_lossy(&output.stdout);
    let facts = printed.lines().find_map(|line| line.split_once("facts ")).map(|(_, facts)| facts.to_owned());
    let failed = || {
        let told = String::from_utf8_lossy(&output.stderr);
        let told = told.split_once("VIOLATED").map_or(told.as_ref(), |(_, told)| told);
        format!("seed {seed}: {}\n    make sim SEED={seed}", told.trim())
    };
    facts.filter(|_| output.status.success()).ok_or_else(failed)
}

#[test]
fn one_seed() {
    let Some(seed) = number(ALONE) else { return };
    std::thread::spawn(|| {
        std::thread::sleep(TIMEOUT);
        eprintln!("VIOLATED no end after {TIMEOUT:?} of real time: a task may be in a busy loop");
        std::process::exit(1);
    });
    // A new thread, so that the keys of its hash maps do not depend on what ran before.
    let ended = std::thread::spawn(move || crate::simulate(seed)).join().unwrap();
    let show = number(FACTS).is_some();
    match ended {
        Ok(history) => {
            let text = history.text();
            if show {
                println!("{text}");
            }
            println!("seed {seed}: facts {} {:08x}", text.lines().count(), crc32c::crc32c(text.as_bytes()));
        }
        Err((violations, history)) => {
            if show {
                println!("{}", history.text());
            }
            eprintln!("VIOLATED {violations}");
            std::process::exit(1);
        }
    }
}

#[test]
fn every_seed_keeps_the_invariants() {
    if number(ALONE).is_some() {
        return;
    }
    let first = number(FIRST).unwrap_or(1);
    let end = first + number(COUNT).unwrap_or(DEFAULT);
    let (next, failures) = (AtomicU64::new(first), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= end {
                        return;
                    }
                    if let Err(failure) = verdict(seed) {
                        eprintln!("{failure}");
                        failures.lock().unwrap().push(seed);
                    }
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{} of {} seeds failed: {failures:?}", failures.len(), end - first);
}

/// In these seeds the leader's disk stalls while no other server can take over.
#[test]
fn a_stalled_leader_without_a_successor_sleeps_between_attempts() {
    for seed in [1_798_740_752, 1_798_741_520] {
        verdict(seed).unwrap();
    }
}

/// In this seed a second failure is injected into a disk that has failed.
#[test]
fn a_failed_disk_stays_failed() {
    verdict(1_799_059_929).unwrap();
}

/// In this seed a server has to write at its start, on a disk without a free byte.
#[test]
fn a_start_on_a_full_disk_continues_when_there_is_space() {
    verdict(1_799_086_360).unwrap();
}

#[test]
fn a_seed_is_all_there_is_to_a_run() {
    if number(ALONE).is_some() {
        return;
    }
    for seed in [1, 2, 3] {
        assert_eq!(verdict(seed), verdict(seed));
    }
}
