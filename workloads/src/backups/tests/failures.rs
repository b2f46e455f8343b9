//! Each failure has its cause in a condition, and ends without a person once the cause is gone.

use litek8s_protocol::local_path::inventory::INVENTORY;
use litek8s_protocol::local_path::transfer::TARGET;

use super::*;

#[test]
fn a_failing_job_is_named_retried_with_backoff_and_forgotten() {
    for (jobs, reason, condition, attempts) in [
        ("open", Reason::Unreachable, READY, 28),
        ("open", Reason::WrongPassword, READY, 28),
        ("db", Reason::Full, BACKED_UP, 10),
        ("db", Reason::FreezeFailed, BACKED_UP, 4),
        ("server", Reason::Locked, BACKED_UP, 10),
        ("check", Reason::Locked, MAINTAINED, 10),
    ] {
        let mut world = World::backed_up();
        world.fail(jobs, reason);
        world.request("1");
        assert_eq!(count(&world.run("2h"), jobs), attempts, "{reason}");
        assert_eq!(world.condition(condition), format!("False {reason}"));
        assert!(world.config().is_settled());
        assert_eq!(world.status().claims_backed_up, "2/2");
        world.fault = None;
        world.run("2h");
        assert!(world.status().conditions.iter().all(|it| it.status == "True"), "{:?}", world.status());
        assert_eq!(["db", "files", ""].map(|it| world.days(it, true).len()), [2; 3], "{reason}");
    }
}

#[test]
fn invalid_settings_start_nothing_until_they_are_corrected() {
    let mut world = World::new();
    let refused = |world: &mut World, text: &str| {
        world.request(&text.replace(' ', "-"));
        assert!(world.run("1m").is_empty() && world.config().is_settled());
        let ready = world.config().condition(READY).cloned().unwrap();
        assert!(ready.status == "False" && ready.message.contains(text), "{ready:?}");
    };
    world.secret(Value::Null);
    refused(&mut world, "create secret generic backup");
    world.secret(json!({"data": {"password": "c2VjcmV0"}}));
    refused(&mut world, "RESTIC_PASSWORD is missing");
    world.secret(json!({"data": {"RESTIC_PASSWORD": "c2VjcmV0", "SNAPSHOT_PASSPHRASE": "b3du"}}));
    world.spec(json!({"schedule": "0 3 30 2 *"}));
    refused(&mut world, "spec.schedule");
    world.spec(json!({"schedule": "@daily", "timeZone": "Berlin"}));
    refused(&mut world, "spec.timeZone");
    world.spec(json!({"timeZone": "Europe/Berlin", "node": "typo"}));
    refused(&mut world, "typo does not exist");
    world.spec(json!({"node": "a"}));
    world.run("1m");
    assert_eq!(world.condition(BACKED_UP), "True BackedUp");
    assert_eq!(world.status().next_schedule_time.unwrap().0.to_string(), "2026-06-01T22:00:00Z");
}

#[test]
fn a_corrected_secret_ends_the_backoff() {
    let mut world = World::new();
    world.fail("open", Reason::WrongPassword);
    world.run("1h");
    world.fault = None;
    world.secret(json!({"data": {"RESTIC_PASSWORD": "b3RoZXI="}}));
    world.run("5s");
    assert_eq!(world.condition(BACKED_UP), "True BackedUp");
}

#[test]
fn the_snapshots_own_passphrase_reaches_no_node() {
    let mut world = World::new();
    world.secret(json!({"data": {"SNAPSHOT_PASSPHRASE": "b3RoZXI="}}));
    let (_, start) =
        decide(&world.store.view(), &BTreeMap::new(), world.now).unwrap().starts.pop_first().unwrap();
    assert_eq!(start.passphrase, b"other");
    assert!(!json!(start.job).to_string().contains("other"));
}

