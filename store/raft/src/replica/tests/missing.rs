//! A single server of whose directory a file is missing or is an older copy.

use super::*;

/// Writes objects until there are several segments and, with `purged`, a snapshot that the log depends on.
async fn write(disk: &MemoryDisk, range: std::ops::Range<u64>, purged: bool) {
    let snapshot_entries = if purged { 100 } else { 1_000_000 };
    let replica = Replica::open(Config { snapshot_entries, ..in_memory(disk) }).await.unwrap();
    for number in range {
        replica.propose(create(&format!("n{number}")), None).await.unwrap();
        tokio::task::yield_now().await;
    }
    replica.stop().await;
}

/// Opens a damaged copy. It either has all `objects`, or is refused as damaged, again and again.
async fn is_refused(disk: &MemoryDisk, objects: u64, what: &str) -> bool {
    for _ in 0..2 {
        match Replica::open(in_memory(disk)).await {
            Ok(replica) => {
                assert_eq!(replica.view().revision(), objects, "{what}");
                replica.stop().await;
                return false;
            }
            Err(error) => assert!(error.wants_to_join_anew(), "{what}: {error:?}"),
        }
    }
    true
}

#[tokio::test]
async fn no_missing_or_older_file_loses_a_write_in_silence() {
    for (purged, before, objects) in [(false, 30, 90), (true, 350, 720)] {
        let disk = MemoryDisk::new();
        write(&disk, 0..before, purged).await;
        let older = disk.crashed(Crash::Keep);
        write(&disk, before..objects, purged).await;
        for name in disk.list().unwrap().into_iter().filter(|name| !name.ends_with(".tmp")) {
            let copy = disk.crashed(Crash::Keep);
            copy.remove(&name).unwrap();
            let refused = is_refused(&copy, objects, &format!("without {name}")).await;
            assert_eq!(refused, !name.starts_with("end-"), "without {name}");
            if let Some(bytes) = older.read(&name).ok().filter(|bytes| *bytes != disk.read(&name).unwrap()) {
                let copy = disk.crashed(Crash::Keep);
                copy.replace(&name, &bytes).unwrap();
                assert!(is_refused(&copy, objects, &format!("an older {name}")).await, "an older {name}");
            }
        }
    }
}

#[tokio::test]
async fn a_directory_with_nothing_but_its_identity_is_no_new_one() {
    let disk = MemoryDisk::new();
    write(&disk, 0..3, false).await;
    disk.list()
        .unwrap()
        .iter()
        .filter(|name| *name != "identity")
        .for_each(|name| disk.remove(name).unwrap());
    assert!(is_refused(&disk, 3, "only an identity").await);
}

#[tokio::test]
async fn damage_to_the_last_write_before_a_stop_is_no_torn_write() {
    let disk = MemoryDisk::new();
    write(&disk, 0..3, false).await;
    let name = "log-0000000000000001.seg";
    disk.flip(name, disk.read(name).unwrap().iter().rposition(|byte| *byte != 0).unwrap());
    assert!(is_refused(&disk, 3, "a damaged last record").await);
}
