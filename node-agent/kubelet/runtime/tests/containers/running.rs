//! A container's life from its start to its removal.

use std::fs;
use std::os::unix::fs::MetadataExt;

use litek8s_runtime::{ContainerSpec, SandboxSpec, Signal, StartError, User};

use crate::node::{Node, cgroups, eventually, exec, exit, pod, processes, words};

pub(crate) async fn a_container_runs_and_leaves_nothing(node: Node) {
    let runtime = node.open().await;
    let sandbox = runtime.create_sandbox(pod("a")).await.unwrap();
    assert!(sandbox.netns().unwrap().exists());

    // As many layers as Docker builds, one of them twice. The topmost wins.
    let script = "hostname; id -u; id -G; cat /top; echo shared >/dev/shm/x; echo opened >/dev/stdout; \
                  grep SigBlk /proc/self/status; touch /x 2>/dev/null || exit 3";
    let mut spec = node.shell("first", script);
    for number in (0..125).chain([7]) {
        let layer = node.dir.join(format!("{number:064}"));
        fs::create_dir_all(&layer).unwrap();
        fs::write(layer.join("top"), format!("layer {number}\n")).unwrap();
        spec.layers.push(layer);
    }
    spec.user = User { uid: 1000, gid: 1001, additional_gids: vec![1002] };
    sandbox.start(spec.clone()).await.unwrap();
    let ended = exit(&sandbox, "first").await;
    assert_eq!((ended.code, ended.oom_killed, ended.unknown), (3, false, false));
    sandbox.start(spec).await.unwrap();
    assert_eq!(
        node.log("first").await,
        "host-a\n1000\n1001 1002\nlayer 7\nopened\nSigBlk:\t0000000000000000\n"
    );

    let script = "trap 'exit 7' 37; cat /dev/shm/x; dd if=/dev/zero of=/big bs=1k count=300 2>/dev/null; echo up; sleep 600 & wait";
    sandbox.start(node.shell("second", script)).await.unwrap();
    node.wait_for_log("second", "shared\nup").await;
    assert!(sandbox.writable_layer(&"second".into()).await.unwrap().bytes >= 300 * 1024);
    let memory = fs::read_to_string(format!("/proc/{}/smaps_rollup", processes("pod-a")[0])).unwrap();
    let private =
        memory.lines().find_map(|line| line.strip_prefix("Private_Dirty:")?.trim().strip_suffix(" kB"));
    assert!(private.unwrap().parse::<u32>().unwrap() < 1024, "{memory}");
    sandbox.signal(&"second".into(), Signal::parse("SIGRTMIN+3").unwrap()).await.unwrap();
    assert_eq!(exit(&sandbox, "second").await.code, 7);

    sandbox.start(node.shell("third", "sleep 600")).await.unwrap();
    for id in ["first", "third", "third"] {
        sandbox.remove_container(&id.into()).await.unwrap();
    }
    assert_eq!(sandbox.status().borrow().containers.keys().collect::<Vec<_>>(), [&"second".into()]);
    sandbox.destroy().await.unwrap();
    assert_eq!((node.remains(), processes("sleep"), processes("pod-a")), (vec![], vec![], vec![]));

    // A handle on the old sandbox has no power over the pod's next one.
    let next = runtime
        .create_sandbox(SandboxSpec { host_network: true, host_ipc: true, host_pid: true, ..pod("a") })
        .await
        .unwrap();
    sandbox.destroy().await.unwrap();
    let seen = node.output(&next, node.shell("host", "sleep 600 & ls -l /proc/self/ns")).await;
    for kind in ["net", "ipc", "pid"] {
        assert!(
            seen.contains(fs::read_link(format!("/proc/self/ns/{kind}")).unwrap().to_str().unwrap()),
            "{seen}"
        );
    }
    eventually("the end of the container's other process", async || processes("sleep").is_empty()).await;
    next.destroy().await.unwrap();
    drop((runtime, sandbox, next));
    eventually("the end of the unused parent", async || processes("litek8s-pods").is_empty()).await;
    assert!(cgroups().iter().all(|path| !path.contains("/memory/")), "{:?}", cgroups());
}

