//! The second repository gets copies, and takes over while the first is away.

use litek8s_crds::backup::{ANNOTATION_DAMAGE_REPORT, COPIED};

use super::*;

impl World {
    fn add_copy(&mut self, keep: Value) {
        self.put(core_key("secrets", "kube-system", "copy"), json!({"data": {"RESTIC_PASSWORD": "eA=="}}));
        let copy =
            json!({"repository": "rest:https://far.test/", "node": "b", "secretName": "copy", "keep": keep});
        self.spec(json!({"copy": copy}));
    }

    fn with_copy() -> Self {
        let mut world = Self::new();
        world.add_copy(Value::Null);
        world.run("1m");
        assert_eq!(world.condition(COPIED), "True Copied");
        world
    }

    /// The days of the volume's backups in the second repository.
    fn copied_days(&self, volume: &str) -> Vec<String> {
        let own = self.others["far"].iter().filter(|it| it.tags.volume == volume && it.tags.complete);
        let mut days = Vec::from_iter(own.map(|it| it.time.0.strftime("%m-%d").to_string()));
        days.sort();
        days
    }

    fn run_days(&mut self, days: usize) -> Vec<String> {
        (0..days).flat_map(|_| self.next_day()).collect()
    }
}

#[test]
fn a_run_pauses_each_pod_once_and_ends_with_one_copy_and_a_check_of_its_own() {
    let mut world = World::with_copy();
    world.request("1");
    let log = world.run("1m");
    assert_eq!(
        ["db", "files", "server", "copy", "check"].map(|it| count(&log, it)),
        [1, 1, 1, 1, 2],
        "{log:?}"
    );
    assert!(log.contains(&"b copy 3 @far".to_owned()) && world.config().is_settled(), "{log:?}");
    assert!(world.events.iter().all(|event| event.type_ == "Normal"), "{:?}", world.events);
    let revision = world.store.view().revision();
    world.run("10h");
    assert_eq!(world.store.view().revision(), revision);
}

#[test]
fn a_backup_counts_as_copied_only_when_the_copy_is_listed() {
    let mut world = World::with_copy();
    world.slow = Some(("copy", "1h"));
    world.request("1 app/db");
    world.run("1m");
    assert_eq!((&*world.condition(COPIED), world.config().is_settled()), ("Unknown Copying", false));
    // restic passes over a snapshot that is gone, and succeeds.
    world.repository.as_mut().unwrap().pop();
    world.run("59m 10s");
    assert_eq!(world.condition(COPIED), "False Failed");
}

#[test]
fn each_repository_has_its_own_retention_and_nothing_is_copied_twice() {
    let mut world = World::new();
    world.spec(json!({"keep": {"last": 5}}));
    world.run("1m");
    world.run_days(6);
    world.add_copy(json!({"last": 2}));
    world.run("1m");
    assert_eq!(world.copied_days("db"), ["06-06", "06-07"]);
    let log = world.run_days(3);
    assert_eq!([count(&log, "copy"), count(&log, "copy 3")], [3, 3], "{log:?}");
    assert_eq!(
        (world.copied_days("db"), world.days("db", true).len()),
        (vec!["06-09".into(), "06-10".into()], 5)
    );
}

#[test]
fn the_second_repository_catches_up_after_a_week_away() {
    let mut world = World::with_copy();
    world.fail("@far", Reason::Unreachable);
    assert_eq!(count(&world.run_days(7), "db"), 7);
    assert_eq!([BACKED_UP, COPIED].map(|it| world.condition(it)), ["True BackedUp", "False Unreachable"]);
    world.fault = None;
    assert_eq!(count(&world.run("10m"), "db"), 0);
    assert_eq!((&*world.condition(COPIED), world.copied_days("db")), ("True Copied", world.days("db", true)));
}

#[test]
fn the_second_repository_takes_the_backups_while_the_first_is_gone() {
    let mut world = World::with_copy();
    let unmounted = world.repository.take();
    assert_eq!(count(&world.run_days(7), "db @far"), 7);
    assert_eq!([READY, COPIED].map(|it| world.condition(it)), ["False NotFound", "True StandingIn"]);
    let summary = Summary::of(&world.store.view(), world.now);
    assert!(summary.claims["app/db"] > summary.overdue_before && summary.server > summary.overdue_before);
    assert_eq!((world.copied_days("").len(), &*world.status().claims_backed_up), (8, "2/2"));

    world.repository = unmounted;
    world.run("10m");
    assert_eq!(count(&world.next_day(), "db @far"), 0);
    assert_eq!([BACKED_UP, COPIED].map(|it| world.condition(it)), ["True BackedUp", "True Copied"]);
}

