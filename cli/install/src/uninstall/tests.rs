//! What stays after each kind of removal.

use super::*;
use crate::testing::{Fixture, program, program_without_config};

const OBJECTS: &str = "/var/lib/litek8s/raft/log";
const VOLUME: &str = "/var/lib/litek8s/agent/storage/pvc-1_default_a/file";
const CLEANUP: &str = "/proc/self/exe agent --cleanup";

fn server(flags: &str, before: &[&str], after: &[&str]) -> Fixture {
    let fixture = Fixture::new();
    fixture.answer("systemctl", "ActiveState=inactive");
    before.iter().for_each(|file| fixture.write(file, ""));
    fixture.install(Role::Server, flags).unwrap();
    after.iter().chain(&[binary::LOCAL, binary::PREVIOUS]).for_each(|file| fixture.write(file, ""));
    fixture
}

fn left(fixture: &Fixture, delete_data: bool, delete_volumes: bool) -> Vec<String> {
    fixture.answer(CLEANUP, "");
    Uninstall { delete_data, delete_volumes }.remove(&fixture.machine, &program()).unwrap();
    fixture.files(Path::new("/"))
}

#[test]
fn data_and_volumes_go_only_when_asked() {
    let installed = || server("", &[], &[OBJECTS, VOLUME]);
    assert_eq!(left(&installed(), false, false), [VOLUME, OBJECTS]);
    assert_eq!(left(&installed(), true, false), [VOLUME]);
    assert_eq!(left(&installed(), false, true), [OBJECTS]);
    let fixture = installed();
    assert!(left(&fixture, true, true).is_empty());
    assert!(!fixture.machine.exists("/var/lib/litek8s"));
}

#[test]
fn the_trash_counts_as_volumes_and_a_volume_in_another_folder_always_stays() {
    let (trash, other) =
        ("/var/lib/litek8s/agent/storage/.trash/1/pvc-1/file", "/var/lib/litek8s/fast/pvc-2/file");
    let fixture = server("", &[], &[OBJECTS, trash, other]);
    let records = fixture.machine.path("/var/lib/litek8s/agent/volumes");
    std::fs::create_dir(&records).unwrap();
    std::os::unix::fs::symlink("/var/lib/litek8s/fast/pvc-2", records.join("pvc-2")).unwrap();
    for delete_volumes in [false, true] {
        left(&fixture, true, delete_volumes);
        assert_eq!(
            [OBJECTS, trash, other].map(|file| fixture.machine.exists(file)),
            [false, !delete_volumes, true]
        );
    }
}

#[test]
fn standby_copies_count_as_volumes() {
    let (own, other) = (
        "/var/lib/litek8s/agent/storage/.standby/g/pvc-1/file",
        "/var/lib/litek8s/fast/.standby/g/pvc-2/file",
    );
    let fixture = server("", &[], &[OBJECTS, own, other]);
    let record = r#"{"folders": ["/var/lib/litek8s/agent/storage", "/var/lib/litek8s/fast"]}"#;
    fixture.write("/var/lib/litek8s/agent/standbys/g.copies", record);
    for delete_volumes in [false, true] {
        left(&fixture, true, delete_volumes);
        assert_eq!([own, other].map(|file| fixture.machine.exists(file)), [!delete_volumes, true]);
    }
}

#[test]
fn a_directory_of_a_pattern_goes_only_if_it_was_made_for_its_volume() {
    let files =
        ["/var/lib/litek8s/agent/storage/ns/made/file", "/var/lib/litek8s/agent/storage/ns/found/file"];
    let fixture = server("", &[], &files);
    let storage = fixture.machine.path("/var/lib/litek8s/agent/storage");
    std::os::unix::fs::symlink("ns/made", storage.join("pvc-1_ns_made")).unwrap();
    std::os::unix::fs::symlink(storage.join("ns/found"), storage.join("pvc-2_ns_found")).unwrap();
    left(&fixture, true, true);
    assert_eq!(files.map(|file| fixture.machine.exists(file)), [false, true]);
}

#[test]
fn a_directory_with_other_files_and_a_mount_are_spared() {
    let (mine, mounted) = ("/srv/all/photo", "/srv/node/disk/file");
    let volume = "/srv/node/storage/pvc-1/file";
    let fixture =
        server("--data-dir /srv/all --node-dir /srv/node", &[mine], &[mounted, volume, "/srv/node/node.key"]);
    fixture.write("/proc/self/mounts", "a / ext4 rw 0 0\nb /srv/node/disk ext4 rw 0 0\n");
    // The second run finds the directories without a unit.
    assert!(left(&fixture, false, false).contains(&"/srv/node/node.key".to_owned()));
    assert_eq!(left(&fixture, true, false), ["/proc/self/mounts", mine, mounted, volume]);
}

