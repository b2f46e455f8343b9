//! A single server whose disk is temporarily full, or that has no file descriptor left.

use std::sync::Arc;
use std::time::Duration;

use litek8s_store::{Command, Limits, Precondition};

use super::stalling::StallingDisk;
use super::{create, delete, in_memory, key, objects};
use crate::disk::{Disk, MemoryDisk};
use crate::error::DISK_FULL;
use crate::{Config, Flushing, ProposeError, Replica};

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_does_not_fill_the_memory() {
    let disk = StallingDisk::default();
    let config = Config {
        disk: Some(Arc::new(disk.clone())),
        segment_size: 4096,
        log_cache: 1000,
        snapshot_bytes: 10_000,
        patience: Duration::from_secs(3),
        ..Config::new("", "one")
    };
    let replica = Replica::open(config).await.unwrap();
    disk.fill(true);
    let names: Vec<String> = (0..100).map(|number| format!("n{number}")).collect();
    let writing = names.iter().map(|name| replica.propose(create(name), None));
    let answers = futures::future::join_all(writing).await;
    let refused = replica.propose(create("late"), None).await;
    assert_eq!(refused, Err(ProposeError::NotApplied(DISK_FULL.to_owned())));
    disk.fill(false);
    let written = async { while replica.propose(create("after"), None).await.is_err() {} };
    tokio::time::timeout(Duration::from_secs(60), written).await.unwrap();
    let found = objects(&replica.view());
    assert!(found.contains_key("after") && !found.contains_key("late"));
    for (name, answer) in names.iter().zip(answers) {
        let refused = matches!(answer, Err(ProposeError::NotApplied(_)));
        assert_eq!(found.contains_key(name), !refused, "{name}: {answer:?}");
    }
    replica.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_system_that_copies_is_written_again_when_it_has_room() {
    let disk = StallingDisk::copying();
    let config = Config { disk: Some(Arc::new(disk.clone())), ..Config::new("", "one") };
    let replica = Replica::open(config).await.unwrap();
    disk.fill(true);
    let room = async {
        while !replica.status().full && replica.status().failure.is_none() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        disk.fill(false);
    };
    let (written, ()) = tokio::join!(replica.propose(create("a"), None), room);
    written.unwrap().into_object().unwrap();
    assert_eq!((replica.status().full, replica.status().failure), (false, None));
    replica.stop().await;
}

/// A server on a disk of 256 KiB, in virtual time.
async fn on_small_disk() -> (MemoryDisk, Replica) {
    on_small_disk_with(Limits::default()).await
}

async fn on_small_disk_with(history: Limits) -> (MemoryDisk, Replica) {
    let disk = MemoryDisk::new();
    disk.limit(256 << 10);
    let config = Config {
        flushing: Flushing::Task,
        segment_size: 16 << 10,
        snapshot_entries: 1_000_000,
        history,
        ..in_memory(&disk)
    };
    let replica = Replica::open(config).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    (disk, replica)
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_something_else_fills_still_takes_deletions() {
    let (disk, replica) = on_small_disk().await;
    for number in 0..60 {
        replica.propose(create(&format!("n{number}")), None).await.unwrap();
    }
    disk.fill(0);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(replica.propose(create("more"), None).await.unwrap_err().is_out_of_space());
    for number in 0..60 {
        replica.propose(delete(&format!("n{number}")), None).await.unwrap().into_object().unwrap();
    }
    disk.free();
    tokio::time::sleep(Duration::from_secs(2)).await;
    replica.propose(create("more"), None).await.unwrap();
    assert_eq!(disk.list().unwrap().iter().filter(|name| name.starts_with("reserve-")).count(), 4);
    replica.stop().await;
}

#[tokio::test(start_paused = true)]
async fn small_updates_do_not_take_the_room_for_deletions() {
    // A snapshot has the end of the history, which by default is larger than this disk.
    let (_disk, replica) = on_small_disk_with(Limits { bytes: 2 << 10, ..Limits::default() }).await;
    let propose = async |command| {
        tokio::time::sleep(Duration::from_millis(100)).await;
        replica.propose(command, None).await
    };
    let resize = |name: &str, size| Command::Update {
        key: key(name),
        object: format!(r#"{{"metadata":{{"name":"{name}","uid":"{name}"}},"x":"{}"}}"#, "x".repeat(size))
            .into(),
        precondition: Precondition::default(),
        claims: Vec::new(),
    };
    let names: Vec<String> = (0..60).map(|number| format!("n{number}")).collect();
    for name in &names {
        propose(create(name)).await.unwrap();
    }
    // Together these would be twice the disk, and none adds more than 500 bytes.
    let mut refused = 0;
    for _ in 0..20 {
        for name in &names {
            let size = replica.view().get(&key(name)).unwrap().json.len() + 400;
            if let Err(error) = propose(resize(name, size)).await {
                assert!(error.is_out_of_space(), "{error}");
                refused += 1;
            }
        }
    }
    assert!(refused > 0);
    // The log goes on: these are more bytes than the disk has, too.
    let size = replica.view().get(&key("n0")).unwrap().json.len() - 100;
    for _ in 0..(256 << 10) / size {
        propose(resize("n0", size)).await.unwrap().into_object().unwrap();
    }
    for name in &names {
        propose(delete(name)).await.unwrap().into_object().unwrap();
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    propose(create("more")).await.unwrap();
    replica.stop().await;
}

#[tokio::test(start_paused = true)]
async fn deleting_objects_gives_their_room_back() {
    let (_disk, replica) = on_small_disk().await;
    let mut counts = Vec::new();
    for round in 0..3 {
        let mut names = Vec::new();
        for name in (0..100).map(|number| format!("r{round}n{number}")) {
            let object = format!(r#"{{"metadata":{{"uid":"{name}"}},"x":"{}"}}"#, "x".repeat(3000)).into();
            tokio::time::sleep(Duration::from_millis(100)).await;
            match replica.propose(Command::Create { key: key(&name), object, claims: Vec::new() }, None).await
            {
                Ok(_) => names.push(name),
                Err(error) => assert!(error.is_out_of_space(), "{error}"),
            }
        }
        for name in &names {
            replica.propose(delete(name), None).await.unwrap().into_object().unwrap();
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        counts.push(names.len());
    }
    assert!((8..40).contains(&counts[0]) && counts.iter().all(|it| it * 4 >= counts[0] * 3), "{counts:?}");
    replica.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_lack_of_file_descriptors_is_waited_out() {
    let (disk, replica) = on_small_disk().await;
    disk.limit(4 << 20);
    disk.exhaust_descriptors(true);
    let writing = async {
        for number in 0..100 {
            replica.propose(create(&format!("n{number}")), None).await.unwrap();
        }
    };
    let relief = async {
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert!(replica.disk_status().blocked.is_some_and(|error| error.contains("Too many open files")));
        disk.exhaust_descriptors(false);
    };
    tokio::join!(writing, relief);
    assert_eq!((replica.view().revision(), replica.status().failure), (100, None));
    replica.stop().await;
}
