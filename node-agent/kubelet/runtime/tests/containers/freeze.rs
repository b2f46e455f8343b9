//! Pods are frozen, and never stay so.

use std::fs;
use std::time::Duration;

use litek8s_runtime::{ContainerSpec, Freeze, Mount, Runtime, Sandbox};
use rustix::process::{Signal, kill_process};

use crate::node::{Node, eventually, exit, pod, processes};

/// Longer than any test.
pub(crate) const LONG: Duration = Duration::from_secs(600);

/// A pod whose container `uid` keeps appending to a file of that name.
pub(crate) async fn writer(node: &Node, runtime: &Runtime, uid: &str) -> Sandbox {
    let (sandbox, source) = (runtime.create_sandbox(pod(uid)).await.unwrap(), node.dir.join("volume"));
    fs::create_dir_all(&source).unwrap();
    let mounts = vec![Mount { source, destination: "/volume".to_owned(), ..Mount::default() }];
    let shell = node.shell(uid, &format!("while :; do echo >>/volume/{uid}; sleep 0.05; done"));
    sandbox.start(ContainerSpec { mounts, ..shell }).await.unwrap();
    writes(node, uid).await;
    sandbox
}

fn written(node: &Node, uid: &str) -> u64 {
    node.dir.join("volume").join(uid).metadata().map_or(0, |file| file.len())
}

pub(crate) async fn writes(node: &Node, uid: &str) {
    let before = written(node, uid);
    eventually("further writes", async || written(node, uid) > before + 1).await;
}

/// Signals the one process of this name.
pub(crate) async fn signal(name: &str, signal: Signal) {
    eventually(name, async || processes(name).len() == 1).await;
    kill_process(processes(name)[0], signal).unwrap();
}

pub(crate) async fn a_pod_stands_still_until_it_is_thawed_or_killed(node: Node) {
    let runtime = node.open().await;
    let (a, b) = (writer(&node, &runtime, "a").await, writer(&node, &runtime, "b").await);
    let empty = runtime.create_sandbox(pod("empty")).await.unwrap();
    let freeze = Freeze::start(vec![a.clone(), empty], LONG).await.unwrap();
    let (before, mut probe) = (written(&node, "a"), Box::pin(a.between_freezes(|| async {})));
    writes(&node, "b").await;
    assert!(futures::poll!(&mut probe).is_pending());
    assert_eq!(written(&node, "a"), before);
    assert!(freeze.thaw().await);
    probe.await;
    writes(&node, "a").await;

    // A command that is being started when a freeze begins runs all the same.
    for delay in (0..20).map(Duration::from_millis) {
        let pause = async {
            tokio::time::sleep(delay).await;
            let held = a.hold_execs().await;
            let freeze = Freeze::start(vec![a.clone()], LONG).await.unwrap();
            drop(held);
            tokio::time::sleep(Duration::from_millis(30)).await;
            freeze.thaw().await
        };
        let (id, command) = ("a".into(), ["sh", "-c", ":"].map(str::to_owned).to_vec());
        let (result, has_held) = tokio::join!(a.exec_sync(&id, command, LONG), pause);
        assert_eq!((result.unwrap().0, has_held), (0, true));
    }

    let freeze = Freeze::start(vec![a.clone(), b.clone()], LONG).await.unwrap();
    a.signal(&"a".into(), litek8s_runtime::Signal::KILL).await.unwrap();
    assert_eq!(exit(&a, "a").await.code, 137);
    signal("pod-b", Signal::KILL).await;
    assert!(exit(&b, "b").await.unknown && b.processes().is_empty());
    assert!(!freeze.thaw().await);
}

pub(crate) async fn no_failure_leaves_a_pod_frozen(node: Node) {
    let runtime = node.open().await;
    let pods = vec![writer(&node, &runtime, "a").await];

    // The agent does nothing, and the freezing process is stopped.
    let freeze = Freeze::start(pods.clone(), Duration::from_secs(3)).await.unwrap();
    processes("litek8s-freezer").into_iter().for_each(|pid| _ = kill_process(pid, Signal::STOP));
    writes(&node, "a").await;
    assert!(!freeze.thaw().await);

    // Both die, and the next agent adopts the pod.
    let freeze = Freeze::start(pods, LONG).await.unwrap();
    signal("litek8s-freezer", Signal::KILL).await;
    freeze.ended().await;
    std::mem::forget(freeze);
    node.open().await.sandboxes().await.unwrap();
    writes(&node, "a").await;
}