#[test]
fn network_managers_file_comes_and_goes() {
    let theirs = "/etc/NetworkManager/conf.d/theirs.conf";
    let fixture = server("", &[theirs], &[]);
    assert!(fixture.machine.exists(network_manager::FILE));
    assert_eq!(left(&fixture, false, false), [theirs]);
}

#[test]
fn the_cgroups_that_systemd_does_not_manage_are_removed() {
    let fixture = server("", &[], &[]);
    fixture.write("/proc/self/mounts", "cgroup /sys/fs/cgroup/freezer cgroup rw,freezer 0 0\n");
    for cgroup in ["system.slice/litek8s-pods.service/pods/burstable", "other"] {
        std::fs::create_dir_all(fixture.machine.path("/sys/fs/cgroup/freezer").join(cgroup)).unwrap();
    }
    left(&fixture, false, false);
    assert_eq!(
        fixture.machine.entries("/sys/fs/cgroup/freezer"),
        [Path::new("/sys/fs/cgroup/freezer/other")]
    );
}

#[test]
fn nothing_is_deleted_while_the_node_is_not_clean() {
    let fixture = server("", &[], &[OBJECTS, VOLUME]);
    let before = fixture.files(Path::new("/"));
    Uninstall { delete_data: true, delete_volumes: true }.remove(&fixture.machine, &program()).unwrap_err();
    assert_eq!(fixture.files(Path::new("/")), before);
    let cleanup = format!("{CLEANUP} --state-dir=/var/lib/litek8s/agent");
    assert_eq!(fixture.calls(), ["systemctl disable --quiet --now litek8s-server.service", cleanup.as_str()]);
}

#[test]
fn pods_get_the_grace_periods_of_the_service() {
    let grace = "--shutdown-grace-period-by-pod-priority=0=30s,1000=5m";
    let fixture = server(grace, &[], &[]);
    left(&fixture, false, false);
    let cleanup = format!("{CLEANUP} --state-dir=/var/lib/litek8s/agent {grace}");
    assert!(fixture.calls().contains(&cleanup), "{:?}", fixture.calls());
}

#[test]
fn a_mount_is_spared_when_a_link_leads_to_the_directory() {
    let (disk, share) = ("/real/node/disk/file", "/real/node/storage/pvc-1/nfs/file");
    let fixture = server("--node-dir /srv/node", &[], &[disk, share, "/real/node/node.key"]);
    std::os::unix::fs::symlink("real", fixture.machine.path("/srv")).unwrap();
    let mounts = "a /real/node/disk ext4 rw 0 0\nb /real/node/storage/pvc-1/nfs nfs rw 0 0\n";
    fixture.write("/proc/self/mounts", mounts);
    assert_eq!(left(&fixture, true, true), ["/proc/self/mounts", disk, share, "/srv"]);
}

#[test]
fn a_directory_that_was_empty_or_was_given_up_is_spared() {
    let fixture = server("--data-dir /old", &[], &[]);
    left(&fixture, false, false);
    std::fs::create_dir_all(fixture.machine.path("/mnt/disk")).unwrap();
    fixture.install(Role::Server, "--data-dir /mnt/disk").unwrap();
    let photos = ["/mnt/disk/photo", "/old/photo"];
    photos.iter().for_each(|file| fixture.write(file, ""));
    assert_eq!(left(&fixture, true, true), photos);
}

#[test]
fn nothing_is_deleted_while_another_process_uses_a_directory_in_ours() {
    let lock = "/var/lib/litek8s/witness/litek8s.lock";
    let fixture = server("", &[], &[OBJECTS, lock]);
    let held = std::fs::File::open(fixture.machine.path(lock)).unwrap();
    held.lock().unwrap();
    fixture.answer(CLEANUP, "");
    let asked = Uninstall { delete_data: true, delete_volumes: false };
    let error = asked.remove(&fixture.machine, &program()).unwrap_err().to_string();
    assert!(error.contains("is using /var/lib/litek8s/witness:"), "{error}");
    assert!(fixture.machine.exists(OBJECTS) && fixture.machine.exists(lock));
}

#[test]
fn mounts_and_volumes_among_the_configuration_are_spared() {
    let (volume, mounted) = ("/etc/litek8s/node/storage/pvc-1/file", "/etc/litek8s/shared/file");
    let others = ["/etc/litek8s/node/node.key", "/etc/litek8s/server.env"];
    let fixture = server("--node-dir /etc/litek8s/node", &[], &[volume, mounted, others[0], others[1]]);
    fixture.write("/proc/self/mounts", "a /etc/litek8s/shared nfs rw 0 0\n");
    assert_eq!(left(&fixture, true, false), [volume, mounted, "/proc/self/mounts"]);
}

