//! Recovery of a single server from a lost quorum, interrupted at every operation of the disk.

use std::collections::BTreeSet;

use openraft::BasicNode;

use super::*;
use crate::Remains;

/// The disk of a server that has one other member, a learner.
async fn written() -> MemoryDisk {
    let disk = MemoryDisk::new();
    let replica = Replica::open(in_memory(&disk)).await.unwrap();
    let other = BasicNode { addr: "two a2".to_owned() };
    replica.inner.raft.add_learner(2, other, false).await.unwrap();
    for number in 0..20 {
        replica.propose(create(&format!("n{number}")), None).await.unwrap();
        tokio::task::yield_now().await;
    }
    replica.stop().await;
    disk
}

#[tokio::test]
async fn a_recovery_that_is_interrupted_is_done_again() {
    let whole = written().await;
    let before = whole.operations();
    Remains::read(in_memory(&whole)).unwrap().go_on_alone(|_| Vec::new()).unwrap();
    let total = whole.operations() - before;
    let mut seen = BTreeSet::new();
    for at in 0..total {
        let disk = written().await;
        let old = Remains::read(in_memory(&disk)).unwrap().cluster();
        disk.fail_at(disk.operations() + at);
        let done = Remains::read(in_memory(&disk)).and_then(|remains| remains.go_on_alone(|_| Vec::new()));
        for crash in [Crash::Lose, Crash::Keep, Crash::Tear(at)] {
            let disk = disk.crashed(crash);
            let found = Remains::read(in_memory(&disk)).unwrap();
            let (same, members) = (found.cluster() == old, found.members().len());
            assert!(!same || members == 2, "alone under the old number: {crash:?} at {at}");
            assert!(done.is_err() || members == 1, "{crash:?} at {at}");
            seen.insert((same, members));
            let summary = found.go_on_alone(|_| Vec::new()).unwrap();
            assert!(summary.revision > 1_000_000_000 && summary.objects == 20, "{summary:?}");
            let replica = Replica::open(in_memory(&disk)).await.unwrap();
            assert_eq!(replica.members().len(), 1);
            replica.propose(create("after"), None).await.unwrap();
            replica.stop().await;
        }
    }
    assert_eq!(seen, BTreeSet::from([(true, 2), (false, 2), (false, 1)]), "every way there is");
}
