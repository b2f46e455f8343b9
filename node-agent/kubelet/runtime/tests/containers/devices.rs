//! Which devices a container can open.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use litek8s_runtime::{ContainerConfig, Device};

use crate::node::{Node, pod};

/// A loop device, which the kernel detaches when the returned file is closed.
fn loop_device(backing: &Path) -> (PathBuf, File) {
    fs::write(backing, [b'.'; 4096]).unwrap();
    let attached = Command::new("losetup").args(["--find", "--show"]).arg(backing).output().unwrap();
    assert!(attached.status.success(), "{attached:?}");
    let path = PathBuf::from(String::from_utf8(attached.stdout).unwrap().trim());
    let held = File::open(&path).unwrap();
    assert!(Command::new("losetup").arg("--detach").arg(&path).status().unwrap().success());
    (path, held)
}

pub(crate) async fn a_container_opens_only_the_devices_it_was_given(node: Node) {
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    let (path, held) = loop_device(&node.dir.join("disk"));
    let link = node.dir.join("link");
    symlink(path, &link).unwrap();
    let container = |id: &str, destination: &str, read_only| {
        let script = format!("exec 2>/dev/null; echo {id} >{destination}; head -c 3 {destination}; echo");
        let mut device = Device::new(&link, destination);
        device.read_only = read_only;
        let mut container = ContainerConfig::from(node.shell(id, &script));
        container.devices.push(device);
        container
    };
    assert_eq!(node.output(&sandbox, container("one", "/dev/disk/a", false)).await, "one\n");
    assert_eq!(node.output(&sandbox, container("two", "/mnt/volume", false)).await, "two\n");
    assert_eq!(node.output(&sandbox, container("reader", "/dev/a", true)).await, "two\n");
    let mut privileged = container("all", "/dev/a", false);
    privileged.spec.privileged = true;
    assert_eq!(node.output(&sandbox, privileged).await, "all\n");

    let minor = rustix::fs::minor(held.metadata().unwrap().rdev());
    let script = format!(
        "mknod /dev/a b 7 {minor}; mknod /dev/tun c 10 200; \
         for name in a tun; do (: </dev/$name) 2>&1 | grep -c 'not permitted'; done; true"
    );
    assert_eq!(node.output(&sandbox, node.shell("none", &script)).await, "1\n0\n");

    let mut file = container("file", "/dev/a", false);
    file.devices[0].source = node.dir.join("disk");
    let error = sandbox.start_container(file).await.unwrap_err().to_string();
    assert!(error.ends_with("/disk is not a device node"), "{error}");
}