#[test]
fn without_its_own_passphrase_only_the_snapshot_is_left_out_and_that_is_reported() {
    // None, the password with a line end, and a blank one.
    for passphrase in [Value::Null, json!("c2VjcmV0Cg=="), json!("IAo=")] {
        let mut world = World::new();
        let backups = |world: &World| ["db", "files", ""].map(|it| world.days(it, true).len());
        world.secret(json!({"data": {"SNAPSHOT_PASSPHRASE": passphrase}}));
        world.run("1m");
        let conditions = [READY, BACKED_UP, MAINTAINED].map(|it| world.condition(it));
        assert_eq!(conditions, ["True Opened", "False NoPassphrase", "True Checked"]);
        assert_eq!(backups(&world), [1, 1, 0]);

        world.secret(json!({"data": {"SNAPSHOT_PASSPHRASE": "b3RoZXI="}}));
        world.run("1m");
        assert_eq!(world.condition(BACKED_UP), "True BackedUp");
        assert_eq!(backups(&world), [1, 1, 1]);
    }
}

#[test]
fn a_repository_that_has_vanished_is_not_made_again() {
    let mut world = World::backed_up();
    let unmounted = world.repository.take();
    world.spec(json!({"schedule": "@hourly"}));
    assert!(world.run("3h").iter().all(|line| line == "a open"));
    assert_eq!(world.condition(READY), "False NotFound");
    let status = json!(world.status());
    assert_eq!(
        [&status["claimsBackedUp"], &status["claims"]["app/db"]["state"]],
        ["0/2", "RepositoryMissing"]
    );
    world.repository = unmounted;
    assert!(count(&world.run("10m"), "db") > 0);
    assert_eq!(world.condition(BACKED_UP), "True BackedUp");
}

#[test]
fn a_node_that_was_off_is_backed_up_when_it_returns() {
    let mut world = World::new();
    world.slow = Some(("files", "10m"));
    world.run("1m");
    world.set_ready("b", "Unknown");
    assert_eq!(world.run("1h"), ["a server", "a measure", "a check 1/1", "a open"]);
    assert_eq!(world.condition(BACKED_UP), "False NodeNotReady");
    world.set_ready("b", "True");
    assert_eq!(world.run("11m"), ["b files"]);
    assert_eq!(world.condition(BACKED_UP), "True BackedUp");
}

#[test]
fn another_trusted_node_replaces_one_that_cannot_open_the_repository() {
    let mut world = World::new();
    world.set_ready("a-stranger", "True");
    world.spec(json!({"repository": "rest:https://nas.example/", "node": null}));
    world.fault = Some(("a ", Cause::new("AgentTooOld", "upgrade it")));
    let log = world.run("1h");
    assert_eq!(["b files", "b server", "stranger"].map(|it| count(&log, it)), [1, 1, 0]);
    assert_eq!([READY, BACKED_UP].map(|it| world.condition(it)), ["True Opened", "False AgentTooOld"]);
}

#[test]
fn a_lost_job_is_repeated_at_once_but_only_once() {
    let mut world = World::new();
    world.fault = Some(("db", Cause::interrupted("a")));
    assert_eq!(count(&world.run("15s"), "db"), 2);
}

#[test]
fn a_move_cancels_the_backup_which_follows_the_volume() {
    let mut world = World::new();
    world.add_claim("wal", "wal", "a");
    world.add_pod("postgres", ["db", "wal"]);
    world.slow = Some(("db+wal", "10m"));
    world.run("1m");
    world.annotate_volume("db", json!({TARGET: "b:/volumes/db"}));
    assert_eq!(world.run("1h")[0], "a wal");
    assert_eq!(world.condition(BACKED_UP), "False VolumeMoving");
    assert!(world.days("db", true).is_empty());
    world.annotate_volume("db", json!({TARGET: null, NODE: "b"}));
    assert_eq!(world.run("1m"), ["b db"]);
}

#[test]
fn a_superseded_copy_never_becomes_the_newest_backup() {
    let mut world = World::backed_up();
    let inventory = json!({"generations": {"db": {"number": 1, "node": "b", "path": "/volumes/db"}}});
    world.put(
        core_key("nodes", "", "b"),
        json!({"metadata": {"annotations": {INVENTORY: inventory.to_string()}}}),
    );
    assert_eq!(count(&world.next_day(), "db"), 0);
    assert_eq!(world.condition(BACKED_UP), "False VolumeSuperseded");
}
