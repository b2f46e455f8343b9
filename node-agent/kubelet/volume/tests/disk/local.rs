//! `local` volumes with mounts of their own.

use std::path::Path;
use std::process::Command;

use litek8s_volume::local::LocalMount;
use litek8s_volume::remove::{self, Mounts};

use crate::{isolated, put, text};

fn shell(script: &str, directory: &Path) -> String {
    let script = format!("PATH=$PATH:/usr/sbin:/sbin; {script}");
    let output = Command::new("sh").args(["-ec", script.as_str()]).current_dir(directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
fn a_directory_and_a_device_get_their_options_once_and_outlive_the_pod() {
    isolated(|scratch| {
        // The loop device goes with its last mount.
        let script = "mke2fs -qt ext4 image 8M >&2; mkdir disk; mount -o loop,nosuid image disk; findmnt -no SOURCE -M disk";
        let (device, disk, target) =
            (shell(script, scratch), scratch.join("disk"), scratch.join("pod/volume"));
        assert_eq!(LocalMount::new(None, &[]).apply(&disk, &target).unwrap(), disk.as_path());
        let error = LocalMount::new(Some("unknown"), &[]).apply(Path::new(&device), &target).unwrap_err();
        assert!(error.to_string().contains("lacks the file system unknown"), "{error}");

        let options =
            LocalMount::new(None, &["defaults,ro,noexec", "noatime", "rw", "discard"].map(str::to_owned));
        for (source, flags) in
            [(disk.as_path(), "rw,nosuid,noexec,noatime"), (Path::new(&device), "rw,noexec,noatime")]
        {
            options.apply(source, &target).unwrap();
            put(&options.apply(source, &target).unwrap().join("file"), flags);
            assert_eq!(shell("findmnt -no VFS-OPTIONS -M pod/volume", scratch), flags);
            remove::tree(&scratch.join("pod"), Mounts::Unmount).unwrap();
            assert_eq!(text(&disk.join("file")), flags);
        }
        assert_eq!(shell("findmnt -no VFS-OPTIONS -M disk", scratch), "rw,nosuid,relatime");
    });
}
