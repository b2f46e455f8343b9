//! The repository is read back within its budget, and only what was read counts as verified.

use litek8s_crds::backup::{ANNOTATION_CHECK_REPORT, ANNOTATION_DAMAGE_REPORT};

use super::*;

const GIB: u64 = 1 << 30;

/// A remote repository of that size, before its first run.
fn remote(size: u64) -> World {
    let mut world = World::new();
    world.spec(json!({"repository": "rest:https://nas.example/"}));
    world.size = size;
    world
}

/// The first bytes of the pack files that restic reads in these jobs.
fn first_bytes(log: &[String]) -> Vec<u64> {
    let subsets = log.iter().filter_map(|line| line.strip_prefix("a check ")?.split_once('/'));
    let subsets = subsets.map(|(n, t)| (n.parse::<u64>().unwrap(), t.parse::<u64>().unwrap()));
    subsets.flat_map(|(n, t)| (0..256).filter(move |byte| byte % t == n - 1)).collect()
}

impl World {
    /// The day of the claim's verified backup.
    fn verified(&self, claim: &str) -> Option<String> {
        let verified = self.status().claims[claim].verified.clone();
        verified.map(|it| it.backup_time.0.strftime("%m-%d").to_string())
    }
}

#[test]
fn a_small_repository_of_any_kind_is_verified_by_every_run() {
    for mut world in [World::new(), remote(1000)] {
        world.run("1m");
        world.next_day();
        for task in world.status().claims.values().chain([&world.status().server]) {
            assert_eq!(task.verified.as_ref().unwrap().snapshot, task.last_backup.as_ref().unwrap().snapshot);
        }
    }
}

#[test]
fn a_pass_reads_every_pack_once_within_the_budget_while_the_repository_grows() {
    let mut world = remote(5 * GIB);
    let mut read = first_bytes(&world.run("1m"));
    let (mut traffic, mut days) = (read.len() as u64 * world.size / 256, 1);
    world.add_claim("late", "late", "a");
    while read.len() < 256 {
        assert_eq!(world.verified("app/db"), None);
        world.size += GIB / 2;
        let today = first_bytes(&world.next_day());
        (traffic, days) = (traffic + today.len() as u64 * world.size / 256, days + 1);
        assert!(traffic <= days * GIB && days < 20, "{traffic} bytes in {days} days");
        read.extend(today);
    }
    read.sort_unstable();
    assert_eq!(read, Vec::from_iter(0..256));
    assert_eq!(
        world.verified("app/db").unwrap(),
        "06-01",
        "later backups may have added to earlier portions"
    );
    assert_eq!(world.verified("app/late"), None);
}

#[test]
fn a_verified_backup_outlasts_the_policy_and_a_removed_one_is_not_verified() {
    let mut world = remote(7 * GIB);
    world.spec(json!({"keep": {"last": 1}}));
    world.run("1m");
    for _ in 0..20 {
        world.next_day();
        let days = world.days("db", true);
        assert!(
            days.len() <= 4 && world.verified("app/db").is_none_or(|day| days.contains(&day)),
            "{days:?}"
        );
    }
    let verified = world.status().claims["app/db"].verified.clone().unwrap().snapshot;
    world.repository.as_mut().unwrap().retain(|it| !it.id.starts_with(&verified));
    world.next_day();
    assert!(world.status().claims["app/db"].verified.as_ref().is_none_or(|it| it.snapshot != verified));
}

#[test]
fn the_budget_holds_for_any_schedule_and_size() {
    for (period, runs, size, budget, expected) in [
        ("1h", 48, 64 * GIB, json!("2Gi"), 20..=24),
        ("168h", 4, 64 * GIB, json!(GIB), 32..=88),
        ("24h", 8, 1536 * GIB, Value::Null, 1..=1),
        ("24h", 2, 1000, json!(0), 0..=0),
    ] {
        let (mut world, mut portions) = (remote(size), 0);
        world.spec(json!({"schedule": format!("@every {period}"), "verifyBytesPerDay": budget}));
        for _ in 0..runs {
            portions += first_bytes(&world.run("1m")).len();
            world.now += span(period) - span("1m");
        }
        assert!(expected.contains(&portions), "every {period}: {portions}");
    }
}

#[test]
fn a_large_directory_is_read_once_a_month() {
    let mut world = World::new();
    world.size = 3000 * GIB;
    for _ in 0..31 {
        world.next_day();
    }
    assert!(world.verified("app/db").is_some());
}

#[test]
fn a_failed_check_verifies_nothing_and_its_portion_is_read_again() {
    let mut world = remote(7 * GIB / 4);
    world.fail("check", Reason::Unreachable);
    assert_eq!(world.run("10s").last().unwrap(), "a check 1/2");
    world.fault = None;
    assert_eq!(first_bytes(&world.next_day()), Vec::from_iter((0..256).step_by(2)));
    assert_eq!(world.verified("app/db"), None);
    world.next_day();
    assert_eq!(world.verified("app/db").unwrap(), "06-02");
}

#[test]
fn remote_storage_of_unknown_size_is_not_read() {
    for (mut world, check) in [(World::new(), "a check 1/1"), (remote(1000), "a check")] {
        world.fail("measure", Reason::Failed);
        assert_eq!(world.run("1m")[5], check);
        assert_eq!(world.condition(MAINTAINED), "True Checked");
    }
}

#[test]
fn damage_another_disk_and_a_restored_server_void_the_verification() {
    let changes: [fn(&mut World); 3] = [
        |world| {
            world.put(config_key(), json!({"metadata": {"annotations": {ANNOTATION_DAMAGE_REPORT: "1"}}}))
        },
        |world| {
            world.repository_id = "r2";
            world.request("1 app/files");
        },
        |world| {
            let annotations = json!({litek8s_protocol::backup::timeline::ANNOTATION: "7"});
            world.put(
                core_key("namespaces", "", "kube-system"),
                json!({"metadata": {"annotations": annotations}}),
            );
        },
    ];
    for change in changes {
        let mut world = World::backed_up();
        assert!(world.verified("app/db").is_some());
        change(&mut world);
        world.run("1m");
        assert_eq!(world.verified("app/db"), None);
    }
}

#[test]
fn a_command_verifies_only_the_backups_that_it_names() {
    let mut world = remote(100 * GIB);
    world.run("1m");
    let report = format!("1 {}", world.status().claims["app/db"].last_backup.clone().unwrap().snapshot);
    world.put(config_key(), json!({"metadata": {"annotations": {ANNOTATION_CHECK_REPORT: report}}}));
    world.next_day();
    assert_eq!(["app/db", "app/files"].map(|it| world.verified(it)), [Some("06-01".to_owned()), None]);
}
