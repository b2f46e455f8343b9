//! Proves that no acknowledged write is lost, over more writes than any history could hold.
//!
//! Each writer counts up in an object of its own, and makes every write conditional on the version of its last
//! acknowledged one. If that write were lost, the next would be a conflict that shows a lower count.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use litek8s_checker::history::{Answer, Request, Version};

use super::clients::{Endpoint, Objects};
use super::faults::Fault;
use super::{Arena, HEALING, agreement, shuffled};

/// The number of writers at each endpoint, in a short run and in a long one.
const WRITERS: (usize, usize) = (2, 16);
/// The pause after a request without a result, and after every request of a short run.
const PAUSE: Duration = Duration::from_millis(40);
/// How long writers have a whole cluster between two rounds of faults.
const CALM: Duration = Duration::from_secs(30);

#[derive(Default)]
struct Progress {
    acknowledged: AtomicU64,
    end: AtomicBool,
}

/// Writes during `faults`, such as data directories that lose files. With `writes` above zero, all faults are repeated until
/// that many writes were acknowledged.
pub(super) async fn check(arena: &Arena, faults: &[Fault], writes: u64, seed: u64) -> Result<()> {
    let objects = Objects { path: "/api/v1/namespaces/default/configmaps".to_owned(), clock: Instant::now() };
    let (count, pause) = if writes == 0 { (WRITERS.0, PAUSE) } else { (WRITERS.1, Duration::ZERO) };
    let progress = Arc::new(Progress::default());
    let endpoints = arena.servers.iter().chain([&arena.balanced]);
    let mut writers = Vec::new();
    for (number, at) in endpoints.flat_map(|at| std::iter::repeat_n(at, count)).enumerate() {
        let writer = Writer { objects: objects.clone(), at: at.clone(), key: format!("ledger-{number}") };
        let work = writer.on_thread(progress.clone(), pause);
        writers.push(if at.one_server { arena.inside.spawn(work) } else { tokio::spawn(work) });
    }
    let acknowledged = || progress.acknowledged.load(Ordering::Relaxed);
    let tormented = async {
        arena.torment(faults, &objects, count).await?;
        let mut round = seed;
        while acknowledged() < writes && !writers.iter().any(|writer| writer.is_finished()) {
            arena.torment(&[&shuffled(round)[..], faults].concat(), &objects, count).await?;
            let calm = Instant::now();
            while calm.elapsed() < CALM && acknowledged() < writes {
                tokio::time::sleep(PAUSE).await;
            }
            println!("{} of {writes} writes after {:.0?}", acknowledged(), objects.clock.elapsed());
            round = round.wrapping_add(1);
        }
        arena.leader().await
    };
    let tormented = tormented.await;
    progress.end.store(true, Ordering::Relaxed);
    // A fault that was not undone fails the writers too, so its error comes first.
    tormented?;
    for writer in writers {
        writer.await??;
    }
    println!("{} acknowledged writes in {:.0?}, none lost", acknowledged(), objects.clock.elapsed());
    agreement::check(arena).await
}

struct Writer {
    objects: Objects,
    at: Endpoint,
    key: String,
}

impl Writer {
    /// Counts on a blocking thread of the current runtime, which is in the runtime's network namespace.
    async fn on_thread(self, progress: Arc<Progress>, pause: Duration) -> Result<()> {
        let runtime = tokio::runtime::Handle::current();
        tokio::task::spawn_blocking(move || runtime.block_on(self.count(progress, pause))).await?
    }

    async fn count(self, progress: Arc<Progress>, pause: Duration) -> Result<()> {
        // The last count that is known to be stored, and its version.
        let (mut count, mut version) = (0_u64, None::<Version>);
        // Whether the next count may have been stored without an answer.
        let mut unsure = false;
        let (key, path, mut connection) = (&self.key, format!("{}/{}", self.objects.path, self.key), None);
        while !progress.end.load(Ordering::Relaxed) {
            let next = count + 1;
            let answer = match version {
                Some(version) => {
                    let metadata = format!(r#"{{"name":"{key}","resourceVersion":"{version}"}}"#);
                    let object = format!(r#"{{"metadata":{metadata},"data":{{"content":"{next}"}}}}"#);
                    self.at.put(&mut connection, &path, &object)
                }
                None => self.objects.ask(&self.at, key, &Request::Create(next.to_string())).await,
            };
            match answer {
                Answer::Done(new, _) => {
                    (count, version, unsure) = (count + 1, Some(new.context("no version")?), false);
                    progress.acknowledged.fetch_add(1, Ordering::Relaxed);
                    self.at.count_write();
                    std::thread::sleep(pause);
                }
                Answer::Conflict | Answer::Exists => {
                    let (found, at) = self.read().await?;
                    ensure!(
                        unsure && found == count + 1,
                        "{}: {count} was acknowledged, {found} is stored",
                        self.key
                    );
                    (count, version, unsure) = (found, Some(at), false);
                }
                Answer::NotFound => bail!("{}: {count} was acknowledged, and the object is gone", self.key),
                answer @ (Answer::Unknown | Answer::Refused) => {
                    unsure |= answer == Answer::Unknown;
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
        let (found, _) = self.read().await?;
        let possible = count..=count + u64::from(unsure);
        ensure!(possible.contains(&found), "{}: {count} was acknowledged, {found} is stored", self.key);
        Ok(())
    }

    /// The stored count and its version, by a linearizable read.
    async fn read(&self) -> Result<(u64, Version)> {
        let begun = Instant::now();
        loop {
            let answer = self.objects.ask(&self.at, &self.key, &Request::Get).await;
            if let Answer::Done(Some(version), Some(count)) = &answer {
                return Ok((count.parse()?, *version));
            }
            ensure!(answer != Answer::NotFound && begun.elapsed() < HEALING * 2, "{}: {answer:?}", self.key);
            tokio::time::sleep(PAUSE).await;
        }
    }
}
