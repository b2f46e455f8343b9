//! A slow upload holds up no other claim, and the number of uploads stays bounded.

use super::*;

/// `photos` is on the node of `db`, and its first upload takes days.
fn uploading_photos(schedule: &str) -> World {
    let mut world = World::new();
    world.spec(json!({"schedule": schedule}));
    world.run("20s");
    world.add_claim("photos", "photos", "a");
    world.slow = Some(("photos", "30h"));
    world.request("1 app/photos");
    assert_eq!(world.run("10s"), ["a open", "a photos"]);
    world
}

#[test]
fn the_other_claims_and_the_server_keep_their_schedule() {
    let mut world = uploading_photos("@every 10m");
    let log = world.run("26h");
    assert_eq!(["a db", "b files", "a server", "photos"].map(|it| count(&log, it)), [156, 156, 156, 0]);
}

#[test]
fn a_request_for_another_claim_is_answered_without_the_slow_one() {
    let (mut world, db) = (uploading_photos("@yearly"), ["app/db".to_owned()]);
    world.request("2 app/db");
    assert_eq!(world.run("10s"), ["a open"]);
    assert!(!world.config().is_settled_for(&db));
    assert_eq!(world.run("20s"), ["a db"]);
    assert!(world.config().is_settled_for(&db) && !world.config().is_settled());
}

#[test]
fn the_server_is_saved_again_after_a_claim_that_it_has_not_waited_for() {
    let mut world = World::new();
    world.slow = Some(("files", "2h"));
    assert_eq!(count(&world.run("90m"), "server"), 1);
    assert_eq!(world.run("1h")[..2], ["a server", "a measure"]);
}

#[test]
fn first_uploads_leave_a_place_for_the_others() {
    let mut world = World::backed_up();
    for number in 0..5 {
        world.add_claim(&format!("new-{number}"), &format!("new-{number}"), "a");
    }
    world.slow = Some(("new", "30h"));
    world.request("1");
    assert_eq!(world.run("10m"), ["a open", "b files", "a new-0", "a new-1", "a db"]);
}

#[test]
fn uploads_that_always_overlap_do_not_starve_maintenance() {
    let mut world = World::new();
    world.add_claim("slow-1", "slow-1", "a");
    world.add_claim("slow-2", "slow-2", "a");
    world.slow = Some(("slow", "170s"));
    world.spec(json!({"schedule": "@every 20s"}));
    world.run("10m");
    world.now += span("24h");
    assert!(count(&world.run("20m"), "check") > 0);
}

#[test]
fn an_upload_limit_reaches_the_node_and_makes_nodes_take_turns() {
    let mut world = World::new();
    world.spec(json!({"uploadBytesPerSecond": 100}));
    assert!(world.run("1m").is_empty());
    assert_eq!(world.condition(READY), "False InvalidConfig");
    world.spec(json!({"uploadBytesPerSecond": "500Ki"}));
    let (_, start) =
        decide(&world.store.view(), &BTreeMap::new(), world.now).unwrap().starts.pop_first().unwrap();
    assert_eq!(start.job.upload_limit, Some(500 << 10));
    world.slow = Some(("db", "20s"));
    assert_eq!(world.run("15s"), ["a open or init", "a db"]);
}
