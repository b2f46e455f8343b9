//! The files of ConfigMap, Secret and projected volumes.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use litek8s_volume::atomic::{Payload, ProjectedFile, write, write_within};
use litek8s_volume::fs_group::FsGroup;
use litek8s_volume::quota::Quota;
use litek8s_volume::{DiskError, mount, sub_path};

use crate::{access, isolated, names, text};

fn payload(files: &[(&str, &str)]) -> Payload {
    let file = |data: &str| ProjectedFile { data: data.into(), mode: 0o644, owner: None };
    files.iter().map(|(path, data)| ((*path).to_owned(), file(data))).collect()
}

#[test]
fn an_update_switches_the_data_link_and_leaves_nothing_old() {
    isolated(|volume| {
        assert!(write(volume, &payload(&[("a", "1"), ("gone", "2"), ("./d/e/f", "3")]), None).unwrap());
        let first = fs::read_link(volume.join("..data")).unwrap();
        assert_eq!(fs::read_link(volume.join("d")).unwrap(), Path::new("..data/d"));
        assert_eq!((access(&volume.join("d/e")).0, access(&volume.join("d/e/f")).0), (0o755, 0o644));
        sub_path::create_mount_point(volume, "nested/volume", true).unwrap();

        assert!(write(volume, &payload(&[("a", "4"), ("d/e/f", "3")]), None).unwrap());
        let second = fs::read_link(volume.join("..data")).unwrap();
        assert_ne!(first, second);
        assert_eq!(names(volume), [second.to_str().unwrap(), "..data", "a", "d", "nested"]);
        assert_eq!(text(&volume.join("a")), "4");
    });
}

#[test]
fn the_same_payload_writes_nothing_unless_the_files_were_damaged() {
    isolated(|volume| {
        let files = payload(&[("a", "1"), ("d/b", "2")]);
        write(volume, &files, None).unwrap();
        sub_path::create_mount_point(volume, "d/mounted", false).unwrap();
        let before = names(volume);
        assert!(!write(volume, &files, None).unwrap());
        assert_eq!(names(volume), before);

        // What a power cut leaves.
        fs::write(volume.join("d/b"), "").unwrap();
        std::os::unix::fs::symlink("nowhere", volume.join("..data_tmp")).unwrap();
        assert!(write(volume, &files, None).unwrap());
        assert_eq!((text(&volume.join("d/b")).as_str(), names(volume).len()), ("2", before.len()));
    });
}

#[test]
fn files_get_their_owner_and_the_fs_group() {
    isolated(|volume| {
        let token = ProjectedFile { data: b"t".into(), mode: 0o600, owner: Some(1000) };
        let (files, group) =
            (Payload::from([("d/token".into(), token)]), FsGroup { gid: 7, read_only: true });
        write(volume, &files, Some(group)).unwrap();
        assert_eq!((access(&volume.join("d")), access(&volume.join("d/token"))), ((0o2755, 7), (0o640, 7)));
        assert_eq!(fs::metadata(volume.join("d/token")).unwrap().uid(), 1000);
        assert!(!write(volume, &files, Some(group)).unwrap());
    });
}

#[test]
fn a_path_that_could_leave_the_volume_is_refused() {
    isolated(|volume| {
        for path in ["", ".", "/a", "../a", "a/../../b", "..data", "./..data/a"] {
            let result = write(volume, &payload(&[(path, "x")]), None);
            assert!(matches!(result, Err(DiskError::InvalidPath { .. })), "{path}: {result:?}");
        }
        assert!(names(volume).is_empty());
    });
}

#[test]
fn a_full_disk_keeps_the_old_content() {
    isolated(|scratch| {
        let volume = scratch.join("volume");
        mount::tmpfs(&volume, Some(1 << 16), 0o777, None).unwrap();
        write(&volume, &payload(&[("a", "old")]), None).unwrap();
        let before = names(&volume);
        let error = write(&volume, &payload(&[("a", &"x".repeat(1 << 20))]), None).unwrap_err();
        assert!(error.to_string().contains("No space left"), "{error}");
        assert_eq!((text(&volume.join("a")).as_str(), names(&volume)), ("old", before));
    });
}

#[test]
fn the_volumes_below_a_directory_share_its_quota() {
    isolated(|scratch| {
        let root = scratch.join("pod");
        mount::tmpfs(&root, None, 0o700, None).unwrap();
        let quota = || Quota::new(root.clone(), 4 << 20);
        let put = |quota: &mut Quota, name: &str, files: &[(&str, &str)]| {
            fs::create_dir_all(root.join(name)).unwrap();
            write_within(&root.join(name), &payload(files), None, Some(quota)).map_err(|e| e.to_string())
        };
        let [old, new] = ["o", "n"].map(|letter| letter.repeat(1 << 20));
        let mut series = quota();
        // Each old version is gone by the time the next volume is written.
        for content in [&old, &new] {
            for name in ["a", "b"] {
                assert_eq!(put(&mut series, name, &[("file", content)]), Ok(true));
            }
        }
        assert_eq!(put(&mut series, "c", &[("file", &old)]), Ok(true));
        for quota in [&mut series, &mut quota()] {
            let error = put(quota, "a", &[("file", &old)]).unwrap_err();
            assert!(error.contains("more than 4 MiB") && text(&root.join("a/file")) == new, "{error}");
            assert_eq!(put(quota, "a", &[("file", &new)]), Ok(false));
            assert!(put(quota, "d", &[(&"deep/".repeat(1024), "")]).unwrap_err().contains("more than 4 MiB"));
        }
    });
}
