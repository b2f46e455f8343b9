//! The schedule with a wrong clock, and with a directory that is not there yet.

use super::*;

const NOW: Timestamp = Timestamp::constant(1_800_000_000, 0);

fn schedule(root: &Path) -> Schedule {
    Schedule {
        directory: root.join("snapshots"),
        is_in_data_dir: false,
        data_dir: root.to_owned(),
        passphrase_file: root.join("passphrase"),
        is_default: false,
        interval: Duration::from_secs(12 * 3600),
        keep: 5,
        prefix: "server-".to_owned(),
    }
}

/// Adds a snapshot that was taken this many hours after [`NOW`].
fn add(schedule: &Schedule, hours: i64) {
    let time = NOW + SignedDuration::from_hours(hours);
    std::fs::create_dir_all(&schedule.directory).unwrap();
    std::fs::write(schedule.directory.join(format!("server-{}{SUFFIX}", time.strftime(TIME))), "").unwrap();
}

#[test]
fn a_snapshot_from_the_future_neither_delays_nor_hastens_the_next() {
    let root = tempfile::tempdir().unwrap();
    let schedule = schedule(root.path());
    add(&schedule, 1000);
    assert!(schedule.is_due(NOW).unwrap());
    add(&schedule, 0);
    let due = [0, 11, 12].map(|hours| schedule.is_due(NOW + SignedDuration::from_hours(hours)).unwrap());
    assert_eq!(due, [false, false, true]);
}

#[test]
fn a_retention_that_has_failed_comes_before_the_first_snapshot() {
    let root = tempfile::tempdir().unwrap();
    let schedule = schedule(root.path());
    std::fs::write(&schedule.directory, "no directory").unwrap();
    schedule.retain_before_reset().unwrap_err();
    schedule.prepare().unwrap_err();

    std::fs::remove_file(&schedule.directory).unwrap();
    [-12, 0].into_iter().for_each(|hours| add(&schedule, hours));
    for _ in 0..2 {
        schedule.prepare().unwrap();
        assert!(schedule.directory.join("server-before-reset-20270115T080000Z.snap").exists());
        assert_eq!(schedule.found().unwrap().len(), 1);
    }
}
