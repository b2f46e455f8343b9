//! Limits, their changes, and the counters of cgroups.

use std::path::Path;

use litek8s_runtime::{ContainerSpec, Qos, Resources, SandboxSpec, Signal};

use crate::node::{Node, cgroups, eventually, exec, exit, pod, processes};

const MIB: u64 = 1 << 20;

fn resources(cpu_millis: u64, memory_mib: u64) -> Resources {
    Resources {
        cpu_request_millis: Some(cpu_millis),
        cpu_limit_millis: Some(cpu_millis),
        memory_limit_bytes: Some(memory_mib * MIB),
    }
}

pub(crate) async fn limits_hold_and_change_in_place(node: Node) {
    let runtime = node.open().await;
    let spec = SandboxSpec { qos: Qos::Burstable, resources: resources(2000, 128), ..pod("a") };
    let sandbox = runtime.create_sandbox(spec).await.unwrap();
    let script = "dd if=/dev/zero of=/dev/shm/x bs=1M count=8 2>/dev/null; echo filled; sleep 600";
    sandbox
        .start(ContainerSpec { resources: resources(1000, 48), ..node.shell("app", script) })
        .await
        .unwrap();
    node.wait_for_log("app", "filled").await;

    let (files, before, after) = if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        ("cpu.weight cpu.max memory.max", "39\n100000 100000\n50331648\n", "118\n300000 100000\n167772160\n")
    } else {
        (
            "cpu/cpu.shares cpu/cpu.cfs_quota_us memory/memory.limit_in_bytes",
            "1024\n100000\n50331648\n",
            "3072\n300000\n167772160\n",
        )
    };
    let (show, app) = (format!("cd /sys/fs/cgroup; cat {files}"), "app".into());
    assert_eq!(exec(&sandbox, "app", &show).await, before);
    sandbox.update_pod(resources(3000, 256)).await.unwrap();
    sandbox.update(&app, resources(3000, 160)).await.unwrap();
    let error = sandbox.update(&app, resources(1000, 4)).await.unwrap_err();
    assert!(error.to_string().contains("in use"), "{error}");
    assert_eq!(exec(&sandbox, "app", &show).await, after);

    let (stats, all) = (sandbox.stats().unwrap(), runtime.stats().unwrap());
    for usage in [stats.containers[&app], stats.pod, all.pods, all.node] {
        assert!(usage.working_set_bytes >= 8 * MIB && usage.cpu_nanos > 0 && usage.pids > 0, "{usage:?}");
    }

    let hog = node.shell("hog", "exec dd if=/dev/zero of=/dev/null bs=100M count=1");
    sandbox.start(ContainerSpec { resources: resources(1000, 32), ..hog }).await.unwrap();
    let ended = exit(&sandbox, "hog").await;
    assert_eq!((ended.code, ended.oom_killed), (137, true));
    // The same code, and a pod that has had an OOM kill, do not make another one.
    sandbox.signal(&app, Signal::KILL).await.unwrap();
    let ended = exit(&sandbox, "app").await;
    assert_eq!((ended.code, ended.oom_killed), (137, false));
    sandbox.update_pod(resources(500, 256)).await.unwrap();

    sandbox.start(node.shell("last", "sleep 600")).await.unwrap();
    litek8s_runtime::cleanup(&node.config.state_dir).unwrap();
    assert_eq!((node.remains(), cgroups(), processes("sleep")), (vec![], vec![], vec![]));
}

pub(crate) async fn a_fork_bomb_harms_no_other_pod(mut node: Node) {
    node.config.pod_pids_limit = Some(64);
    let runtime = node.open().await;
    let bomb = runtime.create_sandbox(pod("bomb")).await.unwrap();
    // It would end by itself at 512 processes, so that a broken limit fails the test and spares the machine.
    let script = "split() { if [ $1 -gt 0 ]; then split $(($1 - 1)) & split $(($1 - 1)) & fi; exec sleep 600; }; \
                  (split 8) & exec sleep 600";
    bomb.start(node.shell("bomb", script)).await.unwrap();
    node.wait_for_log("bomb", "can't fork").await;
    assert!(bomb.stats().unwrap().pod.pids <= 64);

    let other = runtime.create_sandbox(pod("other")).await.unwrap();
    assert_eq!(node.output(&other, node.shell("other", "seq 3 | wc -l")).await, "3\n");
    bomb.destroy().await.unwrap();
    eventually("the end of the bomb", async || processes("sleep").is_empty()).await;
}
