//! When runs begin, and what they include.

use litek8s_crds::backup::{ANNOTATION_BACKUP, ANNOTATION_EXCLUDE};
use litek8s_protocol::local_path::CREATED;

use super::*;

#[test]
fn the_first_run_is_at_once_and_the_next_on_schedule() {
    let mut world = World::new();
    assert_eq!(
        world.run("1m"),
        ["a open or init", "a db", "b files", "a server", "a measure", "a check 1/1", "a open"]
    );
    let conditions = [READY, BACKED_UP, MAINTAINED].map(|it| world.condition(it));
    assert_eq!(conditions, ["True Opened", "True BackedUp", "True Checked"]);
    let revision = world.store.view().revision();
    world.run("14h 59m");
    assert_eq!(world.store.view().revision(), revision, "nothing is written between runs");
    assert_eq!(world.run("1m")[..4], ["a open", "a db", "b files", "a server"]);
    assert!(world.events.iter().all(|event| event.type_ == "Normal"), "{:?}", world.events);
}

#[test]
fn missed_runs_are_made_up_for_once_and_a_wrong_clock_stops_none() {
    let mut world = World::backed_up();
    world.now += span("2400h");
    assert_eq!(count(&world.run("1h"), "db"), 1);
    world.now -= span("2400h");
    assert_eq!(count(&world.run("24h"), "db"), 1);
}

#[test]
fn claims_that_share_pods_share_a_job() {
    let mut world = World::backed_up();
    for claim in ["wal", "archive", "other"] {
        world.add_claim(claim, claim, "a");
    }
    world.add_pod("archiver", ["wal", "archive"]);
    world.add_pod("postgres", ["db", "wal"]);
    world.request("1 app/db app/typo");
    assert_eq!(world.run("1m"), ["a open", "a archive+db+wal"]);
    assert_eq!((&*world.condition(BACKED_UP), &*world.status().claims_backed_up), ("Unknown Pending", "4/5"));
    assert!(world.events.iter().any(|event| event.reason == "UnknownClaim"));
}

#[test]
fn claims_without_lasting_data_are_left_out() {
    let mut world = World::new();
    let claim = |name| core_key("persistentvolumeclaims", "app", name);
    for name in ["cache", "unused", "scratch"] {
        world.add_claim(name, name, "a");
        world.add_pod(name, ["db", name]);
    }
    world.put(claim("cache"), json!({"metadata": {"annotations": {ANNOTATION_BACKUP: "false"}}}));
    world.annotate_volume("unused", json!({CREATED: "false"}));
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true});
    world.put(claim("scratch"), json!({"metadata": {"ownerReferences": [owner]}}));
    world.put(claim("unbound"), json!({"spec": {"volumeName": "db"}}));
    assert_eq!(world.run("1m")[1..4], ["a db", "b files", "a server"]);
    assert_eq!(world.status().claims_backed_up, "2/2");
    let reasons = json!({"app/cache": "Excluded", "app/scratch": "Ephemeral", "app/unbound": "Unbound", "app/unused": "NeverMounted"});
    assert_eq!(json!(world.status().not_covered), reasons);
    assert_eq!(world.condition(BACKED_UP), "True BackedUp");
}

#[test]
fn claims_with_other_types_of_volumes_are_counted_and_named() {
    let mut world = World::backed_up();
    for kind in ["local", "hostPath", "nfs", "csi", "iscsi"] {
        world.put(core_key("persistentvolumeclaims", "app", kind), json!({"spec": {"volumeName": kind}}));
        let spec = json!({"claimRef": {"uid": kind}, kind: {"path": "/data"}});
        world.put(core_key("persistentvolumes", "", kind), json!({"spec": spec}));
    }
    world.run("1m");
    let reasons = json!({"app/local": "LocalVolume", "app/hostPath": "HostPathVolume", "app/nfs": "NfsVolume", "app/csi": "CsiVolume", "app/iscsi": "OtherVolume"});
    assert_eq!(json!(world.status().not_covered), reasons);
    assert_eq!(
        (&*world.condition(BACKED_UP), &*world.status().claims_backed_up),
        ("True PartlyCovered", "2/7")
    );
    let message = world.config().condition(BACKED_UP).unwrap().message.clone();
    assert!(message.contains("2 of 7 PVCs") && message.contains("app/csi"), "{message}");
    let states = Summary::of(&world.store.view(), world.now).states;
    assert_eq!([&states["app/db"], &states["app/nfs"]], ["BackedUp", "NfsVolume"]);
}

#[test]
fn excluded_paths_reach_the_node_and_a_mistake_stops_only_their_claim() {
    let mut world = World::new();
    let exclude = |world: &mut World, patterns: &str| {
        let metadata = json!({"annotations": {ANNOTATION_EXCLUDE: patterns}});
        world.put(core_key("persistentvolumeclaims", "app", "db"), json!({"metadata": metadata}));
        world.run("1m")
    };
    assert_eq!(exclude(&mut world, "/data/cache")[1..3], ["b files", "a server"]);
    assert_eq!(world.condition(BACKED_UP), "False InvalidConfig");
    assert_eq!(exclude(&mut world, "cache/, *.tmp"), ["a db"]);
    assert_eq!(world.repository.unwrap().last().unwrap().tags.excluded, ["cache", "*.tmp"]);
}

