//! Damage stays in the status until a repair finds none, and the backups that it has hit are taken again.

use litek8s_crds::backup::ANNOTATION_DAMAGE_REPORT;
use litek8s_protocol::backup::{Damage, Repair};

use super::*;

/// A damaged blob that every snapshot of one volume uses.
pub(super) struct Rot {
    pub(super) volume: &'static str,
    /// Whether a repair has removed it from the index.
    pub(super) is_removed: bool,
    /// Whether the nodes' restic can do that.
    pub(super) is_removable: bool,
    /// The snapshots that lack it for good, because its file has changed since. Otherwise a backup stores it again.
    pub(super) lost: Option<Vec<String>>,
}

impl Rot {
    /// What a repair reports. One that reads no data finds the blob only if it knows its pack.
    pub(super) fn repair(&mut self, request: &Repair, snapshots: &[Snapshot]) -> Option<Damage> {
        let mut damage = Damage::default();
        if !self.is_removed && request.read_data.is_none() && request.packs.is_empty() {
            return None;
        }
        if !self.is_removable {
            (damage.message, damage.packs) = ("restic is too old".to_owned(), vec!["p".to_owned()]);
            return Some(damage);
        }
        self.is_removed = true;
        let is_hit = |it: &&Snapshot| {
            it.tags.volume == self.volume && self.lost.as_ref().is_none_or(|lost| lost.contains(&it.id))
        };
        damage.snapshots = snapshots.iter().filter(is_hit).map(|it| it.id.clone()).collect();
        (!damage.snapshots.is_empty()).then_some(damage)
    }
}

impl World {
    fn rot(&mut self, volume: &'static str) -> &mut Rot {
        self.rot.insert(Rot { volume, is_removed: false, is_removable: true, lost: None })
    }

    fn report_damage(&mut self, report: &str) {
        self.put(config_key(), json!({"metadata": {"annotations": {ANNOTATION_DAMAGE_REPORT: report}}}));
    }

    fn verdicts(&self) -> [String; 2] {
        [BACKED_UP, MAINTAINED].map(|it| self.condition(it))
    }

    fn message(&self) -> String {
        self.config().condition(MAINTAINED).unwrap().message.clone()
    }
}

const DAMAGED: [&str; 2] = ["False Damaged"; 2];
const INTACT: [&str; 2] = ["True BackedUp", "True Checked"];

#[test]
fn reported_damage_stays_until_the_next_run_has_stored_the_files_again() {
    for (request, backups) in [("1", "a db, b files, a server"), ("1 app/db", "a db")] {
        let mut world = World::backed_up();
        world.rot("db");
        world.report_damage("first a byte has rotted");
        assert!(world.run("2h").is_empty());
        assert_eq!(world.verdicts(), DAMAGED);
        assert_eq!(world.message(), "a byte has rotted");
        assert_eq!(world.status().claims_backed_up, "0/2");
        world.request(request);
        let expected =
            format!("a open, {backups}, a repair 100%, a db, a measure, a repair 1/1, a open, a prune");
        assert_eq!(world.run("1m").join(", "), expected);
        assert_eq!(world.verdicts(), INTACT);
        assert_eq!(count(&world.next_day(), "repair"), 0);
    }
}

#[test]
fn damage_that_the_scheduled_check_finds_is_repaired_in_the_same_run() {
    let mut world = World::backed_up();
    world.rot("files");
    let log = world.next_day();
    assert!(log[5].starts_with("a check ") && log[6..8] == ["a repair 100%", "b files"], "{log:?}");
    assert_eq!(world.verdicts(), INTACT);
}

#[test]
fn backups_that_have_lost_data_are_named_and_nothing_expires_until_they_are_gone() {
    let mut world = World::backed_up();
    let lost: Vec<String> = world.repository.iter().flatten().map(|it| it.id.clone()).collect();
    world.rot("db").lost = Some(lost);
    world.spec(json!({"keep": {"last": 1}}));
    let log = [world.next_day(), world.next_day()].concat();
    assert_eq!((count(&log, "100%"), count(&log, "prune")), (1, 0), "{log:?}");
    assert_eq!(world.verdicts(), ["True BackedUp", "False Damaged"]);
    assert!(world.message().contains("backups of app/db have lost data"), "{}", world.message());
    let ids = world.status().current_damage().unwrap().snapshots.clone();
    assert_eq!(ids, ["00000001", "00000002"]);

    world.repository.as_mut().unwrap().retain(|it| !ids.iter().any(|id| it.id.starts_with(id)));
    world.run("2h");
    assert_eq!(world.verdicts(), INTACT);
    assert_eq!(world.days("db", true), ["06-03"]);
}

#[test]
fn a_claim_stays_damaged_until_its_new_backup_succeeds() {
    let mut world = World::backed_up();
    world.rot("db");
    world.fail("db", Reason::Full);
    world.next_day();
    let states = |world: &World| {
        let claims = json!(world.status().claims);
        ["app/db", "app/files"].map(|it| (claims[it]["state"].clone(), claims[it]["verified"].is_object()))
    };
    assert_eq!(states(&world), [(json!("Damaged"), false), (json!("BackedUp"), true)]);
    world.fault = None;
    world.run("1h");
    assert_eq!(states(&world), [(json!("BackedUp"), true), (json!("BackedUp"), true)]);
}

#[test]
fn damage_that_cannot_be_repaired_stops_no_backup_and_outlasts_later_runs() {
    let mut world = World::backed_up();
    world.spec(json!({"repository": "rest:https://nas.example/"}));
    world.run("1m");
    world.rot("db").is_removable = false;
    world.report_damage("first");
    let log = [world.next_day(), world.next_day()].concat();
    assert_eq!(["a db", "100%", "check"].map(|it| count(&log, it)), [2, 1, 0], "{log:?}");
    assert_eq!(world.verdicts(), DAMAGED);
    assert!(world.message().contains("restic is too old"), "{}", world.message());

    world.rot("db");
    world.run("7h");
    assert_eq!(world.verdicts(), INTACT);
}

#[test]
fn a_repair_that_fails_or_has_begun_before_a_report_clears_nothing() {
    let mut world = World::backed_up();
    world.report_damage("first");
    world.fail("repair", Reason::Failed);
    world.next_day();
    assert_eq!(world.verdicts(), DAMAGED);

    (world.fault, world.slow) = (None, Some(("repair", "10m")));
    assert_eq!(count(&world.run("5m"), "repair 100%"), 1);
    world.report_damage("second");
    assert_eq!(count(&world.run("8m"), "repair 100%"), 1);
    assert_eq!(world.verdicts(), DAMAGED);
    world.run("5m");
    assert_eq!(world.verdicts(), INTACT);
}

#[test]
fn the_damage_of_a_disk_is_remembered_while_another_one_is_attached() {
    let mut world = World::backed_up();
    let other = "2".repeat(64);
    world.report_damage(&format!("first {other} a byte has rotted"));
    world.next_day();
    assert_eq!(world.verdicts(), INTACT);
    world.repository_id = other.leak();
    world.fail("repair", Reason::Unreachable);
    world.next_day();
    assert_eq!(world.verdicts(), DAMAGED);
    assert_eq!(world.message(), "a byte has rotted");
}
