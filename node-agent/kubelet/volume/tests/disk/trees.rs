//! `fsGroup`, disk usage and `hostPath` types.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::process::Command;

use litek8s_volume::fs_group::{ChangePolicy, FsGroup};
use litek8s_volume::host_path::HostPathType;
use litek8s_volume::remove::{self, Mounts};
use litek8s_volume::{directory, mount, usage};
use rustix::fs::{Mode, OFlags, mkdirat, openat};
use rustix::process::{Resource, Rlimit, setrlimit};

use crate::{access, isolated, put};

const GROUP: FsGroup = FsGroup { gid: 2000, read_only: false };

/// k3s-io/k3s#6401.
#[test]
fn a_user_with_the_fs_group_can_write_and_new_files_have_the_group() {
    isolated(|scratch| {
        let volume = scratch.join("local-path/claim");
        directory::volume(&volume, 0o777, None).unwrap();
        put(&volume.join("old/file"), "root's");
        GROUP.apply(&volume, ChangePolicy::Always).unwrap();
        assert_eq!(access(&scratch.join("local-path")).0, 0o700);

        // The shell starts inside, as a container does: the private parent would keep it out.
        std::env::set_current_dir(&volume).unwrap();
        let run = |gid, script| Command::new("sh").args(["-c", script]).uid(1000).gid(gid).status().unwrap();
        assert!(run(GROUP.gid, "echo >> old/file && echo > old/new").success());
        assert!(run(1000, "echo > new").success());
        assert_eq!(access(&volume.join("new")).1, GROUP.gid);
        assert_eq!(access(&volume.join("old")), (0o2770, GROUP.gid));
    });
}

#[test]
fn the_fs_group_follows_no_link_and_enters_no_mount() {
    isolated(|scratch| {
        let (volume, host) = (scratch.join("volume"), scratch.join("host"));
        put(&host.join("file"), "");
        mount::tmpfs(&volume.join("mounted"), None, 0o700, None).unwrap();
        symlink(&host, volume.join("directory")).unwrap();
        symlink(host.join("file"), volume.join("file")).unwrap();
        GROUP.apply(&volume, ChangePolicy::Always).unwrap();
        assert_eq!([access(&host), access(&volume.join("mounted"))], [(0o700, 0); 2]);
        assert_eq!(access(&host.join("file")), (0o600, 0));
    });
}

#[test]
fn on_root_mismatch_walks_only_when_the_root_differs() {
    isolated(|volume| {
        put(&volume.join("first"), "");
        GROUP.apply(volume, ChangePolicy::OnRootMismatch).unwrap();
        put(&volume.join("second"), "");
        GROUP.apply(volume, ChangePolicy::OnRootMismatch).unwrap();
        assert_eq!([access(&volume.join("first")).0, access(&volume.join("second")).0], [0o660, 0o600]);
    });
}

#[test]
fn usage_counts_allocated_blocks_once_and_no_mount() {
    isolated(|scratch| {
        let volume = scratch.join("volume");
        mount::tmpfs(&volume, None, 0o777, None).unwrap();
        put(&volume.join("d/file"), &"x".repeat(1 << 20));
        fs::hard_link(volume.join("d/file"), volume.join("again")).unwrap();
        File::create(volume.join("sparse")).unwrap().set_len(1 << 30).unwrap();
        mount::tmpfs(&volume.join("mounted"), None, 0o777, None).unwrap();
        put(&volume.join("mounted/file"), "x");
        assert_eq!(usage::measure(&volume).unwrap(), usage::Usage { bytes: 1 << 20, inodes: 4 });
    });
}

#[test]
fn a_tree_deeper_than_any_path_is_measured_and_removed() {
    isolated(|scratch| {
        mount::tmpfs(&scratch.join("memory"), None, 0o777, None).unwrap();
        let volume = scratch.join("memory/volume");
        fs::create_dir(&volume).unwrap();
        let mut deepest = File::open(&volume).unwrap().into();
        for _ in 0..5000 {
            mkdirat(&deepest, "sibling", Mode::RWXU).unwrap();
            mkdirat(&deepest, "deeper", Mode::RWXU).unwrap();
            deepest =
                openat::<_, &std::os::fd::OwnedFd>(&deepest, "deeper", OFlags::PATH, Mode::empty()).unwrap();
        }
        setrlimit(Resource::Nofile, Rlimit { current: Some(64), maximum: Some(64) }).unwrap();
        assert_eq!(usage::measure(&volume).unwrap().inodes, 10_001);
        remove::tree(&volume, Mounts::Refuse).unwrap();
        assert!(!volume.exists());
    });
}

#[test]
fn a_host_path_is_checked_and_made_by_its_type() {
    isolated(|host| {
        let ensure = |kind, path| HostPathType::parse(kind).unwrap().ensure(&host.join(path));
        ensure("DirectoryOrCreate", "a/b").unwrap();
        ensure("FileOrCreate", "a/file").unwrap();
        assert_eq!([access(&host.join("a")).0, access(&host.join("a/file")).0], [0o755, 0o644]);
        ensure("", "a/file").unwrap();
        std::os::unix::net::UnixListener::bind(host.join("socket")).unwrap();
        ensure("Socket", "socket").unwrap();
        for (kind, path) in [("FileOrCreate", "c/d"), ("File", "a"), ("DirectoryOrCreate", "a/file")] {
            assert!(ensure(kind, path).is_err(), "{kind} {path}");
        }
        let expected = format!("hostPath type check failed: {}/c is not a directory", host.display());
        assert_eq!(ensure("Directory", "c").unwrap_err().to_string(), expected);
    });
}