#[test]
fn a_request_during_a_backup_gets_a_later_one() {
    let mut world = World::new();
    world.slow = Some(("db", "10m"));
    world.run("5m");
    world.request("1");
    assert!(!world.config().is_settled());
    assert_eq!(count(&world.run("10m"), "db"), 1);
    assert!(!world.config().is_settled());
    world.run("10m");
    assert!(world.config().is_settled());
}

#[test]
fn a_run_lists_the_repository_first_only_for_a_claim_without_a_known_backup() {
    for (request, known_id) in [("1 app/db", Some("r1")), ("1 app/db app/new", None), ("1", None)] {
        let mut world = World::backed_up();
        world.add_claim("new", "new", "a");
        world.request(request);
        world.step();
        let jobs =
            Vec::from_iter(world.running.values().map(|(line, job, _)| (&**line, job.known_id.as_deref())));
        assert_eq!(jobs, [("a open", known_id)], "{request}");
    }
}

#[test]
fn a_suspended_config_runs_each_request_once() {
    let mut world = World::new();
    world.spec(json!({"suspend": true}));
    assert!(world.next_day().is_empty());
    world.fail("db", Reason::Full);
    world.request("1 app/db");
    assert_eq!(world.run("1h"), ["a open or init", "a db"]);
}

#[test]
fn neither_a_slow_claim_nor_a_fast_schedule_starves_the_rest() {
    let mut world = World::new();
    world.slow = Some(("files", "20h"));
    let log = world.run("19h");
    assert_eq!(["files", "db", "server"].map(|it| count(&log, it)), [1, 2, 2]);

    let mut world = World::new();
    world.spec(json!({"schedule": "@every 1s"}));
    assert!(count(&world.run("1m"), "prune") > 5);
}

#[test]
fn a_new_config_finds_the_backups_and_a_new_location_has_none() {
    let mut world = World::backed_up();
    world.fail("files", Reason::Full);
    world.put(config_key(), json!({"status": {"claims": "unreadable"}}));
    world.run("1m");
    assert_eq!(world.status().claims_backed_up, "2/2");
    world.repository = None;
    world.spec(json!({"node": "b"}));
    assert_eq!(count(&world.run("1m"), "b try"), 1);
    assert_eq!(world.status().claims_backed_up, "1/2");
}

#[test]
fn the_summary_tells_missing_and_overdue_backups() {
    let mut world = World::backed_up();
    let summary = |world: &World| Summary::of(&world.store.view(), world.now);
    world.set_ready("b", "Unknown");
    for is_overdue in [false, true] {
        world.next_day();
        let Summary { claims, overdue_before, .. } = summary(&world);
        assert_eq!(["app/db", "app/files"].map(|it| claims[it] < overdue_before), [false, is_overdue]);
    }
    world.put(config_key(), Value::Null);
    assert_eq!(summary(&world).claims.into_values().collect::<Vec<_>>(), [None, None]);
}

#[test]
fn the_status_is_bounded() {
    let mut world = World::new();
    for number in 0..=crate::backups::decide::MAX_CLAIMS {
        world.add_claim(&format!("{number:063}"), &format!("{number:040}"), "a");
    }
    world.fault = Some(("open", Cause::new(Reason::Failed, "é".repeat(5000))));
    world.run("2s");
    assert_eq!(world.status().claims_backed_up, "0/1003");
    let status = world.status();
    let others = [&status.repository, &status.server, &status.maintenance];
    assert!(status.claims.values().chain(others).all(|task| task.failure.is_some()));
    assert!(world.store.view().get(&config_key()).unwrap().json.len() < 1 << 20);
}

#[test]
fn a_backup_on_the_disk_of_its_volume_is_not_counted_until_the_repository_has_moved() {
    let mut world = World::new();
    for (volume, duration, condition, count, state) in [
        (Some("db"), "1m", "True SameDisk", "1/2", "SameDisk"),
        (None, "24h", "True BackedUp", "2/2", "BackedUp"),
    ] {
        world.on_same_disk = volume;
        world.run(duration);
        let (status, summary) = (world.status(), Summary::of(&world.store.view(), world.now));
        assert_eq!((&*world.condition(BACKED_UP), &*status.claims_backed_up), (condition, count));
        assert_eq!(json!(status.claims["app/db"].state), state);
        assert_eq!([&summary.states["app/db"], &summary.states["app/files"]], [state, "BackedUp"]);
        assert_eq!(summary.claims["app/db"].is_some(), volume.is_none());
        assert!(summary.claims["app/files"].is_some());
    }
}

#[test]
fn a_snapshot_on_the_disk_of_the_only_server_is_not_counted_until_the_repository_has_moved() {
    let mut world = World::new();
    // The server's snapshot has no volume.
    for (volume, duration, state) in [(Some(""), "1m", "SameDisk"), (None, "24h", "BackedUp")] {
        world.on_same_disk = volume;
        world.run(duration);
        let (status, summary) = (world.status(), Summary::of(&world.store.view(), world.now));
        assert_eq!((world.condition(BACKED_UP), &*status.claims_backed_up), (format!("True {state}"), "2/2"));
        assert_eq!(json!(status.server.state), state);
        assert_eq!(summary.server.is_some(), volume.is_none());
    }
}
