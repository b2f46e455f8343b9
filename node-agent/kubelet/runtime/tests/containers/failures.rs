//! The agent, a supervisor, the parent or the machine goes away.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::Duration;

use litek8s_runtime::{Choice, Config, ContainerSpec, Mount, Runtime, RuntimeError, StartError};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::process::Command;

use crate::node::{Node, TIMEOUT, cgroups, eventually, exec, exit, pod, processes};

/// Set for the process that plays the agent.
const AGENT: &str = "LITEK8S_TEST_AGENT";

async fn agent(node: &Node) {
    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    sandbox.start(node.shell("server", "echo once; sleep 600")).await.unwrap();
    let mounts = vec![Mount {
        source: node.dir.join("volume"),
        destination: "/volume".to_owned(),
        ..Mount::default()
    }];
    let job = node.shell("job", "until [ -e /volume/go ]; do sleep 0.1; done; seq 30000; exit 42");
    sandbox.start(ContainerSpec { mounts, ..job }).await.unwrap();
    fs::write(
        node.dir.join("started"),
        format!("{:?}", sandbox.status().borrow().containers[&"server".into()]),
    )
    .unwrap();
    fs::rename(node.dir.join("started"), node.dir.join("ready")).unwrap();
    tokio::time::sleep(TIMEOUT).await;
}

pub(crate) async fn containers_outlive_the_agent_and_its_upgrade(mut node: Node) {
    if std::env::var_os(AGENT).is_some() {
        return agent(&node).await;
    }
    fs::create_dir(node.dir.join("volume")).unwrap();
    let program = std::env::current_exe().unwrap();
    let mut first = Command::new(&program)
        .args(std::env::args().skip(1))
        .env(AGENT, "1")
        .process_group(0)
        .spawn()
        .unwrap();
    eventually("the first agent's pod", async || node.dir.join("ready").exists()).await;
    kill_process_group(Pid::from_raw(first.id().unwrap().cast_signed()).unwrap(), Signal::KILL).unwrap();
    first.wait().await.unwrap();
    let (parent, supervisor) = (processes("litek8s-pods")[0], processes("pod-a")[0]);
    assert!(fs::read_to_string(format!("/proc/{supervisor}/cgroup")).unwrap().contains("/supervisors\n"));

    // With no agent, the job writes more than a pipe holds, and ends.
    fs::write(node.dir.join("volume/go"), "").unwrap();
    node.wait_for_log("job", "\n30000\n").await;

    let upgraded = node.dir.join("upgraded");
    fs::copy(&program, &upgraded).unwrap();
    node.config.program = Some(upgraded.clone());
    let runtime = node.open().await;
    assert_eq!(fs::read_link(format!("/proc/{parent}/exe")).unwrap(), upgraded);
    let [sandbox] = &runtime.sandboxes().await.unwrap()[..] else { unreachable!("there is one pod") };
    let server = sandbox.status().borrow().containers[&"server".into()];
    assert_eq!(format!("{server:?}"), fs::read_to_string(node.dir.join("ready")).unwrap());
    assert_eq!(exit(sandbox, "job").await.code, 42);
    assert_eq!(node.log("job").await.lines().count(), 30_000);
    runtime.create_sandbox(pod("a")).await.unwrap().start(node.shell("server", "echo twice")).await.unwrap();
    assert_eq!(node.log("server").await, "once\n");

    // Nor do containers need the parent, and the next pod brings a new one.
    kill_process(parent, Signal::KILL).unwrap();
    eventually("the parent's end", async || processes("litek8s-pods").is_empty()).await;
    let other = runtime.create_sandbox(pod("b")).await.unwrap();
    assert_eq!(node.output(&other, node.shell("other", "hostname")).await, "host-b\n");
    assert_eq!(exec(sandbox, "server", "hostname").await, "host-a\n");
    litek8s_runtime::cleanup(&node.config.state_dir).unwrap();
    assert_eq!((node.remains(), cgroups(), processes("sleep")), (vec![], vec![], vec![]));
}

