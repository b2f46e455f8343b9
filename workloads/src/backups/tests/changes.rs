//! New settings come into force only after they have worked.

use litek8s_crds::backup::APPLIED;

use super::*;

const NAS: &str = "rest:https://nas.test/";

#[test]
fn backups_go_to_the_old_repository_until_the_new_one_works() {
    let mut world = World::backed_up();
    world.spec(json!({"repository": NAS, "node": null}));
    world.fail("@nas", Reason::AccessDenied);
    let log = world.run("24h");
    assert!(count(&log, "a try @nas") > 0 && count(&log, "b try @nas") > 0, "{log:?}");
    assert_eq!([APPLIED, BACKED_UP].map(|it| world.condition(it)), ["False AccessDenied", "True BackedUp"]);
    assert_eq!((world.days("db", true).len(), &*world.status().location), (2, "a:/backups"));
    assert!(world.config().is_settled());

    world.fault = None;
    assert_eq!(count(&world.run("6m"), "db @nas"), 1);
    assert_eq!([APPLIED, BACKED_UP].map(|it| world.condition(it)), ["True InForce", "True BackedUp"]);
    assert_eq!(
        json!(world.status().former),
        json!([{"repository": "/backups", "node": "a", "secretName": "backup"}])
    );
    assert_eq!(world.days("db", true).len(), 2);
}

#[test]
fn a_mistake_in_any_setting_stops_no_backup_and_can_be_taken_back() {
    for (mistake, reason) in [
        (json!({"node": "typo"}), "NoNode"),
        (json!({"secretName": "typo"}), "SecretMissing"),
        (json!({"secretName": "bare"}), "NoPassphrase"),
        (json!({"repository": "s3:host/bucket"}), "InvalidConfig"),
    ] {
        let mut world = World::backed_up();
        world.put(core_key("secrets", "kube-system", "bare"), json!({"data": {"RESTIC_PASSWORD": "eA=="}}));
        world.spec(mistake);
        assert_eq!(count(&world.next_day(), "a db"), 1, "{reason}");
        assert_eq!(
            [APPLIED, BACKED_UP].map(|it| world.condition(it)),
            [&format!("False {reason}"), "True BackedUp"]
        );
        world.spec(json!({"repository": "/backups", "node": "a", "secretName": "backup"}));
        world.run("1m");
        assert_eq!((&*world.condition(APPLIED), world.status().former), ("True InForce", Vec::new()));
    }
}

#[test]
fn a_trial_of_earlier_settings_does_not_count_for_later_ones() {
    let mut world = World::backed_up();
    world.slow = Some(("try @nas", "1m"));
    world.spec(json!({"repository": NAS}));
    world.run("10s");
    world.spec(json!({"repository": "rest:https://typo.test/"}));
    world.fail("@typo", Reason::Unreachable);
    world.run("5m");
    assert_eq!(world.status().location, "a:/backups");
}

#[test]
fn a_new_repository_has_no_backups_until_they_are_made() {
    let mut world = World::backed_up();
    world.slow = Some(("db @nas", "1h"));
    world.spec(json!({"repository": NAS}));
    world.run("1m");
    assert_eq!((&*world.condition(BACKED_UP), &*world.status().claims_backed_up), ("Unknown Running", "1/2"));
}

#[test]
fn another_node_replaces_the_one_in_charge_of_a_remote_repository_while_that_is_away() {
    let mut world = World::new();
    world.set_ready("c", "True");
    world.spec(json!({"repository": NAS, "node": "c"}));
    world.slow = Some(("c server", "10m"));
    world.run("1m");
    world.set_ready("c", "Unknown");
    assert_eq!(count(&world.run("1m"), "a server"), 1);
    assert_eq!(world.condition(BACKED_UP), "True BackedUp");
    world.set_ready("c", "True");
    assert_eq!(world.next_day()[0], "c open @nas");
}
