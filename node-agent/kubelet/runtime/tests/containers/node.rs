//! A node for one test: a state directory, a busybox image, and short ways to run and observe containers.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use litek8s_runtime::{
    Choice, Config, ContainerConfig, ContainerSpec, Exit, Runtime, Sandbox, SandboxSpec, logs,
};

/// The time for anything that must happen.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
const APPLETS: &str = "awk cat dd echo grep head hostname id ls mkdir mknod mount nc ps seq sh sleep stat stty touch tr unshare wc yes";

pub(crate) struct Node {
    pub(crate) dir: PathBuf,
    pub(crate) config: Config,
}

impl Node {
    pub(crate) fn new(dir: PathBuf, choice: Choice) -> Self {
        let bin = dir.join("image/bin");
        if !bin.exists() {
            fs::create_dir_all(&bin).unwrap();
            fs::copy("/bin/busybox", bin.join("busybox")).unwrap();
            APPLETS.split(' ').for_each(|name| symlink("busybox", bin.join(name)).unwrap());
        }
        // Too long for a socket's address, and with the separators of an overlay's options.
        let state = dir.join(format!("state,with:{}", "x".repeat(110)));
        Self { config: Config { choice, ..Config::new(state) }, dir }
    }

    /// A crun that gives its version as 0.17 gets neither `defaultErrnoRet` nor `rro`.
    pub(crate) fn with_old_crun(mut self) -> Self {
        let crun = self.dir.join("crun");
        fs::write(&crun, "#!/bin/sh\n[ \"$1\" = --version ] || exec crun \"$@\"\necho crun version 0.17\n")
            .unwrap();
        fs::set_permissions(&crun, Permissions::from_mode(0o755)).unwrap();
        self.config.search_path.insert(0, self.dir.clone());
        self
    }

    pub(crate) async fn open(&self) -> Runtime {
        Runtime::open(self.config.clone()).await.unwrap()
    }

    /// A container that runs a shell script.
    pub(crate) fn shell(&self, id: &str, script: &str) -> ContainerSpec {
        ContainerSpec {
            id: id.into(),
            layers: vec![self.dir.join("image")],
            args: words(&["sh", "-c", script]),
            env: words(&["PATH=/bin", "HOME=/"]),
            log_path: self.log_path(id),
            ..ContainerSpec::default()
        }
    }

    pub(crate) fn log_path(&self, id: &str) -> PathBuf {
        self.dir.join("logs").join(id).join("0.log")
    }

    pub(crate) async fn log(&self, id: &str) -> String {
        String::from_utf8(logs::tail(&self.log_path(id), usize::MAX, usize::MAX).await.unwrap()).unwrap()
    }

    pub(crate) async fn wait_for_log(&self, id: &str, text: &str) {
        eventually(text, async || self.log(id).await.contains(text)).await;
    }

    /// Runs a container to its successful end, and returns its log.
    pub(crate) async fn output(&self, sandbox: &Sandbox, container: impl Into<ContainerConfig>) -> String {
        let container = container.into();
        let id = container.spec.id.to_string();
        sandbox.start_container(container).await.unwrap();
        let (code, log) = (exit(sandbox, &id).await.code, self.log(&id).await);
        assert_eq!(code, 0, "{id}: {log}");
        log
    }

    /// Our mounts, the cgroups of pods, and the files of sandboxes.
    pub(crate) fn remains(&self) -> Vec<String> {
        let state = &self.config.state_dir;
        let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
        let mut remains: Vec<String> = mounts
            .lines()
            .filter(|line| line.contains("/state,") && !line.contains("/runtime/oci "))
            .map(str::to_owned)
            .collect();
        remains.extend(
            cgroups().into_iter().filter(|path| path.contains("/pods/") && path.matches("/pod").count() > 1),
        );
        for dir in ["sandboxes", "runtime/oci"] {
            let entries = fs::read_dir(state.join(dir)).into_iter().flatten();
            remains.extend(
                entries
                    .map(|entry| entry.unwrap().file_name().into_string().unwrap())
                    .filter(|name| name != ".cache"),
            );
        }
        remains
    }
}

pub(crate) fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

pub(crate) fn pod(uid: &str) -> SandboxSpec {
    SandboxSpec { uid: uid.to_owned(), hostname: format!("host-{uid}"), ..SandboxSpec::default() }
}

pub(crate) async fn exit(sandbox: &Sandbox, id: &str) -> Exit {
    let (mut status, id) = (sandbox.status(), id.into());
    let ended = status.wait_for(|status| status.containers[&id].exit.is_some());
    tokio::time::timeout(TIMEOUT, ended).await.unwrap().unwrap().containers[&id].exit.unwrap()
}

/// The output of a script that succeeds in a running container.
pub(crate) async fn exec(sandbox: &Sandbox, id: &str, script: &str) -> String {
    let (code, output) = sandbox.exec_sync(&id.into(), words(&["sh", "-c", script]), TIMEOUT).await.unwrap();
    let output = String::from_utf8(output).unwrap();
    assert_eq!(code, 0, "{script}: {output}");
    output
}

pub(crate) async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while !holds().await {
        assert!(tokio::time::Instant::now() < deadline, "still waiting for: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The directories of our cgroups in all hierarchies.
pub(crate) fn cgroups() -> Vec<String> {
    let (mut found, mut pending) = (Vec::new(), vec![PathBuf::from("/sys/fs/cgroup")]);
    while let Some(dir) = pending.pop() {
        pending.extend(
            fs::read_dir(&dir)
                .into_iter()
                .flatten()
                .flatten()
                .map(|entry| entry.path())
                .filter(|path| path.is_dir()),
        );
        found.extend(dir.to_str().filter(|path| path.contains("/litek8s-")).map(str::to_owned));
    }
    found
}

/// The living processes of the test's PID namespace that have this name.
pub(crate) fn processes(name: &str) -> Vec<rustix::process::Pid> {
    let pids = fs::read_dir("/proc")
        .unwrap()
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<i32>().ok());
    let is_named = |pid: &i32| {
        let stat = fs::read_to_string(Path::new("/proc").join(format!("{pid}/stat"))).unwrap_or_default();
        stat.split_once(&format!("({name}) ")).is_some_and(|(_, rest)| !rest.starts_with('Z'))
    };
    pids.filter(is_named).filter_map(rustix::process::Pid::from_raw).collect()
}