#[test]
fn the_binary_stays_while_another_unit_runs_it() {
    for (file, command, stays) in [
        ("witness.service", "/usr/local/bin/litek8s witness", true),
        ("lb.service", "-litek8s lb", true),
        ("lb.service.d/override.conf", "/bin/sh -c '/usr/local/bin/litek8s lb $FLAGS'", true),
        ("other.service", "/opt/litek8s lb --name litek8s", false),
    ] {
        let fixture = server("", &[], &[]);
        fixture.write(&unit::path(file), &format!("[Service]\nExecStart={command}\n"));
        left(&fixture, false, false);
        assert_eq!(fixture.machine.exists(binary::LOCAL), stays, "{command}");
    }
}

#[test]
fn a_missing_configuration_file_is_reported_with_its_cure() {
    let fixture = server("", &[], &[OBJECTS]);
    let before = fixture.files(Path::new("/"));
    let asked = Uninstall { delete_data: true, delete_volumes: true };
    let error = format!("{:#}", asked.remove(&fixture.machine, &program_without_config()).unwrap_err());
    assert!(error.contains("recreate its --config file") && error.ends_with("no such file"), "{error}");
    assert_eq!(fixture.files(Path::new("/")), before);
    assert!(fixture.calls().is_empty());
}

const PASSPHRASE: &str = "/var/lib/litek8s/secrets-encryption/snapshot-passphrase";

#[test]
fn the_passphrase_stays_with_snapshots_that_are_kept_elsewhere() {
    let (keys, own) = ("/var/lib/litek8s/secrets-encryption/keys.json", "/etc/litek8s/passphrase");
    for (flags, passphrase, stays) in [
        ("", PASSPHRASE, false),
        ("--snapshot-dir /var/lib/litek8s/other", PASSPHRASE, false),
        ("--snapshot-dir /mnt/nas", PASSPHRASE, true),
        ("--snapshot-passphrase-file /etc/litek8s/passphrase", own, false),
        ("--snapshot-dir /mnt/nas --snapshot-passphrase-file /etc/litek8s/passphrase", own, true),
    ] {
        let fixture = server(flags, &[], &[OBJECTS, keys, passphrase, "/var/lib/litek8s/snapshots/a.snap"]);
        // As dpkg removes the package, and purges it later.
        left(&fixture, false, false);
        for _ in 0..2 {
            left(&fixture, true, true);
            assert_eq!(
                [OBJECTS, keys, passphrase].map(|it| fixture.machine.exists(it)),
                [false, false, stays],
                "{flags}"
            );
        }
        fixture.machine.remove(passphrase).unwrap();
        assert!(left(&fixture, true, true).is_empty(), "{flags}");
    }
}

#[test]
fn the_passphrase_stays_with_a_disk_that_is_mounted_for_the_snapshots() {
    let snapshot = "/var/lib/litek8s/snapshots/a.snap";
    let fixture = server("", &[], &[OBJECTS, PASSPHRASE, snapshot]);
    fixture.write("/proc/self/mounts", "a / ext4 rw 0 0\nb /var/lib/litek8s/snapshots nfs rw 0 0\n");
    left(&fixture, true, true);
    assert_eq!([OBJECTS, PASSPHRASE, snapshot].map(|it| fixture.machine.exists(it)), [false, true, true]);
}

#[test]
fn the_passphrase_stays_with_a_link_or_a_disk_that_is_away() {
    for case in ["link", "dangling link", "fstab"] {
        let fixture = server("", &[], &[OBJECTS, PASSPHRASE]);
        let snapshots = fixture.machine.path("/var/lib/litek8s/snapshots");
        if case == "fstab" {
            std::fs::create_dir(snapshots).unwrap();
            fixture.write("/etc/fstab", "nas:/a /var/lib/litek8s/snapshots nfs nofail 0 0\n");
        } else {
            std::os::unix::fs::symlink("../../../mnt/nas", snapshots).unwrap();
        }
        if case == "link" {
            fixture.write("/mnt/nas/a.snap", "");
        }
        for delete_volumes in [false, true] {
            left(&fixture, true, delete_volumes);
            assert_eq!([OBJECTS, PASSPHRASE].map(|it| fixture.machine.exists(it)), [false, true], "{case}");
        }
    }
}

#[test]
fn a_repository_of_backups_in_the_data_directory_stays() {
    let files = ["config", "data/00/a", "keys/a"].map(|name| format!("/var/lib/litek8s/backups/{name}"));
    let fixture = server("", &[], &[OBJECTS]);
    files.iter().for_each(|file| fixture.write(file, ""));
    assert_eq!(left(&fixture, true, true), files);
}
