//! Pods with a user namespace of their own. Needs Linux 6.3.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;

use litek8s_runtime::{ContainerConfig, Mount, Propagation, SandboxConfig};
use rustix::mount::MountFlags;

use crate::node::{Node, eventually, exec, pod, processes, words};

const FIRST_ID: &str = "awk '{ print $2 }' /proc/self/uid_map";

fn isolated(uid: &str) -> SandboxConfig {
    let mut config = SandboxConfig::from(pod(uid));
    config.user_namespace = true;
    config
}

fn bind(source: &Path, destination: &str) -> Mount {
    Mount { source: source.to_owned(), destination: destination.to_owned(), ..Mount::default() }
}

pub(crate) async fn files_keep_their_owners_and_root_is_not_the_hosts(node: Node) {
    let sandbox = node.open().await.start_sandbox(isolated("a")).await.unwrap();
    let [layer, claim, locked, image] =
        ["layer", "claim", "locked", "mounted"].map(|name| node.dir.join(name));
    for dir in [&layer.join("state"), &claim, &locked] {
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join("seed"), "").unwrap();
        chown(dir.join("seed"), Some(7), Some(8)).unwrap();
    }
    fs::set_permissions(&claim, Permissions::from_mode(0o700)).unwrap();
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOATIME;
    rustix::mount::mount("tmpfs", &locked, "tmpfs", flags, None).unwrap();
    litek8s_volume::mount::image(&image, std::slice::from_ref(&layer)).unwrap();

    let mut container = ContainerConfig::from(node.shell("c", "exec sleep 600"));
    container.spec.layers.push(layer);
    container.spec.mounts = vec![
        Mount { propagation: Propagation::HostToContainer, ..bind(&claim, "/claim") },
        Mount { read_only: true, ..bind(&locked, "/locked") },
        Mount { read_only: true, ..bind(&image, "/image") },
        bind(&claim.join("seed"), "/file"),
        bind(Path::new("/dev/null"), "/device"),
    ];
    container.mount_options = [("/claim".to_owned(), words(&["noexec"]))].into();
    container.anonymous_volumes = words(&["/state", "/absent"]);
    sandbox.start_container(container).await.unwrap();
    let run = async |script: &str| exec(&sandbox, "c", script).await;
    assert_eq!(run("stat -c %u:%g /state/seed /claim/seed /file").await, "7:8\n".repeat(3));
    assert_eq!(run("stat -c %u:%g / /bin/busybox /absent /dev/shm").await, "0:0\n".repeat(4));
    run("touch /x /bin/x /absent/x /claim/x /dev/shm/x /dev/mqueue/x && cat /image/state/seed >/device")
        .await;
    run("touch /locked/x 2>&1 | grep Read-only").await;
    run("grep ' /claim ' /proc/mounts | grep noexec").await;
    assert_eq!(claim.join("x").metadata().unwrap().uid(), 0);

    litek8s_volume::mount::tmpfs(&claim.join("later"), None, 0o755, None).unwrap();
    run("grep ' /claim/later ' /proc/mounts").await;
    let on_host = fs::metadata(format!("/proc/{}", processes("sleep")[0])).unwrap().uid();
    assert!(on_host > 65_535 && run(FIRST_ID).await == format!("{on_host}\n"), "{on_host}");
    sandbox.destroy().await.unwrap();
    assert_eq!(node.remains(), [""; 0]);
    assert!(!Path::new("/run/litek8s-pod-a").exists());
}

pub(crate) async fn the_pods_namespaces_belong_to_its_root(node: Node) {
    let mut config = isolated("a");
    config.spec.share_pid = true;
    config.spec.sysctls = [("kernel.msgmax".to_owned(), "9000".to_owned())].into();
    let sandbox = node.open().await.start_sandbox(config).await.unwrap();
    let script = "set -e; busybox ip link set lo mtu 1400; hostname; cd /proc/sys; echo 1 >net/ipv4/ip_forward; \
                  cat kernel/msgmax net/ipv4/ping_group_range; grep -E '^(Uid|CapPrm)' /proc/1/status; \
                  unshare -mpf mount -t proc proc /proc";
    let mut container = ContainerConfig::from(node.shell("unmasked", script));
    container.spec.capabilities.add = words(&["NET_ADMIN", "SYS_ADMIN"]);
    (container.unmasked_proc, container.apparmor) = (true, litek8s_runtime::AppArmor::Unconfined);
    let expected = "host-a\n9000\n0\t65535\nUid:\t65535\t65535\t65535\t65535\nCapPrm:\t0000000000000000\n";
    assert_eq!(node.output(&sandbox, container).await, expected);

    let mut privileged =
        node.shell("privileged", "test -t 0 && mknod /null c 1 3 2>&1 | grep 'not permitted'");
    (privileged.privileged, privileged.tty) = (true, true);
    node.output(&sandbox, privileged).await;
    sandbox.destroy().await.unwrap();
    eventually("the end of the pause process", async || processes("pause").is_empty()).await;
}

pub(crate) async fn a_range_is_one_pods_also_after_a_restart(node: Node) {
    // The test has its own mount namespace.
    rustix::mount::mount("tmpfs", "/etc", "tmpfs", MountFlags::empty(), None).unwrap();
    fs::write("/etc/subuid", "kubelet:1000000:131072\n").unwrap();
    let first_id = async |uid: &str, id: &str| {
        let sandbox = node.open().await.start_sandbox(isolated(uid)).await.unwrap();
        node.output(&sandbox, node.shell(id, FIRST_ID)).await
    };
    let (a, c) = (first_id("a", "one").await, first_id("c", "two").await);
    assert_eq!([a.as_str().min(&c), a.as_str().max(&c)], ["1000000\n", "1065536\n"]);
    assert_eq!(first_id("c", "three").await, c);
    let runtime = node.open().await;
    let error = runtime.start_sandbox(isolated("d")).await.unwrap_err().to_string();
    assert!(error.contains("no 65536 IDs are free"), "{error}");
    runtime.sandboxes().await.unwrap()[0].destroy().await.unwrap();
    assert_eq!(first_id("d", "four").await, a);
}

pub(crate) async fn what_cannot_work_is_refused_by_name(node: Node) {
    let sandbox = node.open().await.start_sandbox(isolated("a")).await.unwrap();
    let ramfs = node.dir.join("ramfs");
    fs::create_dir(&ramfs).unwrap();
    rustix::mount::mount("ramfs", &ramfs, "ramfs", MountFlags::empty(), None).unwrap();
    let [mut user, mut volume, mut shared] = ["user", "volume", "shared"].map(|id| node.shell(id, "true"));
    user.user.additional_gids = vec![65_536];
    volume.mounts = vec![bind(&ramfs, "/data")];
    shared.mounts = vec![Mount { propagation: Propagation::Bidirectional, ..bind(&ramfs, "/data") }];
    for (spec, why) in
        [(user, "group 65536"), (volume, "none for the volume at /data"), (shared, "cannot propagate")]
    {
        let error = sandbox.start(spec).await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
    sandbox.destroy().await.unwrap();
    assert_eq!(node.remains(), [""; 0]);

    let runtime = node.with_old_crun().open().await;
    let error = runtime.start_sandbox(isolated("b")).await.unwrap_err().to_string();
    assert!(error.contains("needs crun 1.8"), "{error}");
}
