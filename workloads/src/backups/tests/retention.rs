//! What is removed from the repository, and what never is.

use super::*;

fn keeping(keep: Value) -> World {
    let mut world = World::backed_up();
    world.spec(json!({"keep": keep}));
    world
}

#[test]
fn the_newest_backup_of_each_period_is_kept() {
    let mut world = keeping(json!({"last": 1, "daily": 2, "weekly": 3, "monthly": 2}));
    for _ in 0..45 {
        world.next_day();
    }
    // The 5th and the 12th are Sundays.
    let expected = ["06-30", "07-05", "07-12", "07-15", "07-16"];
    assert_eq!(["db", ""].map(|volume| world.days(volume, true)), [expected; 2]);
    assert_eq!(world.days("db", false), ["07-16"]);
}

#[test]
fn an_empty_policy_keeps_everything() {
    let mut world = keeping(json!({"last": 0}));
    world.next_day();
    assert_eq!(world.days("db", true), ["06-01", "06-02"]);
}

#[test]
fn a_requested_run_expires_no_backup_while_the_config_is_suspended() {
    let mut world = keeping(json!({"daily": 14}));
    world.spec(json!({"suspend": true}));
    world.request("1");
    world.run("1m");
    assert_eq!(world.days("db", true), ["06-01", "06-01"]);
    world.spec(json!({"suspend": false}));
    world.next_day();
    assert_eq!(world.days("db", true), ["06-01", "06-02"]);
}

#[test]
fn backups_outlast_a_lost_directory_and_a_claim_that_is_made_again() {
    let mut world = keeping(json!({"daily": 1}));
    world.fail("files", Reason::VolumeUnavailable);
    world.add_claim("db", "empty", "a");
    assert_eq!(count(&world.run("1m"), "empty"), 0);
    assert_eq!(world.status().claims["app/db"].last_backup, None);
    for _ in 0..3 {
        world.next_day();
    }
    assert_eq!(["db", "files", "empty"].map(|it| world.days(it, true)), [["06-01"], ["06-01"], ["06-04"]]);
    assert!(world.days("db", false).is_empty());
}

#[test]
fn another_clusters_snapshots_are_neither_removed_nor_counted() {
    let mut world = keeping(json!({"last": 1}));
    for snapshot in world.repository.iter_mut().flatten() {
        snapshot.tags.cluster = "theirs".to_owned();
    }
    let theirs = world.repository.clone().unwrap();
    world.fail("files", Reason::VolumeUnavailable);
    world.next_day();
    world.next_day();
    assert!(world.repository.as_ref().unwrap().starts_with(&theirs));
    assert_eq!(world.status().claims["app/files"].last_backup, None);
}

#[test]
fn a_restored_cluster_and_its_original_expire_only_their_own_backups() {
    let mut world = keeping(json!({"last": 1}));
    let mut two_days_in = |timeline: Value| {
        let annotations = json!({litek8s_protocol::backup::timeline::ANNOTATION: timeline});
        world.put(
            core_key("namespaces", "", "kube-system"),
            json!({"metadata": {"annotations": annotations}}),
        );
        world.next_day();
        world.next_day();
        world.days("db", true)
    };
    assert_eq!(two_days_in(json!("7")), ["06-01", "06-03"]);
    assert_eq!(two_days_in(Value::Null), ["06-03", "06-05"]);
}

#[test]
fn a_wrong_clock_does_not_cost_the_last_backup() {
    for skew in ["5m", "9600h"] {
        let mut world = keeping(json!({"last": 1}));
        for snapshot in world.repository.iter_mut().flatten() {
            snapshot.time.0 += span(skew);
        }
        world.request("1");
        world.run("1m");
        assert_eq!(world.days("db", true).len(), 2, "{skew}");
    }
}

#[test]
fn a_clock_that_is_behind_costs_none_of_the_last_backups() {
    let mut world = keeping(json!({"last": 2}));
    let first = world.repository.clone().unwrap();
    world.next_day();
    for snapshot in world.repository.iter_mut().flatten().filter(|it| !first.contains(it)) {
        snapshot.time.0 -= span("240h");
    }
    world.next_day();
    let mut days = world.days("db", true);
    days.sort();
    assert_eq!(days, ["05-23", "06-01", "06-03"]);
    world.next_day();
    assert_eq!(world.days("db", true), ["06-03", "06-04"]);
}

#[test]
fn nothing_is_removed_from_a_damaged_repository() {
    let mut world = keeping(json!({"last": 1}));
    world.rot = Some(damage::Rot { volume: "db", is_removed: false, is_removable: false, lost: None });
    world.next_day();
    world.next_day();
    assert_eq!(world.days("db", true), ["06-01", "06-02", "06-03"]);
}

#[test]
fn nothing_is_removed_after_a_check_that_fails() {
    let mut world = keeping(json!({"last": 1}));
    world.fail("check", Reason::Unreachable);
    world.next_day();
    world.next_day();
    assert_eq!(world.days("db", true), ["06-01", "06-02", "06-03"]);
}

