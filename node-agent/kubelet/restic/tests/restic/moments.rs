//! A complete snapshot holds one moment, whatever happens before and after it.

use std::time::Duration;

use super::{DESCRIBE, Fixture};

#[test]
fn a_backup_holds_the_frozen_moment_and_copies_only_what_changed() {
    let fixture = Fixture::new(
        r#"echo secret > ../outside; ln -s ../outside relative; ln -s "$PWD/.." absolute; mkfifo pipe; mkdir -p a/b
           head -c 8M /dev/urandom > cold; for name in busy gone late a/b/c $'odd\xe2\x82\n'; do echo 0 > "$name"; done
           ln busy a/second; chown 7:8 . cold; chmod 2750 . cold; touch -d 2020-01-01 busy empty"#,
    );
    let mut moment = String::new();
    let saved = fixture.back_up(&mut |step| match step {
        "Uploading" => drop(fixture.shell("echo 1 > new")),
        "Staging" => drop(fixture.shell("mv a moved; ln -s .. a")),
        "Freeze" => drop(fixture.shell("echo 1 > busy; touch -d 2020-01-01 busy; rm gone")),
        "Frozen" => {
            moment = fixture.shell(DESCRIBE);
            fixture.shell(
                "test $(du -sk ../disk/scratch | cut -f1) -lt 1000; echo 2 | tee busy late later; rm cold",
            );
        }
        _ => {}
    });
    assert!(saved.unwrap().bytes >= 8 << 20);
    assert_eq!(fixture.restored(), moment);
}

#[test]
fn a_quiet_volume_is_not_frozen_and_restic_waits_for_the_verdict() {
    let (fixture, mut is_finishing, mut has_waited) = (Fixture::new("echo 0 > file"), false, false);
    let saved = fixture.back_up(&mut |step| {
        is_finishing |= step == "Finishing";
        if is_finishing && step == "Confirm" {
            std::thread::sleep(Duration::from_secs(2));
            assert_eq!(fixture.shell("ls ../repository/snapshots | wc -l"), "1\n");
            has_waited = true;
        }
    });
    assert!(saved.unwrap().freeze_milliseconds == 0 && has_waited);
    assert_eq!(fixture.restored(), fixture.shell(DESCRIBE));
}

#[test]
fn an_unchanged_volume_takes_one_run_unless_its_parent_is_gone() {
    let fixture = Fixture::new("mkdir a; echo 0 > a/file; touch empty; ln -s a link; sleep 0.2");
    let uploads = || {
        let mut uploads = 0;
        fixture.back_up(&mut |step| uploads += usize::from(step == "Uploading")).unwrap();
        uploads
    };
    assert_eq!([uploads(), uploads(), uploads()], [1, 0, 0]);
    let snapshots = fixture.restic.snapshots().unwrap();
    assert_eq!(Vec::from_iter(snapshots.iter().map(|it| it.tags.complete)), [false, true, true, true]);
    fixture.restic.forget(std::slice::from_ref(&snapshots[0].id)).unwrap();
    assert_eq!(uploads(), 1);
    fixture.shell("touch -r a/file ../time; echo 1 > a/file; touch -r ../time a/file; sleep 0.2");
    assert_eq!(uploads(), 1);
    assert_eq!(fixture.restored(), fixture.shell(DESCRIBE));
}

#[test]
fn a_change_during_the_only_run_leads_to_a_freeze() {
    let (fixture, mut moment) = (Fixture::new("echo 0 | tee file cold; sleep 0.2"), String::new());
    fixture.back_up(&mut |_| {}).unwrap();
    let saved = fixture.back_up(&mut |step| match step {
        "Finishing" => drop(fixture.shell("echo 1 >> file")),
        "Frozen" => moment = fixture.shell(DESCRIBE),
        _ => assert_ne!(step, "Uploading"),
    });
    saved.unwrap();
    assert_eq!((fixture.complete_snapshots(), fixture.restored()), (2, moment));
}

