//! A restored cluster leaves the repository alone until its owner confirms the restore.

use litek8s_protocol::backup::timeline;

use super::*;

fn annotate(world: &mut World, restored: Value) {
    let annotations = json!({timeline::ANNOTATION: "7", timeline::UNCONFIRMED: restored});
    world.put(core_key("namespaces", "", "kube-system"), json!({"metadata": {"annotations": annotations}}));
}

#[test]
fn no_job_starts_until_the_restore_is_confirmed_whichever_step_the_snapshot_was_in() {
    for seconds in 0..10 {
        let mut world = World::backed_up();
        world.request("before");
        world.run(&format!("{seconds}s"));
        // The node has forgotten the jobs that the snapshot names.
        world.fault = Some(("", Cause::interrupted("a")));
        let (now, before) = (world.now, world.repository.clone());
        annotate(&mut world, json!(now.to_string()));
        assert_eq!(world.run("1m"), [""; 0], "after {seconds} s");
        world.fault = None;
        world.request("after");
        assert_eq!(world.next_day(), [""; 0], "after {seconds} s");
        assert_eq!(world.condition(BACKED_UP), "False RestoreUnconfirmed");
        assert_eq!(world.repository, before);

        annotate(&mut world, Value::Null);
        assert!(count(&world.run("5m"), "server") > 0);
        assert_eq!(world.condition(BACKED_UP), "True BackedUp");
    }
}

#[test]
fn a_new_backup_config_waits_too() {
    let mut world = World::new();
    annotate(&mut world, json!("2026-01-01T00:00:00Z"));
    assert_eq!(world.run("1m"), [""; 0]);
    assert!(world.config().is_restore_unconfirmed());
}

#[test]
fn backups_that_an_earlier_release_has_resumed_go_on_after_an_upgrade() {
    let mut world = World::backed_up();
    annotate(&mut world, json!("2026-01-01T00:00:00Z"));
    assert_eq!(count(&world.next_day(), "server"), 1);
}
