//! tmpfs, image volumes and `subPath`, and their removal.

use std::fs;
use std::os::unix::fs::symlink;

use litek8s_volume::fs_group::FsGroup;
use litek8s_volume::remove::{self, Mounts};
use litek8s_volume::{DiskError, directory, mount, sub_path};
use rustix::fs::{CWD, FileType, Mode, mknodat};
use rustix::mount::{MountPropagationFlags, mount_bind, mount_change};

use crate::{access, isolated, names, put, text};

#[test]
fn a_tmpfs_has_its_size_and_group_and_is_mounted_once() {
    isolated(|scratch| {
        let (volume, group) = (scratch.join("pod/volume"), Some(FsGroup { gid: 7, read_only: false }));
        mount::tmpfs(&volume, Some(1 << 20), 0o1777, group).unwrap();
        put(&volume.join("file"), "kept");
        mount::tmpfs(&volume, Some(1 << 20), 0o1777, group).unwrap();
        assert_eq!((text(&volume.join("file")).as_str(), access(&volume)), ("kept", (0o3777, 7)));
        let statistics = rustix::fs::statvfs(&volume).unwrap();
        assert_eq!(statistics.f_blocks * statistics.f_frsize, 1 << 20);
    });
}

#[test]
fn an_image_of_any_number_of_layers_is_mounted_read_only() {
    isolated(|scratch| {
        let layers: Vec<_> = (0..120).map(|index| scratch.join(format!("{index:064}"))).collect();
        for (index, layer) in layers.iter().enumerate() {
            put(&layer.join("top"), &index.to_string());
        }
        for count in [1, 120] {
            let volume = scratch.join("pod").join(count.to_string());
            mount::image(&volume, &layers[..count]).unwrap();
            assert_eq!(text(&volume.join("top")), (count - 1).to_string());
            assert!(fs::write(volume.join("new"), "").is_err());
        }
        remove::tree(&scratch.join("pod"), Mounts::Unmount).unwrap();
        assert!(!scratch.join("pod").exists() && layers.iter().all(|layer| layer.join("top").exists()));
    });
}

#[test]
fn a_missing_sub_path_becomes_a_directory_like_its_volume() {
    isolated(|scratch| {
        let (volume, target) = (scratch.join("volume"), scratch.join("binds/0"));
        directory::volume(&volume, 0o777, Some(FsGroup { gid: 7, read_only: false })).unwrap();
        sub_path::bind(&volume, "./a/b/", &target).unwrap();
        assert_eq!([access(&volume.join("a")), access(&target)], [(0o2777, 7); 2]);
        put(&target.join("file"), "1");
        assert_eq!(text(&volume.join("a/b/file")), "1");
    });
}

#[test]
fn a_sub_path_stays_the_file_it_was_until_it_is_bound_again() {
    isolated(|scratch| {
        let (volume, target) = (scratch.join("volume"), scratch.join("binds/0"));
        put(&volume.join("one"), "1");
        put(&volume.join("two"), "2");
        symlink("one", volume.join("link")).unwrap();
        sub_path::bind(&volume, "link", &target).unwrap();
        fs::remove_file(volume.join("link")).unwrap();
        fs::remove_file(volume.join("one")).unwrap();
        symlink(volume.join("two"), volume.join("link")).unwrap();
        assert_eq!(text(&target), "1");
        sub_path::bind(&volume, "link", &target).unwrap();
        assert_eq!(text(&target), "2");
    });
}

#[test]
fn no_link_leads_a_sub_path_out_of_its_volume() {
    isolated(|scratch| {
        let (volume, host, target) = (scratch.join("volume"), scratch.join("host"), scratch.join("binds/0"));
        put(&host.join("secret"), "x");
        fs::create_dir(&volume).unwrap();
        symlink(&host, volume.join("absolute")).unwrap();
        symlink("../host", volume.join("relative")).unwrap();
        symlink("../host/new", volume.join("dangling")).unwrap();
        for path in ["absolute", "relative/secret", "relative/new/b", "dangling", "dangling/b", "../host"] {
            assert!(sub_path::bind(&volume, path, &target).is_err(), "{path}");
            assert!(sub_path::read(&volume, path, 10).is_err(), "{path}");
            assert!(!target.exists() && names(&host) == ["secret"], "{path}");
        }
    });
}

#[test]
fn only_a_regular_file_within_the_limit_is_read() {
    isolated(|volume| {
        put(&volume.join("file"), "12345");
        mknodat(CWD, volume.join("fifo"), FileType::Fifo, Mode::RWXU, 0).unwrap();
        assert_eq!(sub_path::read(volume, "file", 5).unwrap().unwrap(), b"12345");
        assert_eq!(sub_path::read(volume, "missing/file", 5).unwrap(), None);
        assert!(sub_path::read(volume, "file", 4).is_err() && sub_path::read(volume, "fifo", 5).is_err());
    });
}

/// kubernetes/kubernetes#72257.
#[test]
fn removing_a_pod_leaves_the_data_of_a_sub_path_that_is_still_mounted() {
    isolated(|scratch| {
        let (local, pod) = (scratch.join("local"), scratch.join("pod"));
        put(&local.join("data/rows"), "precious");
        sub_path::bind(&local, "data", &pod.join("subpaths/db/0")).unwrap();
        sub_path::bind(&local, "data/rows", &pod.join("subpaths/db/1")).unwrap();
        mount_bind(&local, pod.join("subpaths/db/0")).unwrap();
        symlink(&local, pod.join("link")).unwrap();
        let _busy = fs::File::open(pod.join("subpaths/db/1")).unwrap();

        let refused = remove::tree(&pod, Mounts::Refuse);
        assert!(matches!(refused, Err(DiskError::MountPoint { .. })), "{refused:?}");
        remove::tree(&pod, Mounts::Unmount).unwrap();
        remove::tree(&pod, Mounts::Unmount).unwrap();
        assert!(!pod.exists());
        assert_eq!(text(&local.join("data/rows")), "precious");
        assert!(!text("/proc/self/mountinfo".as_ref()).contains(pod.to_str().unwrap()));
    });
}

#[test]
fn removing_a_pod_unmounts_nothing_of_the_host() {
    isolated(|scratch| {
        let (host, pod) = (scratch.join("host"), scratch.join("pod"));
        mount::tmpfs(&host, None, 0o755, None).unwrap();
        mount_change(&host, MountPropagationFlags::SHARED).unwrap();
        sub_path::bind(&host, "media", &pod.join("0")).unwrap();
        mount::tmpfs(&host.join("media/disk"), None, 0o755, None).unwrap();
        assert!(mount::is_mount_point(&pod.join("0/disk")).unwrap());
        remove::tree(&pod, Mounts::Unmount).unwrap();
        assert!(!pod.exists() && mount::is_mount_point(&host.join("media/disk")).unwrap());
    });
}