#[test]
fn excluded_paths_are_neither_stored_nor_a_reason_to_freeze() {
    let mut fixture = Fixture::new(
        "mkdir -p cache a/cache a/b/logs; touch cache/x a/cache/x a/b/logs/x a/x.tmp x.tmp; head -c 1M /dev/urandom > busy",
    );
    fixture.excluded = ["cache", "**/logs", "*/*.tmp"].map(str::to_owned).into();
    for (changed, is_frozen) in [("cache/x", false), ("busy", true)] {
        let saved = fixture
            .back_up(&mut |_| drop(fixture.shell(&format!("echo | tee -a {changed} a/x.tmp"))))
            .unwrap();
        assert_eq!((saved.freeze_milliseconds > 0, saved.has_exclusions), (is_frozen, true));
        let stored = fixture.shell("restic ls -q latest --tag complete | sed -n 's,.*/data/,,p' | xargs");
        assert_eq!(stored, "a a/b a/cache a/cache/x busy x.tmp\n");
    }
    let size = fixture.restic.measure().unwrap();
    assert!((1 << 20..4 << 20).contains(&size), "{size}");
}

#[test]
fn a_run_that_has_read_a_placeholder_writes_no_snapshot() {
    let (fixture, mut attempts) = (Fixture::new("mkdir away; echo 0 > away/file"), 0);
    let saved = fixture.back_up(&mut |step| {
        attempts += usize::from(step == "Uploading");
        match (attempts, step) {
            (1, "Uploading") => drop(fixture.shell("mv away ..")),
            (1, "Staging") => drop(fixture.shell("mv ../away .")),
            _ => {}
        }
    });
    saved.unwrap();
    assert_eq!((attempts, fixture.complete_snapshots()), (2, 1));
    assert_eq!(fixture.restored(), fixture.shell(DESCRIBE));
}

mod long {
    use std::time::Instant;

    use super::{DESCRIBE, Fixture};

    #[test]
    fn a_volume_that_wakes_during_the_second_run_is_frozen_after_all() {
        let (fixture, mut moment) = (Fixture::new("echo 0 > file"), String::new());
        let saved = fixture.back_up(&mut |step| match step {
            "Finishing" => drop(fixture.shell("echo 1 >> file")),
            "Frozen" => moment = fixture.shell(DESCRIBE),
            _ => {}
        });
        saved.unwrap();
        assert_eq!(fixture.shell("ls ../repository/locks"), "");
        assert_eq!((fixture.complete_snapshots(), fixture.restored()), (1, moment));
    }

    #[test]
    fn the_next_backup_finds_a_change_that_has_kept_size_and_time() {
        let fixture = Fixture::new("");
        for content in ["0", "1"] {
            fixture.shell(&format!("echo {content} > file; touch -d 2020-01-01 file; sleep 0.2"));
            fixture.back_up(&mut |_| drop(fixture.shell("touch -d 2020-01-01 busy"))).unwrap();
            assert_eq!(fixture.restored(), fixture.shell(DESCRIBE));
        }
    }

    #[test]
    fn a_large_busy_file_is_read_once() {
        let fixture = Fixture::new("truncate -s 128M busy quiet");
        fixture
            .back_up(&mut |step| drop(fixture.shell(&format!("test {step} != Uploading || echo 1 >> busy"))))
            .unwrap();
        assert_eq!(
            fixture.shell("restic ls -q latest --tag partial | grep -o 'data/[a-z]*$'"),
            "data/quiet\n"
        );
        assert_eq!(fixture.restored(), fixture.shell(DESCRIBE));
    }

    #[test]
    fn a_million_small_files_and_a_busy_one() {
        let fixture =
            Fixture::new("for d in $(seq 1000); do mkdir $d; seq 1000 | split -l 1 -a 3 - $d/; done");
        let began = Instant::now();
        let saved = fixture.back_up(&mut |step| {
            println!("{step} at {:?}", began.elapsed());
            fixture.shell(&format!("test {step} = Confirm || echo {step} > busy"));
        });
        println!(
            "{:?} at {:?}; {}",
            saved.unwrap(),
            began.elapsed(),
            fixture.shell("grep VmHWM /proc/$PPID/status")
        );
        let found = fixture.shell(
            "restic ls -q latest --tag complete | grep -c '/data/.*/'
             for file in busy 1000/aab; do restic dump latest --tag complete /litek8s/claims/shop/data/$file; done",
        );
        assert_eq!(found, "1000000\nFreeze\n2\n");
    }
}