#[test]
fn storage_that_refuses_to_delete_is_append_only_unless_the_spec_says_otherwise() {
    for (append_only, condition, attempts) in [
        (Value::Null, "True AppendOnly", 1),
        (json!(true), "True AppendOnly", 0),
        (json!(false), "False AccessDenied", 2),
    ] {
        let mut world = World::new();
        world.spec(json!({"repository": "rest:https://nas.example/", "keep": {"last": 1}, "appendOnly": append_only}));
        world.fail("prune", Reason::AccessDenied);
        world.run("1m");
        let log = [world.next_day(), world.next_day()].concat();
        assert_eq!((&*world.condition(MAINTAINED), count(&log, "prune").min(2)), (condition, attempts));
        assert_eq!(world.days("db", true).len(), 3);

        world.fault = None;
        world.now += span("168h");
        world.run("2h");
        assert_eq!(world.days("db", true).len(), if append_only == true { 4 } else { 1 });
    }
}

#[test]
fn pruning_waits_for_a_first_upload_unless_the_repository_is_full() {
    for (reason, prunes) in [(Reason::Unreachable, 0), (Reason::Full, 1)] {
        let mut world = World::backed_up();
        world.add_claim("photos", "photos", "b");
        world.fail("photos", reason);
        assert_eq!(count(&world.next_day(), "prune"), prunes);
    }
}

#[test]
fn snapshots_that_another_node_adds_displace_no_backup_and_expire_themselves() {
    let mut world = keeping(json!({"last": 2, "daily": 3}));
    world.next_day();
    world.next_day();
    let real = world.repository.clone().unwrap();
    for (number, snapshot) in real.iter().enumerate() {
        let mut added = snapshot.clone();
        // It begins like the real one, and is the newest of its day.
        added.id = format!("{:.8}{number:f>56}", snapshot.id);
        added.time.0 += span("5s");
        world.repository.as_mut().unwrap().push(added);
    }
    world.put(core_key("persistentvolumeclaims", "app", "files"), Value::Null);
    world.fail("db", Reason::VolumeUnavailable);
    world.request("1");
    world.run("1m");
    for snapshot in real.iter().filter(|it| it.tags.complete && !it.tags.claim.is_empty()) {
        assert!(world.repository.as_ref().unwrap().contains(snapshot), "{snapshot:?}");
    }
    world.fault = None;
    for _ in 0..3 {
        world.next_day();
    }
    assert_eq!(["db", ""].map(|volume| world.days(volume, true)), [["06-04", "06-05", "06-06"]; 2]);
}

#[test]
fn backups_that_the_status_does_not_list_expire_as_new_ones_come() {
    let mut world = keeping(json!({"daily": 2}));
    world.next_day();
    world.put(config_key(), json!({"status": {"claims": {"app/db": {"confirmed": null}}}}));
    world.next_day();
    assert_eq!(world.days("db", true), ["06-01", "06-02", "06-03"]);
    world.next_day();
    assert_eq!(world.days("db", true), ["06-03", "06-04"]);
    assert_eq!(world.status().claims["app/db"].confirmed.len(), 2);
}

/// Replaces the repository by the `spare` one.
fn rotate(world: &mut World, spare: &mut (&'static str, Option<Vec<Snapshot>>)) {
    std::mem::swap(&mut world.repository_id, &mut spare.0);
    std::mem::swap(&mut world.repository, &mut spare.1);
}

#[test]
fn each_of_two_rotated_disks_keeps_what_the_policy_says() {
    let (mut world, mut spare) = (keeping(json!({"daily": 3})), ("r2", Some(Vec::new())));
    for _ in 0..6 {
        rotate(&mut world, &mut spare);
        world.next_day();
        world.next_day();
    }
    assert_eq!(["db", ""].map(|it| world.days(it, true)), [["06-09", "06-12", "06-13"]; 2]);
    assert_eq!(world.status().claims["app/db"].confirmed.len(), 6);
    rotate(&mut world, &mut spare);
    assert_eq!(world.days("db", true), ["06-07", "06-10", "06-11"]);
}

#[test]
fn the_backups_of_another_disk_do_not_count_among_the_last() {
    let (mut world, mut spare) = (keeping(json!({"last": 2})), ("r2", Some(Vec::new())));
    world.next_day();
    for snapshot in world.repository.iter_mut().flatten().filter(|it| it.time.0 > world.now - span("1h")) {
        snapshot.time.0 -= span("240h");
    }
    for _ in 0..2 {
        rotate(&mut world, &mut spare);
        world.next_day();
    }
    assert_eq!(world.days("db", true), ["06-01", "05-23", "06-04"]);
}

#[test]
fn a_disk_whose_last_backup_was_never_listed_has_no_confirmed_one() {
    let (mut world, mut spare) = (World::backed_up(), ("r2", Some(Vec::new())));
    world.fail("check", Reason::Unreachable);
    world.next_day();
    assert_eq!(world.status().claims["app/db"].confirmed.len(), 2);
    world.fault = None;
    rotate(&mut world, &mut spare);
    world.next_day();
    let confirmed = &world.status().claims["app/db"].confirmed;
    assert_eq!(confirmed.len(), 1);
    assert!(world.repository.iter().flatten().any(|it| it.id.starts_with(&confirmed[0])));
}
