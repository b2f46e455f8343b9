//! `litek8s dev up --like-installer`: its processes have the flags that the installer writes into its units, and the
//! lab's faults work on a server that runs its own agent.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually, litek8s};
use litek8s_lab::{Lab, LabBuilder, LabOptions, Layout, Member, Role, Runtime};

use crate::dev_cluster::dev;

/// Runs its arguments on what looks like a machine with systemd and without an installation.
const ON_NEW_MACHINE: &str = r#"
    set -e
    mkdir -p /run/systemd/system
    for path in /etc/systemd/system /etc/litek8s; do [ ! -d $path ] || mount -t tmpfs none $path; done
    exec "$@""#;
/// The installer's checks, which are about the machine and do not change the flags.
const CHECKS: &str =
    "kernel cgroups runtime storage clock address ports firewall server ranges selinux apparmor restic";

type Flags = BTreeMap<String, String>;

fn builder(name: &str, layout: Layout) -> Result<LabBuilder> {
    let options = LabOptions { name: name.to_owned(), layout, program: litek8s()?, suite: true, disks: None };
    Ok(Lab::builder(options).runtime(Runtime::Auto).like_installer())
}

/// Reads `--name value` and `--name=value`.
fn parse_flags<'a>(words: impl Iterator<Item = &'a str>) -> Flags {
    let line = words.fold(String::new(), |line, word| line + " " + word);
    let flags = line.split(" --").skip(1).map(|flag| flag.split_once([' ', '=']).unwrap_or((flag, "")));
    flags.map(|(name, value)| (name.to_owned(), value.trim().to_owned())).collect()
}

fn flags_of_process(cluster: &Cluster, member: &Member) -> Result<Flags> {
    let pid = cluster.lab.process(Role::Agent, member)?.running.pid;
    Ok(parse_flags(std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?.split('\0')))
}

/// The flags in the unit that `litek8s install --dry-run` prints on a node of the cluster.
fn flags_of_unit(cluster: &Cluster, arguments: &[&str]) -> Result<Flags> {
    let mut command = cluster.lab.exec(&Member::Node(1), "unshare");
    command.args(["--mount", "sh", "-c", ON_NEW_MACHINE, "sh"]).arg(cluster.program());
    command.arg("install").args(arguments).arg("--dry-run");
    let output = command.args(CHECKS.split(' ').map(|check| format!("--skip-check={check}"))).output()?;
    ensure!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout)?;
    let (_, unit) = text.rsplit_once("\nExecStart=").with_context(|| format!("no unit in {text}"))?;
    let lines = unit.lines().skip(1).take_while(|line| line.starts_with("    "));
    Ok(parse_flags(lines.map(|line| line.trim_matches([' ', '\\', '"']))))
}

/// The names of the flags that only one side has, or that have different values.
fn differences(lab: &Flags, unit: &Flags) -> String {
    let names: BTreeSet<&str> = lab.keys().chain(unit.keys()).map(String::as_str).collect();
    Vec::from_iter(names.into_iter().filter(|name| lab.get(*name) != unit.get(*name))).join(" ")
}

/// Starts a pod on a node, and returns its addresses.
fn run_pod(cluster: &Cluster, name: &str, node: &str) -> Result<String> {
    cluster.kubectl.ok(&["wait", "--for=create", "serviceaccount/default"])?;
    cluster.kubectl.apply(&format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{nodeName: {node}, containers: \
         [{{name: main, image: 'localhost/busybox:debian', args: [httpd, -f, -h, /etc]}}]}}}}"
    ))?;
    cluster.pod(name).await_ready()?;
    cluster.pod(name).get("{.status.podIPs[*].ip}")
}

/// A new difference needs a reason in the head comment of cli/lab/src/lib.rs.
fn compare_with_the_installer(cluster: &Cluster) -> Result<()> {
    let (lab, unit) = (flags_of_process(cluster, &Member::Server)?, flags_of_unit(cluster, &["server"])?);
    let expected = "config data-dir kubeconfig kubeconfig-server manage-sysctls node-dir node-name";
    ensure!(differences(&lab, &unit) == expected, "the lab has {lab:?}, and the unit {unit:?}");

    let lab = flags_of_process(cluster, &Member::Node(1))?;
    let unit =
        flags_of_unit(cluster, &["agent", "--join", &lab["join"], "--token-file", &lab["token-file"]])?;
    // The installer writes `--join` by its present name. The lab keeps the name that all releases know.
    ensure!(unit["server"] == lab["join"]);
    let expected = "config join manage-sysctls node-name server state-dir token-file";
    ensure!(differences(&lab, &unit) == expected, "the lab has {lab:?}, and the unit {unit:?}");
    Ok(())
}

#[tokio::test]
async fn a_server_runs_its_node_as_the_installer_sets_it_up() -> Result<()> {
    let cluster = Cluster::of(builder("devinstaller", Layout::lan(1))?).await?.load(&["busybox"])?;
    let (lab, server) = (&cluster.lab, Member::Server);
    compare_with_the_installer(&cluster)?;
    ensure!(lab.process(Role::Agent, &server)? == lab.process(Role::Apiserver, &server)?);
    ensure!(lab.log(Role::Agent, &server) == lab.log(Role::Apiserver, &server));
    let address = run_pod(&cluster, "web", "server")?;
    address.parse::<std::net::Ipv4Addr>().with_context(|| format!("the pod has {address}"))?;
    let is_served = || cluster.ask(&Member::Node(1), &format!("http://{address}/hostname"), None);
    eventually("the pod to answer", is_served)?;

    let refused = dev("devinstaller", &["up", "--nodes", "1"])?;
    let message = String::from_utf8(refused.stderr)?;
    ensure!(!refused.status.success() && message.contains("runs with --like-installer"), "{message}");

    let pods = lab.running_pods(&server)?;
    ensure!(pods.contains_key("web"), "{pods:?}");
    lab.kill(Role::Agent, &server)?;
    lab.start(&server).await?;
    cluster.await_agent(&server)?;
    ensure!(lab.running_pods(&server)? == pods);

    lab.reboot(&server).await?;
    eventually("the pod to start again", || {
        let now = lab.running_pods(&server)?;
        ensure!(now.get("web").is_some_and(|process| *process != pods["web"]), "{now:?}");
        Ok(())
    })?;
    cluster.await_agent(&server)?;
    cluster.passed()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn three_dual_stack_servers_return_from_power_cuts_and_pauses() -> Result<()> {
        let layout = Layout { servers: 3, ..Layout::lan(0) };
        let builder = builder("devinstalled", layout)?.dual_stack().lossy_disks();
        let cluster = Cluster::of(builder).await?.load(&["busybox"])?;
        let addresses = run_pod(&cluster, "web", "server-2")?;
        let (four, six) = addresses.split_once(' ').with_context(|| format!("the pod has {addresses}"))?;
        for url in [format!("http://{four}/hostname"), format!("http://[{six}]/hostname")] {
            eventually(&url, || cluster.ask(&Member::Server, &url, None))?;
        }
        for server in cluster.lab.topology().servers() {
            cluster.lab.reboot(&server).await?;
            cluster.await_agent(&server)?;
            cluster.lab.pause(&server).await?;
            let annotation = format!("without-{server}=true");
            eventually("a write", || {
                cluster.kubectl.ok(&[
                    "annotate",
                    "--overwrite",
                    "pod/web",
                    &annotation,
                    "--request-timeout=3s",
                ])
            })?;
            cluster.lab.resume(&server).await?;
            cluster.await_agent(&server)?;
        }
        cluster.passed()
    }
}
