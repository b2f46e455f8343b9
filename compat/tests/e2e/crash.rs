//! Interrupted starts. After `dev up` was killed at any stage, `down` leaves nothing behind, and a second `up` also
//! works without it. A server that waits for its network ends when it is told to.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use litek8s_compat::{HostNetwork, eventually, litek8s, within};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::dev_cluster::{Started, left_of};

/// A stage of `up`, and a check whether it has been reached.
type Stage = (&'static str, fn() -> bool);

const NAME: &str = "halfway";

fn namespace(member: &str) -> bool {
    Path::new(&format!("/run/netns/litek8s-{NAME}-{member}")).exists()
}

fn file(path: &str) -> bool {
    Path::new(&format!("/run/litek8s/dev/{NAME}/{path}")).exists()
}

const STAGES: [Stage; 5] = [
    ("its state file", || file("state.json")),
    ("its first namespace", || namespace("lan")),
    ("its last namespace", || namespace("node-2")),
    ("its server", || file("logs/apiserver.log")),
    ("its agents", || file("logs/agent-node-2.log")),
];

/// Starts `dev up` in the background.
fn begin(program: &Path) -> Result<Child> {
    let mut up = Command::new(program);
    up.args(["dev", "up", "--nodes", "2", "--name", NAME]).stdout(Stdio::null()).stderr(Stdio::null());
    Ok(up.spawn()?)
}

#[test]
fn a_start_killed_anywhere_leaves_nothing_after_down() -> Result<()> {
    let host = HostNetwork::read()?;
    let program = litek8s()?;
    let started = Started { name: NAME };
    for (stage, reached) in STAGES {
        let mut up = begin(&program)?;
        let came = eventually(stage, || {
            ensure!(reached(), "not yet");
            Ok(())
        });
        up.kill()?;
        up.wait()?;
        came?;
        let down = started.dev(&["down"])?;
        ensure!(down.status.success(), "after {stage}: {down:?}");
        ensure!(left_of(NAME)?.is_empty(), "after {stage}: {:?}", left_of(NAME)?);
    }
    ensure!(HostNetwork::read()? == host);

    // An `up` that gets SIGINT cleans up after itself. If it finished before this test could send the signal, the test
    // starts another one.
    eventually("a start that is asked in time", || {
        let mut up = begin(&program)?;
        let came = eventually("its last namespace", || {
            ensure!(namespace("node-2"), "not yet");
            Ok(())
        });
        kill(Pid::from_raw(i32::try_from(up.id())?), Signal::SIGINT)?;
        let ended = up.wait()?;
        came?;
        if ended.success() {
            started.dev(&["down"])?;
            bail!("it was up already");
        }
        Ok(())
    })?;
    ensure!(left_of(NAME)?.is_empty(), "after SIGINT: {:?}", left_of(NAME)?);

    // Without a `down` in between, the next `up` removes what it finds.
    let mut up = begin(&program)?;
    eventually("its server", || if file("logs/apiserver.log") { Ok(()) } else { bail!("not yet") })?;
    up.kill()?;
    up.wait()?;
    let again = started.dev(&["up", "--nodes", "2"])?;
    ensure!(again.status.success(), "{again:?}");
    ensure!(started.dev(&["down"])?.status.success());
    Ok(())
}

/// After a power failure, a machine may be up before its router.
#[test]
fn a_server_says_that_it_waits_for_a_network_and_ends_when_told() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let (data, log) = (directory.path().join("data").display().to_string(), directory.path().join("log"));
    for role in [&["apiserver", "--cluster-init", "--listen", "0.0.0.0:6443"][..], &["witness"]] {
        // The server runs in a network namespace of its own, in which no link is up.
        let mut server = Command::new("unshare")
            .arg("--net")
            .arg(litek8s()?)
            .args(role)
            .args(["--data-dir", &data])
            .stderr(File::create(&log)?)
            .spawn()?;
        let waits = eventually("it to say what it waits for", || {
            let said = std::fs::read_to_string(&log)?;
            ensure!(said.contains("waiting for the network"), "{role:?} says {said:?}");
            Ok(())
        });
        kill(Pid::from_raw(i32::try_from(server.id())?), Signal::SIGTERM)?;
        let ended = within(Duration::from_secs(10), "it to end", || server.try_wait()?.context("it goes on"));
        server.kill()?;
        server.wait()?;
        waits?;
        ensure!(ended?.success(), "{role:?} says {:?}", std::fs::read_to_string(&log));
    }
    Ok(())
}

#[test]
fn a_server_that_starts_before_its_network_is_reached_at_its_last_address() -> Result<()> {
    const FUNCTIONS: &str = r#"
        connect() {
            ip link add eth0 up type veth peer name eth1; ip link set eth1 up
            ip address add 192.0.2.7/24 dev eth0
        }
        start() { "$0" apiserver --listen 0.0.0.0:6443 --data-dir "$PWD/data" & trap 'kill $!; wait' EXIT; }
        ask() {
            curl -sS --noproxy '*' --retry 60 --retry-delay 1 --retry-all-errors --max-time 10 \
                --cacert data/pki/ca.crt "https://$1:6443/livez"
        }
        ip link set lo up"#;
    let directory = tempfile::tempdir()?;
    for boot in ["connect; start; ask 192.0.2.7", "start; ask 127.0.0.1; connect; ask 192.0.2.7"] {
        let output = Command::new("unshare")
            .args(["--net", "sh", "-ec", &format!("{FUNCTIONS}; {boot}")])
            .arg(litek8s()?)
            .current_dir(&directory)
            .output()?;
        ensure!(output.status.success(), "{boot}: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}