pub(crate) async fn a_dead_supervisor_takes_only_its_pod(node: Node) {
    let runtime = node.open().await;
    for uid in ["watched", "unwatched", "spared"] {
        let sandbox = runtime.create_sandbox(pod(uid)).await.unwrap();
        sandbox.start(node.shell("done", "exit 3")).await.unwrap();
        sandbox.start(node.shell("running", "exec sleep 600")).await.unwrap();
        exit(&sandbox, "done").await;
    }
    let watched = runtime.create_sandbox(pod("watched")).await.unwrap();
    kill_process(processes("pod-watched")[0], Signal::KILL).unwrap();
    let lost = exit(&watched, "running").await;
    assert_eq!((lost.code, lost.unknown, watched.status().borrow().alive), (137, true, false));
    assert_eq!(watched.start(node.shell("new", "")).await, Err(StartError::SandboxDead));
    drop((runtime, watched));
    kill_process(processes("pod-unwatched")[0], Signal::KILL).unwrap();
    eventually("the supervisor's end", async || processes("pod-unwatched").is_empty()).await;

    let runtime = node.open().await;
    let [spared, unwatched, watched] = &runtime.sandboxes().await.unwrap()[..] else {
        unreachable!("there are three pods")
    };
    assert!(!unwatched.status().borrow().alive && exit(unwatched, "running").await.unknown);
    assert_eq!((exit(unwatched, "done").await.code, exit(watched, "running").await), (3, lost));
    eventually("the end of both pods", async || processes("sleep").len() == 1).await;
    assert_eq!(exec(spared, "running", "hostname").await, "host-spared\n");
    let replaced = runtime.create_sandbox(pod("watched")).await.unwrap();
    assert_eq!(node.output(&replaced, node.shell("again", "echo back")).await, "back\n");
}

pub(crate) async fn the_id_of_a_dead_supervisor_leads_to_no_other_network(node: Node) {
    let runtime = node.open().await;
    let sandbox = runtime.create_sandbox(pod("a")).await.unwrap();
    let (link, supervisor) = (sandbox.netns().unwrap(), processes("pod-a")[0]);
    let inode = |path: &Path| fs::metadata(path).unwrap().ino();
    let (of_pod, of_host) = (inode(&link), inode(Path::new("/proc/self/ns/net")));
    let held = fs::File::from(sandbox.open_netns().unwrap().unwrap());

    // Nothing is awaited from here on, so the sandbox has not been told of its supervisor's end.
    kill_process(supervisor, Signal::KILL).unwrap();
    let deadline = std::time::Instant::now() + TIMEOUT;
    let mut successor = loop {
        // The test has a PID namespace of its own.
        fs::write("/proc/sys/kernel/ns_last_pid", (supervisor.as_raw_pid() - 1).to_string()).unwrap();
        let mut child = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        if Pid::from_child(&child) == supervisor {
            break child;
        }
        child.kill().and_then(|()| child.wait()).unwrap();
        assert!(std::time::Instant::now() < deadline, "the id {supervisor} is still taken");
        std::thread::sleep(Duration::from_millis(20));
    };
    assert!(inode(&link) == of_host && of_host != of_pod);
    assert!(matches!(sandbox.open_netns(), Err(RuntimeError::SandboxDead)));
    assert_eq!(held.metadata().unwrap().ino(), of_pod);

    sandbox.destroy().await.unwrap();
    assert_eq!(successor.try_wait().unwrap(), None, "the process with the supervisor's id was killed");
    successor.kill().and_then(|()| successor.wait()).unwrap();
}

pub(crate) async fn a_silent_supervisor_keeps_no_pod_from_being_adopted(node: Node) {
    let runtime = node.open().await;
    for uid in ["answering", "silent"] {
        let sandbox = runtime.create_sandbox(pod(uid)).await.unwrap();
        sandbox.start(node.shell("done", "exit 3")).await.unwrap();
        sandbox.start(node.shell("running", "sleep 600")).await.unwrap();
        exit(&sandbox, "done").await;
    }
    let before = runtime.create_sandbox(pod("silent")).await.unwrap().status().borrow().clone();
    drop(runtime);
    let supervisor = processes("pod-silent")[0];
    kill_process(supervisor, Signal::STOP).unwrap();

    let runtime = node.open().await;
    let [answering, silent] = &runtime.sandboxes().await.unwrap()[..] else {
        unreachable!("there are two pods")
    };
    assert_eq!(exec(answering, "running", "hostname").await, "host-answering\n");
    assert_eq!(*silent.status().borrow(), before);

    kill_process(supervisor, Signal::CONT).unwrap();
    assert_eq!(exec(silent, "running", "hostname").await, "host-silent\n");
    silent.signal(&"running".into(), litek8s_runtime::Signal::KILL).await.unwrap();
    let killed = exit(silent, "running").await;
    assert_eq!((killed.code, killed.unknown), (137, false));
}

