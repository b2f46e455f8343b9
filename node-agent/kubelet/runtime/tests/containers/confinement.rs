//! What a container may do and see.

use std::fs;

use litek8s_runtime::{Capabilities, ContainerSpec, Mount, Propagation, SandboxSpec, Seccomp};
use rustix::mount::MountFlags;

use crate::node::{Node, exec, pod, words};

pub(crate) async fn a_container_has_the_rights_it_was_given(node: Node) {
    let sysctls = [("net.core.somaxconn".to_owned(), "777".to_owned())].into();
    let sandbox = node.open().await.create_sandbox(SandboxSpec { sysctls, ..pod("a") }).await.unwrap();
    let script = "awk '/^(CapEff|NoNewPrivs|Seccomp):/ {print $2}' /proc/self/status; exec 2>/dev/null; \
                  touch /x && echo root; unshare -U echo userns; [ -e /dev/kmsg ] && echo devices; \
                  [ -c /proc/keys ] || echo unmasked; grep -q '^sysfs /sys sysfs rw' /proc/mounts && echo sys; true";
    assert_eq!(
        node.output(&sandbox, node.shell("default", script)).await,
        "00000000a80425fb\n0\n0\nroot\nuserns\n"
    );

    let restricted = ContainerSpec {
        capabilities: Capabilities { add: words(&["NET_BIND_SERVICE"]), drop: words(&["ALL"]) },
        no_new_privileges: true,
        read_only_root: true,
        seccomp: Seccomp::RuntimeDefault,
        oom_score_adj: -997,
        ..node.shell("restricted", script)
    };
    assert_eq!(node.output(&sandbox, restricted).await, "0000000000000400\n1\n2\n");

    let own = fs::read_to_string("/proc/self/status").unwrap();
    let own = own.lines().find_map(|line| line.strip_prefix("CapEff:\t")).unwrap();
    let privileged = ContainerSpec {
        privileged: true,
        seccomp: Seccomp::RuntimeDefault,
        ..node.shell("privileged", script)
    };
    assert_eq!(
        node.output(&sandbox, privileged).await,
        format!("{own}\n0\n0\nroot\nuserns\ndevices\nunmasked\nsys\n")
    );

    let profile = node.dir.join("profile.json");
    let rule = r#"{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}"#;
    fs::write(&profile, format!(r#"{{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{rule}]}}"#)).unwrap();
    let script = "mkdir /d 2>&1 | grep -o 'not permitted'; cd /proc/sys/net; cat core/somaxconn ipv4/ip_unprivileged_port_start";
    let local = ContainerSpec { seccomp: Seccomp::Localhost(profile), ..node.shell("local", script) };
    assert_eq!(node.output(&sandbox, local).await, "not permitted\n777\n0\n");
}

pub(crate) async fn mounts_propagate_as_asked(node: Node) {
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    let volume = node.dir.join("volume");
    let mount_with_file = |name: &str| {
        fs::create_dir_all(volume.join(name)).unwrap();
        rustix::mount::mount("tmpfs", volume.join(name), "tmpfs", MountFlags::empty(), None).unwrap();
        fs::write(volume.join(name).join("file"), "").unwrap();
    };
    mount_with_file("early");
    let mount = |destination: &str, propagation| Mount {
        source: volume.clone(),
        destination: destination.to_owned(),
        propagation,
        ..Mount::default()
    };
    let mounts = vec![
        Mount { read_only: true, recursive_read_only: true, ..mount("/none", Propagation::None) },
        mount("/in", Propagation::HostToContainer),
    ];
    sandbox.start(ContainerSpec { mounts, ..node.shell("reader", "sleep 600") }).await.unwrap();
    mount_with_file("late");
    assert_eq!(exec(&sandbox, "reader", "echo /*/late/file").await, "/in/late/file\n");
    assert_eq!(exec(&sandbox, "reader", "touch /none/x /none/early/x 2>&1 | grep -c Read-only").await, "2\n");

    let script = "mkdir /both/out && mount -t tmpfs tmpfs /both/out && touch /both/out/file";
    let mounts = vec![mount("/both", Propagation::Bidirectional)];
    node.output(&sandbox, ContainerSpec { mounts, privileged: true, ..node.shell("mounter", script) }).await;
    sandbox.destroy().await.unwrap();
    assert!(["early", "late", "out"].iter().all(|name| volume.join(name).join("file").exists()));
    assert_eq!(node.remains(), [""; 0]);
}

pub(crate) async fn submounts_are_read_only_on_old_runtimes_too(node: Node) {
    let state = node.config.state_dir.clone();
    mounts_propagate_as_asked(node.with_old_crun()).await;
    litek8s_runtime::cleanup(&state).unwrap();
    assert!(!state.join("runtime").exists());
}

pub(crate) async fn a_later_sysctl_changes_only_the_pods_network(node: Node) {
    const FILE: &str = "/proc/sys/net/ipv4/conf/lo/tag";
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    let set = |name: &str| sandbox.set_network_sysctls([(name.to_owned(), "77".to_owned())].into());
    set("net.ipv4.conf.lo.tag").await.unwrap();
    assert!(set("kernel.msgmax").await.is_err() && set("net.ipv4.conf.absent.tag").await.is_err());
    assert_eq!(node.output(&sandbox, node.shell("c", &format!("cat {FILE}"))).await, "77\n");
    assert_eq!(fs::read_to_string(FILE).unwrap(), "0\n");
}
