//! Reads of old log entries from a disk that does not answer.

use std::sync::Arc;

use super::stalling::StallingDisk;
use crate::config::{Flushing, MonotonicClock};
use crate::log::{Kind, Log, LogOptions, Position, Record};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn who_reads_an_old_entry_holds_up_no_other_task() {
    let disk = StallingDisk::default();
    let options = LogOptions { segment_size: 4096, cache: 0, flushing: Flushing::Inline };
    let log = Log::open(Arc::new(disk.clone()), Arc::new(MonotonicClock::default()), &options).unwrap();
    let position = Position { term: 1, index: 0 };
    let entry = Record { kind: Kind::Command, position, payload: vec![1, 2, 3].into() };
    log.append(vec![entry.clone()], Box::new(|result| result.unwrap())).unwrap();
    disk.stall_reads(true);
    let reading = tokio::spawn(async move { log.read(0..1) });
    // The runtime has a single thread for both tasks.
    tokio::spawn(async move { disk.stall_reads(false) }).await.unwrap();
    assert_eq!(reading.await.unwrap().unwrap(), [entry]);
}