pub(crate) async fn sandboxes_of_another_boot_are_cleared_away(node: Node) {
    node.open()
        .await
        .create_sandbox(pod("a"))
        .await
        .unwrap()
        .start(node.shell("app", "sleep 600"))
        .await
        .unwrap();
    // What a power cut leaves of a file that was never synced.
    let torn = node.config.state_dir.join("sandboxes/torn");
    fs::create_dir(&torn).unwrap();
    fs::write(torn.join("sandbox.json"), "").unwrap();
    fs::write(node.dir.join("boot_id"), "00000000-0000-4000-8000-000000000000\n").unwrap();
    rustix::mount::mount_bind(node.dir.join("boot_id"), "/proc/sys/kernel/random/boot_id").unwrap();
    assert!(node.open().await.sandboxes().await.unwrap().is_empty());
    assert_eq!((node.remains(), processes("sleep")), (vec![], vec![]));
}

pub(crate) async fn a_stopped_service_gives_containers_their_grace_period(node: Node) {
    // As systemd starts it: in the unit's cgroup, with a socket for its readiness.
    let mount = Path::new("/sys/fs/cgroup");
    let v2 = mount.join("cgroup.controllers").exists();
    if v2 {
        // This has the root pass its controllers on.
        drop(node.open().await);
        litek8s_runtime::cleanup(&node.config.state_dir).unwrap();
    }
    let unit = if v2 { mount.to_owned() } else { mount.join("systemd") }.join("litek8s-pods.service");
    fs::create_dir(&unit).unwrap();
    let notify = UnixDatagram::bind(node.dir.join("notify")).unwrap();
    notify.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", r#"echo $$ >"$1/cgroup.procs" && exec "$2" pod-supervisor --state-dir "$3""#, "sh"]);
    command.args([unit, std::env::current_exe().unwrap(), node.config.state_dir.clone()]);
    let mut service = command.env("NOTIFY_SOCKET", node.dir.join("notify")).spawn().unwrap();
    let mut said = [0; 7];
    notify.recv(&mut said).unwrap();
    assert_eq!(&said, b"READY=1");

    let sandbox = node.open().await.create_sandbox(pod("a")).await.unwrap();
    let polite = node.shell("polite", "trap 'exit 9' QUIT; echo up; while sleep 0.1; do :; done");
    let stop_signal = litek8s_runtime::Signal::parse("SIGQUIT");
    sandbox.start(ContainerSpec { stop_signal, grace_period: Some(TIMEOUT), ..polite }).await.unwrap();
    sandbox
        .start(ContainerSpec {
            grace_period: Some(Duration::from_secs(1)),
            ..node.shell("deaf", "exec sleep 600")
        })
        .await
        .unwrap();
    node.wait_for_log("polite", "up").await;
    let supervisor = fs::read_to_string(format!("/proc/{}/cgroup", processes("pod-a")[0])).unwrap();
    assert!(
        supervisor.contains(":/litek8s-pods.service/supervisors\n")
            && cgroups().iter().all(|path| path.contains(".service"))
    );

    kill_process(processes("litek8s-pods")[0], Signal::TERM).unwrap();
    assert!(service.wait().await.unwrap().success());
    let (polite, deaf) = (exit(&sandbox, "polite").await, exit(&sandbox, "deaf").await);
    assert_eq!((polite.code, deaf.code, deaf.unknown), (9, 137, false));
}

pub(crate) async fn the_self_test_passes_over_a_broken_runtime(node: Node) {
    let bin = node.dir.join("bin");
    fs::create_dir(&bin).unwrap();
    let config = Config { choice: Choice::Auto, search_path: vec![bin.clone()], ..node.config.clone() };
    assert!(Runtime::open(config.clone()).await.unwrap_err().0.contains("install crun or runc"));

    fs::write(bin.join("crun"), "#!/bin/sh\necho cgroups in hybrid mode not supported >&2; exit 1").unwrap();
    fs::set_permissions(bin.join("crun"), fs::Permissions::from_mode(0o755)).unwrap();
    let error = Runtime::open(config.clone()).await.unwrap_err().0;
    assert!(error.contains("hybrid mode not supported (install runc"), "{error}");

    let runc = node.config.search_path.iter().map(|dir| dir.join("runc")).find(|path| path.exists());
    symlink(runc.unwrap(), bin.join("runc")).unwrap();
    assert!(Runtime::open(config).await.unwrap().version().starts_with("runc://1."));
    assert!(
        Runtime::open(Config { choice: Choice::Auto, ..node.config.clone() })
            .await
            .unwrap()
            .version()
            .starts_with("crun://")
    );
    assert_eq!(node.remains(), [""; 0]);
}
