//! The jobs of docs/install/dev-clusters.md, in namespaces that imitate a privileged container. Its loopback is also
//! the internet.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Kubectl, eventually, litek8s, tool};
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};

use super::dev_cluster::{Started, left_of};

const PAGE: &str = include_str!("../../../docs/install/dev-clusters.md");
const JOB: &str = "/run/job";
const USER: u32 = 65534;
const INTERNET: [u8; 4] = [198, 51, 100, 80];

/// The programs are not in `/run`, because a node has its own.
const CONTAINER: &str = r#"
    mount --make-rslave /
    mount -t tmpfs -o mode=755 run /run
    mkdir -p /run/job /run/empty /run/{lib,etc}/{upper,work}
    mount -t overlay -o lowerdir=/run/empty,upperdir=/run/lib/upper,workdir=/run/lib/work overlay /var/lib
    mount -t overlay -o lowerdir=/etc,upperdir=/run/etc/upper,workdir=/run/etc/work overlay /etc
    rm -f /etc/resolv.conf; echo nameserver 127.0.0.53 >/etc/resolv.conf
    mkdir /etc/bin; touch /etc/bin/{litek8s,kubectl}; mount --bind "$1" /etc/bin/litek8s; mount --bind "$2" /etc/bin/kubectl
    cp "$3" /run/job/app.tar; chown 65534:65534 /run/job
    ip link set lo up; ip address add 198.51.100.80 dev lo; ip address add 10.42.200.1 dev lo"#;

/// Moves this thread, and what it starts, into the container.
fn enter_container() -> Result<()> {
    let files = [litek8s()?, tool("bin/kubectl")?, tool("images/busybox.tar")?];
    unshare(CloneFlags::CLONE_NEWNS | CloneFlags::CLONE_NEWNET)?;
    succeed(Command::new("bash").args(["-ec", CONTAINER, "container"]).args(files)).map(drop)
}

fn succeed(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// A script of the job, as under sudo or as the runner's user.
fn job(script: &str, sudo: bool) -> Command {
    let user = USER.to_string();
    let mut command = Command::new("setpriv");
    if sudo {
        command.envs([("SUDO_UID", &user), ("SUDO_GID", &user)]);
    } else {
        command.args(["--reuid", &user, "--regid", &user, "--clear-groups"]);
    }
    let path = format!("/etc/bin:{}:/usr/sbin", std::env::var("PATH").unwrap_or_default());
    command.args(["bash", "-ec", script]).current_dir(JOB).env("PATH", path).env("HOME", JOB);
    command
}

fn example(number: usize) -> Result<&'static str> {
    let (_, jobs) = PAGE.split_once("\n## Run a cluster in CI\n").context("the page lacks the heading")?;
    let block = jobs.split("```sh\n").nth(number).and_then(|rest| rest.split_once("```"));
    Ok(block.context("the page lacks the example")?.0)
}

fn serve_http(address: &str, page: &'static str) -> Result<()> {
    let listener = TcpListener::bind(address)?;
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            BufReader::new(&client).lines().map_while(Result::ok).find(String::is_empty);
            let _ = writeln!(client, "HTTP/1.0 200 OK\r\n\r\n{page}");
        }
    });
    Ok(())
}

/// Answers each query for an IPv4 address of `shop.example`, and all others without a record.
fn serve_dns() -> Result<()> {
    const QUESTION: &[u8] = b"\x04shop\x07example\0\0\x01\0\x01";
    let socket = UdpSocket::bind("127.0.0.53:53")?;
    std::thread::spawn(move || {
        let mut query = [0; 1500];
        while let Ok((_, client)) = socket.recv_from(&mut query) {
            let name = query[12..].iter().position(|byte| *byte == 0).unwrap_or(0);
            let question = &query[12..12 + name + 5];
            let found = question.eq_ignore_ascii_case(QUESTION);
            let mut answer =
                [&query[..2], &[0x81, 0x80, 0, 1, 0, u8::from(found), 0, 0, 0, 0], question].concat();
            if found {
                answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 30, 0, 4].into_iter().chain(INTERNET));
            }
            let _ = socket.send_to(&answer, client);
        }
    });
    Ok(())
}

