//! Which devices a container can open.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use litek8s_runtime::{ContainerConfig, ContainerSpec, Device, Mount, Propagation, SandboxSpec};
use rustix::fs::{CWD, FileType, Mode, mknodat};

use crate::node::{Node, eventually, exec, pod};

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

/// The node plugin of a CSI driver. Its `/dev` stands in for the host's.
pub(crate) async fn a_storage_driver_sees_new_devices_and_leaves_no_mount_of_its_own(node: Node) {
    let spec = SandboxSpec { host_network: true, host_ipc: true, host_pid: true, ..pod("a") };
    let sandbox = node.open().await.create_sandbox(spec).await.unwrap();
    let [dev, pods, message] = ["dev", "pods", "message"].map(|name| node.dir.join(name));
    [&dev, &pods].iter().for_each(|dir| fs::create_dir(dir).unwrap());
    fs::write(&message, "").unwrap();
    let add_device = |name: &str, kind, like: &Path| {
        mknodat(CWD, dev.join(name), kind, Mode::RWXU, like.metadata().unwrap().rdev()).unwrap();
    };
    add_device("null", FileType::CharacterDevice, Path::new("/dev/null"));
    add_device("ptmx", FileType::CharacterDevice, Path::new("/dev/ptmx"));
    let mount_points = || {
        let table = fs::read_to_string("/proc/self/mounts").unwrap();
        let all = table.lines().map(|line| line.split(' ').nth(1).unwrap().to_owned());
        all.filter(|point| !point.ends_with("/shm")).collect::<Vec<_>>()
    };
    let before = mount_points();
    let mounts = [
        (dev.as_path(), "/dev", Propagation::None),
        (&message, "/dev/termination-log", Propagation::None),
        (Path::new("/sys"), "/sys", Propagation::None),
        (Path::new("/proc"), "/host/proc", Propagation::None),
        (Path::new("/"), "/rootfs", Propagation::HostToContainer),
        (&pods, "/pods", Propagation::Bidirectional),
    ];
    let mounts = mounts.map(|(source, destination, propagation)| Mount {
        source: source.to_owned(),
        destination: destination.to_owned(),
        read_only: destination == "/rootfs",
        propagation,
        ..Mount::default()
    });
    let driver =
        ContainerSpec { mounts: mounts.into(), privileged: true, ..node.shell("driver", "sleep 600") };
    sandbox.start(driver).await.unwrap();
    eventually("the host has no mount of the container", async || mount_points() == before).await;
    assert!(!dev.join("ptmx").is_symlink());

    let (path, _held) = loop_device(&node.dir.join("disk"));
    add_device("late", FileType::BlockDevice, &path);
    let script = "head -c 3 /dev/late && mkdir /pods/v && mount -t tmpfs tmpfs /pods/v && ls -d /host/proc/1";
    assert_eq!(exec(&sandbox, "driver", script).await, ".../host/proc/1\n");
    sandbox.destroy().await.unwrap();
    assert_eq!(mount_points(), [before, vec![pods.join("v").display().to_string()]].concat());
}