pub(crate) async fn a_running_pod_has_no_mount_on_the_host(node: Node) {
    let unmounted = async || !fs::read_to_string("/proc/self/mounts").unwrap().contains("/sandboxes/");
    let runtime = node.open().await;
    let sandbox = runtime.create_sandbox(pod("a")).await.unwrap();

    // Shared memory outlasts a time without any container, and a start that fails.
    node.output(&sandbox, node.shell("writer", "echo kept >/dev/shm/x")).await;
    eventually("the end of the first container's mounts", unmounted).await;
    sandbox.remove_container(&"writer".into()).await.unwrap();
    sandbox.start(ContainerSpec { args: words(&["absent"]), ..node.shell("broken", "") }).await.unwrap_err();
    sandbox.start(node.shell("main", "exec sleep 600")).await.unwrap();
    eventually("the end of the running container's mounts", unmounted).await;
    let script = "echo written >/file; cat /file /dev/shm/x; grep -c ' /dev/shm .*size=65536k' /proc/mounts";
    assert_eq!(exec(&sandbox, "main", script).await, "written\nkept\n1\n");

    node.output(&sandbox, node.shell("later", "echo shared >/dev/shm/x")).await;
    eventually("the end of the later container's mounts", unmounted).await;
    assert_eq!(exec(&sandbox, "main", "cat /dev/shm/x").await, "shared\n");
    let netns = fs::metadata(sandbox.netns().unwrap()).unwrap().ino();
    assert!(exec(&sandbox, "main", "ls -l /proc/self/ns/net").await.contains(&format!("net:[{netns}]")));
    sandbox.destroy().await.unwrap();
    assert_eq!(node.remains(), [""; 0]);
}

pub(crate) async fn a_start_that_fails_says_why_and_leaves_nothing(node: Node) {
    let runtime = node.open().await;
    let sandbox = runtime.create_sandbox(pod("a")).await.unwrap();
    for tty in [false, true] {
        let error = sandbox
            .start(ContainerSpec { args: words(&["absent"]), tty, ..node.shell("c", "") })
            .await
            .unwrap_err();
        assert!(
            matches!(&error, StartError::Start(why) if why.contains("absent") && why.contains("not found")),
            "{error}"
        );
    }
    let error = sandbox
        .start(ContainerSpec { layers: vec!["/no/layer".into()], ..node.shell("c", "") })
        .await
        .unwrap_err();
    assert!(matches!(&error, StartError::Create(why) if why.contains("/no/layer")), "{error}");
    assert!(sandbox.start(node.shell("../c", "")).await.is_err());
    assert!(sandbox.status().borrow().containers.is_empty());
    assert!(
        node.remains().iter().all(|left| !left.contains("rootfs") && !left.ends_with("/c") && left != "a.c")
    );
    assert_eq!(node.output(&sandbox, node.shell("c", "echo fine")).await, "fine\n");
    sandbox.destroy().await.unwrap();

    let sysctls = [("net.ipv4.no_such_setting".to_owned(), "1".to_owned())].into();
    let error = runtime.create_sandbox(SandboxSpec { sysctls, ..pod("b") }).await.unwrap_err();
    assert!(error.to_string().contains("no_such_setting"), "{error}");
    assert_eq!(node.remains(), [""; 0]);
}

pub(crate) async fn a_shared_pid_namespace_has_a_harmless_first_process(node: Node) {
    let runtime = node.open().await;
    let sandbox = runtime.create_sandbox(SandboxSpec { share_pid: true, ..pod("a") }).await.unwrap();
    sandbox.start(node.shell("one", "exec sleep 600")).await.unwrap();
    let mut spec = node
        .shell("two", "ps; ls -A /proc/1/root/ | wc -l; grep -E '^(Uid|CapPrm)' /proc/1/status; sleep 601 &");
    spec.capabilities.add = words(&["SYS_PTRACE"]);
    let seen = node.output(&sandbox, spec).await;
    assert!(
        seen.contains("sleep 600")
            && seen.ends_with("\n0\nUid:\t65535\t65535\t65535\t65535\nCapPrm:\t0000000000000000\n"),
        "{seen}"
    );
    eventually("the orphan's end", async || exec(&sandbox, "one", "ps").await.matches("sleep").count() == 1)
        .await;
    sandbox.destroy().await.unwrap();

    // An ephemeral container sees its target, and no other container does.
    let sandbox = runtime.create_sandbox(pod("b")).await.unwrap();
    sandbox.start(node.shell("target", "exec sleep 602")).await.unwrap();
    let debugger = ContainerSpec { pid_namespace_of: Some("target".into()), ..node.shell("debugger", "ps") };
    assert!(node.output(&sandbox, debugger).await.contains("sleep 602"));
    assert!(!node.output(&sandbox, node.shell("other", "ps")).await.contains("sleep 602"));
    litek8s_runtime::cleanup(&node.config.state_dir).unwrap();
    assert_eq!((node.remains(), cgroups(), processes("sleep")), (vec![], vec![], vec![]));
}