#[test]
fn pods_run_in_a_container_under_sudo_and_call_the_machine_and_the_internet() -> Result<()> {
    enter_container()?;
    serve_http("127.0.0.1:3000", "from the machine")?;
    serve_http("198.51.100.80:80", "from the internet")?;
    serve_http("10.42.200.1:80", "from a real network with the pods' addresses")?;
    serve_dns()?;
    let started = Started { name: "ci" };
    let printed = succeed(&mut job(example(1)?, true))?;
    ensure!(printed.ends_with("from the machine\n"), "{printed}");
    let note = PAGE.lines().find(|line| line.contains("is on overlayfs, so")).context("no note")?;
    ensure!(printed.contains(note), "{printed}");

    let kubeconfig = format!("{JOB}/kubeconfig");
    let owner = || fs::metadata(&kubeconfig).map(|it| (it.uid(), it.mode() & 0o777));
    ensure!(owner()? == (USER, 0o600));
    let ci = json!({"name": "ci", "up": true, "apiReady": true, "servers": 1, "nodes": 1, "kubeconfig": kubeconfig});
    eventually("the cluster's line", || {
        let listed: Value = serde_json::from_str(&succeed(&mut job("litek8s dev list -o json", true))?)?;
        ensure!(listed == json!([ci]), "{listed}");
        Ok(())
    })?;

    let kubectl = Kubectl::new(kubeconfig.as_ref())?;
    kubectl.ok(&["run", "client", "--image=app:ci", "--", "sleep", "600"])?;
    let reaches_the_internet = || {
        let page =
            kubectl.ok(&["exec", "client", "--", "timeout", "5", "wget", "-qO-", "http://shop.example/"])?;
        ensure!(page == "from the internet\n", "{page}");
        Ok(())
    };
    eventually("the internet", reaches_the_internet)?;
    let asked =
        started.dev(&["exec", "node-1", "--", "curl", "--noproxy", "*", "-m1", "http://10.42.200.1/"])?;
    ensure!(!asked.status.success() && asked.stdout.is_empty(), "{asked:?}");

    ensure!(started.dev(&["reboot", "node-1"])?.status.success());
    ensure!(started.dev(&["up", "--nodes", "1"])?.status.success());
    eventually("the internet after a reboot", reaches_the_internet)?;
    ensure!(owner()? == (USER, 0o600));

    ensure!(started.dev(&["down"])?.status.success());
    ensure!(left_of("ci")?.is_empty() && owner().is_err(), "{:?}", left_of("ci")?);
    ensure!(succeed(&mut job("litek8s dev list", true))?.starts_with("there is no dev cluster"));
    Ok(())
}

#[test]
fn a_cluster_that_can_start_no_pod_is_not_called_up() -> Result<()> {
    enter_container()?;
    succeed(&mut job(r#"mount --bind /bin/false "$(command -v crun)""#, true))?;
    let started = Started { name: "nopods" };
    let Output { status, stdout, stderr } =
        job("litek8s dev up --name nopods --nodes 1 --runtime crun", true).output()?;
    let (printed, error) = (String::from_utf8(stdout)?, String::from_utf8(stderr)?);
    ensure!(!status.success() && !printed.contains("is up"), "{printed}");
    ensure!(error.contains("no pod can start on node-1: ") && error.contains("crun"), "{error}");

    ensure!(started.dev(&["down"])?.status.success());
    let printed = succeed(&mut job("litek8s dev up --name nopods --nodes 1 --runtime none", true))?;
    let export = printed.lines().last().context("no output")?;
    ensure!(succeed(&mut job(&format!("{export}; kubectl get nodes -o name"), false))? == "node/node-1\n");
    let refused = started.dev(&["up", "--nodes", "1", "--egress"])?;
    ensure!(String::from_utf8(refused.stderr)?.contains("runs without --egress"));
    Ok(())
}

#[test]
fn the_api_runs_without_root() -> Result<()> {
    enter_container()?;
    let printed = succeed(&mut job(example(2)?, false));
    let printed =
        printed.with_context(|| fs::read_to_string(format!("{JOB}/api.log")).unwrap_or_default())?;
    ensure!(printed.contains(r#"namespace "test" deleted"#), "{printed}");
    Ok(())
}
