//! Which points a claim has, and which of them a restore takes.

use serde_json::{from_value, json};

use super::*;

fn day(day: u8) -> Timestamp {
    format!("2026-03-{day:02}T03:00:00Z").parse().unwrap()
}

/// The volume `pvc-1` of `n/db` was backed up on days 2 and 4, and another cluster has a backup of day 9.
fn catalog() -> Catalog {
    let backups = [(2, "own"), (4, "own"), (9, "other")].map(|(number, cluster)| {
        let tags = json!({
            "claim": "n/db", "volume": "pvc-1", "moment": day(number).to_string(), "complete": true, "cluster": cluster,
            "excluded": if number == 4 { vec!["cache"] } else { Vec::new() },
        });
        Snapshot::new(format!("backup-{number}"), Time(day(number)), from_value(tags).unwrap())
    });
    Catalog::new(backups.into(), Some("own".to_owned()))
}

fn directory(name: &str, data: Data) -> Volume {
    let volume = name.split('_').next().unwrap().to_owned();
    Volume { data, ..Volume::new(volume, "a", format!("/s/{name}").into(), Some("n/db".to_owned())) }
}

/// The points with one more directory, which was last written on a day.
fn points(volume: Volume, written: Option<u8>) -> Vec<Point> {
    let mut described = Directory::default();
    (described.entry, described.time) = (volume.path.display().to_string(), written.map(|it| Time(day(it))));
    let bound = Volume { phase: Some("Bound".to_owned()), ..directory("pvc-9_n_db", Data::Present) };
    collect(&catalog(), &["backup-2".to_owned()], &[bound, volume], &[("a".to_owned(), described)])
}

#[test]
fn a_copy_is_chosen_when_it_is_the_newest_and_was_not_left_on_purpose() {
    let trash = || directory("pvc-1_n_db", Data::Trash);
    let left = Volume { superseded: true, ..directory("pvc-1_n_db", Data::Present) };
    for (volume, written, at, kind, is_chosen) in [
        (trash(), Some(5), None, Kind::Trash, true),
        (trash(), Some(5), Some(4), Kind::Trash, false),
        // Nothing was written since, or a file's time is wrong.
        (trash(), Some(1), None, Kind::Trash, true),
        (directory("pvc-0_n_db", Data::Present), Some(1), None, Kind::UnusedCopy, false),
        (directory("pvc-0_n_db", Data::Present), Some(1), Some(1), Kind::UnusedCopy, true),
        (directory("pvc-0_n_db", Data::Present), None, None, Kind::UnusedCopy, false),
        (left, Some(5), None, Kind::OlderCopy, false),
        (directory("pvc-1_n_db_restored-ab-0", Data::Present), Some(5), None, Kind::UnpackedBackup, false),
        (directory("pvc-1_n_db_restored-ab-0-partial", Data::Trash), Some(5), None, Kind::Trash, false),
    ] {
        let (case, points) = (format!("{volume:?} {written:?} {at:?}"), points(volume, written));
        assert_eq!(points.iter().filter(|it| it.kind == kind).count(), 1, "{case}");
        let chosen = newest_copy(&Vec::from_iter(&points), at.map(day));
        assert_eq!(chosen.map(|it| it.kind), is_chosen.then_some(kind), "{case}");
    }
}

#[test]
fn whatever_may_have_later_data_counts_as_newer() {
    for (written, expected) in [
        (Some(5), &[Kind::Backup, Kind::OlderCopy][..]),
        (None, &[Kind::OlderCopy, Kind::Backup]),
        (Some(3), &[Kind::Backup]),
    ] {
        let points = points(Volume { superseded: true, ..directory("pvc-1_n_db", Data::Present) }, written);
        let chosen = points.iter().find(|it| it.id == "backup-4").unwrap();
        assert_eq!(
            Vec::from_iter(newer(&Vec::from_iter(&points), chosen).iter().map(|it| it.kind)),
            expected
        );
    }
}

#[test]
fn a_backup_says_what_it_lacks_and_whose_it_is() {
    let points = points(directory("pvc-1_n_db", Data::Missing), None);
    let notes = points.iter().filter(|it| it.kind == Kind::Backup).map(|it| it.notes().join(""));
    assert_eq!(
        Vec::from_iter(notes),
        [
            "made by the cluster other",
            "without the excluded paths cache",
            "damaged, so some files are missing"
        ]
    );
}

#[test]
fn a_standby_is_listed_but_is_no_newer_point_while_its_volume_is_there() {
    let status = json!({"node": "b", "path": "/s/v", "state": "Behind", "moment": day(5).to_string()});
    let annotations = json!({litek8s_protocol::local_path::standby::STATUS: status.to_string()});
    let object = from_value(json!({"metadata": {"annotations": annotations}})).unwrap();
    for (data, is_newer) in [(Data::Present, false), (Data::Unknown, true), (Data::Missing, true)] {
        let standby = litek8s_doctor::inspect::Standby::of(&object, day(6));
        let bound = Volume { phase: Some("Bound".to_owned()), standby, ..directory("pvc-1_n_db", data) };
        let points = collect(&catalog(), &[], &[bound], &[]);
        let (all, backup) = (Vec::from_iter(&points), points.iter().find(|it| it.id == "backup-4").unwrap());
        assert_eq!(points.iter().find(|it| it.kind == Kind::Standby).unwrap().time, Some(day(5)));
        assert!(newest_copy(&all, None).is_none());
        assert_eq!(newer(&all, backup).iter().any(|it| it.kind == Kind::Standby), is_newer, "{data:?}");
    }
}

#[test]
fn a_copy_that_was_replaced_says_whose_missing_writes_it_has() {
    for (diverged, kind, words) in [
        (Divergence::Standby(day(5)), Kind::DivergedCopy, "writes that the standby lacked"),
        (Divergence::Backup, Kind::OlderCopy, "writes that the backup lacked"),
    ] {
        let left =
            Volume { superseded: true, diverged: Some(diverged), ..directory("pvc-1_n_db", Data::Present) };
        let points = points(left, Some(6));
        let point = points.iter().find(|it| it.kind == kind).unwrap();
        assert!(point.notes()[0].contains(words) && !point.is_candidate, "{point}");
    }
}