#[test]
fn a_run_ends_in_the_other_repository_whichever_step_a_node_in_charge_dies_in() {
    for (second, dying) in (0..14).flat_map(|second| ["c", "d"].map(|node| (second, node))) {
        let mut world = World::new();
        world.add_copy(Value::Null);
        ["c", "d"].into_iter().for_each(|node| world.set_ready(node, "True"));
        world.spec(json!({"node": "c", "copy": {"repository": "/far.test", "node": "d"}}));
        world.run("1m");
        let began = world.now;
        world.request("1");
        world.run(&format!("{second}s"));
        world.set_ready(dying, "Unknown");
        world.run("5m");
        let status = world.status();
        let is_new = |task: &litek8s_crds::backup::Task| task.last_backup.as_ref().unwrap().time.0 >= began;
        for claim in [Some("app/db"), Some("app/files"), None] {
            assert!(is_new(status.best(claim).unwrap().1), "{dying} after {second} s: {claim:?}");
            let is_copied = is_new(status.copy.as_ref().unwrap().task_of(claim).unwrap());
            assert!(is_copied || !world.condition(COPIED).starts_with("True"), "{dying} after {second} s");
        }
        assert!(world.config().is_settled(), "{dying} after {second} s");
    }
}

#[test]
fn a_backup_that_cannot_be_copied_is_taken_again_but_not_one_that_failed_to_freeze() {
    for (jobs, reason, direct) in
        [("copy 3", Reason::Failed, 1), ("copy 3", Reason::Unreachable, 0), ("db", Reason::FreezeFailed, 0)]
    {
        let mut world = World::with_copy();
        world.fail(jobs, reason);
        world.request("1");
        assert_eq!(count(&world.run("10m"), "db @far"), direct, "{reason}");
    }
}

#[test]
fn damage_belongs_to_one_repository() {
    let mut world = World::with_copy();
    let report = format!("1 {} it is damaged", world.status().copy.unwrap().repository_id);
    world.put(config_key(), json!({"metadata": {"annotations": {ANNOTATION_DAMAGE_REPORT: report}}}));
    world.run("1m");
    assert_eq!([BACKED_UP, COPIED].map(|it| world.condition(it)), ["True BackedUp", "False Damaged"]);
    let log = world.next_day();
    assert_eq!([count(&log, "repair"), count(&log, "repair 100% @far")], [1, 1]);
    assert_eq!(world.condition(COPIED), "True Copied");
}

#[test]
fn another_name_of_the_first_repository_is_no_copy() {
    let mut world = World::backed_up();
    world.add_copy(json!({"last": 1}));
    world.spec(json!({"copy": {"repository": "rest:https://alias.example/"}}));
    world.run_days(2);
    assert_eq!((&*world.condition(COPIED), world.days("db", true).len()), ("False InvalidConfig", 3));
}

#[test]
fn a_removed_copy_stays_listed_until_its_secret_is_deleted() {
    let mut world = World::with_copy();
    world.spec(json!({"copy": null}));
    assert_eq!(count(&world.next_day(), "@far"), 0);
    assert_eq!((world.status().former.len(), world.config().condition(COPIED)), (1, None));
    world.put(core_key("secrets", "kube-system", "copy"), Value::Null);
    world.run("1m");
    assert!(world.status().former.is_empty());
}

#[test]
fn the_status_is_bounded_when_both_fail() {
    let mut world = World::new();
    world.add_copy(Value::Null);
    for number in 0..crate::backups::decide::MAX_CLAIMS {
        world.add_claim(&format!("{number:063}"), &format!("{number:040}"), "a");
    }
    world.fault = Some(("open", Cause::new(Reason::Failed, "é".repeat(5000))));
    world.run("3s");
    assert!(world.status().each().all(|it| it.claims.values().all(|task| task.failure.is_some())));
    assert!(world.store.view().get(&config_key()).unwrap().json.len() < 1 << 20);
}
