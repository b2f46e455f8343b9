//! What remains after a replica has stopped.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::create;
use super::stalling::StallingDisk;
use crate::disk::Disk;
use crate::{Config, Replica};

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_into_a_directory_that_is_free() {
    let disk = StallingDisk::default();
    let config = Config { disk: Some(Arc::new(disk.clone())), ..Config::new("", "one") };
    let replica = Replica::open(config).await.unwrap();
    replica.propose(create("a"), None).await.unwrap();
    let unfinished = || disk.list().unwrap().iter().any(|name| name == "snapshot.tmp");
    disk.stall(true);
    replica.snapshot().await.unwrap();
    while !unfinished() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    // The disk answers only after the rest of the replica has stopped.
    let answering = disk.clone();
    let later = tokio::spawn(async move {
        tokio::time::sleep(Duration::from_millis(500)).await;
        answering.stall(false);
    });
    replica.stop().await;
    assert!(!unfinished(), "the next owner of the directory could meet it");
    later.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_stopped_as_it_is_superseded_remembers_that() {
    let disk = StallingDisk::default();
    let config = Config { disk: Some(Arc::new(disk.clone())), ..Config::new("", "one") };
    let replica = Replica::open(config.clone()).await.unwrap();
    replica.propose(create("a"), None).await.unwrap();
    disk.stall(true);
    replica.inner.network.superseded.send_replace(Some(SystemTime::now()));
    let superseded = async {
        while !replica.status().superseded {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), superseded).await.unwrap();
    let mut stop = std::pin::pin!(replica.stop());
    let early = tokio::time::timeout(Duration::from_millis(500), &mut stop).await;
    disk.stall(false);
    assert!(early.is_err(), "the directory was released during a write");
    stop.await;
    assert!(Replica::open(config).await.err().unwrap().wants_to_join_anew());
}
