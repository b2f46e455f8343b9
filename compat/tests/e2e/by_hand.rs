//! Clusters that are set up and rescued with the command lines that a person types. The lab only lends the machines.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually};
use litek8s_lab::Member;

pub(super) const FIRST: &str = "https://192.0.2.1:6443";

/// Machines with the addresses 192.0.2.1 and up, and a directory that command lines call `DIR`.
pub(super) struct Machines {
    pub(super) cluster: Cluster,
    directory: tempfile::TempDir,
}

impl Machines {
    pub(super) async fn new(name: &str, count: u8) -> Result<Self> {
        Ok(Self { cluster: Cluster::without_suite(name, count).await?, directory: tempfile::tempdir()? })
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn words(&self, line: &str) -> Vec<String> {
        let directory = self.directory.path().display().to_string();
        let word = |word: &str| match word {
            "litek8s" => self.cluster.program().display().to_string(),
            "kubectl" => self.cluster.kubectl.command(&[]).get_program().display().to_string(),
            other => other.replace("DIR", &directory),
        };
        line.split_whitespace().map(word).collect()
    }

    pub(super) fn run(&self, machine: u8, line: &str) -> Result<String> {
        let words = self.words(line);
        self.cluster.run(&Member::Node(machine), &words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// The exit code of a command whose reader has left, as `head` does.
    fn run_unread(&self, machine: u8, line: &str) -> Result<Option<i32>> {
        let (reader, writer) = std::io::pipe()?;
        drop(reader);
        let mut command = self.cluster.lab.command(&Member::Node(machine), "env")?;
        Ok(command.args(self.words(line)).stdout(writer.try_clone()?).stderr(writer).status()?.code())
    }

    /// Starts a daemon. Its log is part of the test's output.
    pub(super) fn start(&self, machine: u8, line: &str) -> Result<Background> {
        let mut command = self.cluster.lab.command(&Member::Node(machine), "env")?;
        command.args(self.words(line));
        Background::start(command)
    }

    /// Starts the server `s1`, `s2`, … and waits until it is ready.
    pub(super) fn server(&self, n: u8, flags: &str) -> Result<Background> {
        let own = format!("--node-name s{n} --data-dir DIR/s{n} --listen 0.0.0.0:6443 --node-ip 192.0.2.{n}");
        let server =
            self.start(n, &format!("LITEK8S_RAFT_HEARTBEAT_MS=300 litek8s apiserver {own} {flags}"))?;
        eventually("a ready server", || self.kubectl(n, "get --raw /readyz"))?;
        Ok(server)
    }

    /// Runs kubectl on a server's machine.
    pub(super) fn kubectl(&self, n: u8, line: &str) -> Result<String> {
        let flags =
            format!("--kubeconfig DIR/s{n}/admin.kubeconfig --cache-dir DIR/cache --request-timeout 10s");
        self.run(n, &format!("kubectl {flags} {line}"))
    }

    fn token(&self, of: &str) -> Result<String> {
        Ok(std::fs::read_to_string(self.path(&format!("s1/{of}-token")))?.trim().to_owned())
    }
}

/// Waits until a command prints `word` so many times.
pub(super) fn prints(word: &str, times: usize, command: impl Fn() -> Result<String>) -> Result<()> {
    eventually(&format!("{times} times {word:?}"), || {
        let text = command()?;
        ensure!(text.matches(word).count() == times, "{text}");
        Ok(())
    })
}

#[tokio::test]
async fn servers_join_by_a_token_and_the_last_one_goes_on_alone() -> Result<()> {
    let machines = Machines::new("byhandthree", 3).await?;
    let first = machines.server(1, "--cluster-init")?;
    let token = machines.token("server")?;
    let list = || machines.run(3, &format!("env LITEK8S_TOKEN={token} litek8s server list --server {FIRST}"));
    let second = machines.server(2, &format!("--server {FIRST} --token {token}"))?;
    let third = machines.server(3, &format!("--token={token} --server {FIRST}"))?;
    prints(" voter ", 2, list)?;
    for shown in [second.arguments()?, third.arguments()?] {
        ensure!(shown.contains(FIRST) && !shown.contains(&token), "ps shows {shown}");
    }

    let _lb = machines
        .start(3, &format!("litek8s lb --listen 127.0.0.1:7443 --server {FIRST} --state-dir DIR/lb"))?;
    prints("https://", 3, || Ok(std::fs::read_to_string(machines.path("lb/servers.json"))?))?;

    // Without `--listen` a server keeps its address, and one that is told to use loopback is offered to nobody.
    drop(second);
    let published =
        || machines.kubectl(1, "get endpointslice kubernetes -o jsonpath={.endpoints[*].addresses}");
    let restart = |flags: &str| {
        let line = format!("litek8s apiserver --node-name s2 --data-dir DIR/s2 {flags}");
        let server = machines.start(2, &line)?;
        eventually("a ready server", || {
            machines.kubectl(2, "--server https://127.0.0.1:6443 get --raw /readyz")
        })?;
        anyhow::Ok(server)
    };
    let second = restart("")?;
    machines.kubectl(1, "--server https://192.0.2.2:6443 get --raw /readyz")?;
    prints("192.0.2.", 3, published)?;
    drop(second);
    let second = restart("--listen 127.0.0.1:6443")?;
    prints("127.0.0.1:6443", 1, list)?;
    prints("192.0.2.", 2, published)?;
    ensure!(!published()?.contains("127.0.0.1"), "{}", published()?);
    drop(second);
    let second = machines.server(2, "")?;

    machines.kubectl(3, "create configmap kept")?;
    drop(first);
    eventually("another server", || {
        machines.kubectl(3, "--server https://127.0.0.1:7443 get configmap kept")
    })?;

    drop((second, third));
    machines.run(3, "litek8s server recover --data-dir DIR/s3 --yes")?;
    let _alone = machines.server(3, "")?;
    machines.kubectl(3, "delete configmap kept")?;
    machines.cluster.passed()
}

#[tokio::test]
async fn a_server_is_a_node_too_and_its_snapshot_takes_the_agents_to_another_machine() -> Result<()> {
    let machines = Machines::new("byhandnode", 3).await?;
    let server = machines.server(1, "--node-dir DIR/node --runtime none")?;
    let agent =
        "litek8s agent --runtime none --node-name home --node-ip 192.0.2.2 --state-dir DIR/home --join";
    let refused = machines.run(2, &format!("{agent} {FIRST}")).err().context("it needs no token")?;
    ensure!(format!("{refused:#}").contains("give --token-file, --token or LITEK8S_TOKEN"), "{refused:#}");
    let home = machines.start(2, &format!("{agent} {FIRST} --token {}", machines.token("agent")?))?;
    prints(" Ready", 2, || machines.kubectl(1, "get nodes"))?;
    prints("control-plane", 1, || machines.kubectl(1, "get node s1"))?;
    eventually("the server's node in the mesh", || {
        let pods = machines.kubectl(1, "get node s1 -o jsonpath={.spec.podCIDR}")?;
        machines.run(2, &format!("ping -n -c1 -W1 {}", pods.replace("0/24", "1")))
    })?;

    // IPv6 is added as in docs/networking/ipv6.md. The other node's agent keeps running.
    server.terminate()?;
    let ranges = "--cluster-cidr 10.42.0.0/16,fd42::/56 --service-cidr 10.43.0.0/16,fd43::/112";
    let server = machines.server(1, &format!("--node-dir DIR/node --runtime none {ranges}"))?;
    prints("fd42:", 2, || machines.kubectl(1, "get nodes -o jsonpath={..podCIDRs}"))?;
    eventually("IPv6 in the mesh", || {
        let pods = machines.kubectl(1, "get node s1 -o jsonpath={.spec.podCIDRs[1]}")?;
        machines.run(2, &format!("ping -n -c1 -W1 {}", pods.replace("/64", "1")))
    })?;

    std::fs::write(machines.path("passphrase"), "correct horse battery")?;
    let snapshot = |verb: &str, flags: &str| {
        machines.run(
            3,
            &format!("litek8s server snapshot {verb} DIR/all --passphrase-file DIR/passphrase {flags}"),
        )
    };
    snapshot("save", &format!("--server {FIRST} --token-file DIR/s1/server-token"))?;
    home.terminate()?;
    server.terminate()?;
    let text = snapshot("verify", "")?;
    let json: serde_json::Value = serde_json::from_str(&snapshot("verify", "-o json")?)?;
    ensure!(
        text.contains(&format!("{} objects at revision {}", json["objects"], json["revision"])),
        "{json}"
    );
    let restore = "litek8s restore cluster --snapshot DIR/all --passphrase-file DIR/passphrase";
    machines.run(3, &format!("{restore} --data-dir DIR/s3 --node-name s3 --yes"))?;
    let _restored = machines.server(3, "")?;
    // The agent's certificate is still good, so it needs no token.
    let _home = machines.start(2, &format!("{agent} https://192.0.2.3:6443"))?;
    eventually("the agent's connection", || {
        machines.kubectl(3, "get --raw /api/v1/nodes/home/proxy/healthz")
    })?;
    machines.cluster.passed()
}

/// The command that restores the newest snapshot of `s1` whose name goes on with `kind`.
pub(super) fn restore_command(machines: &Machines, kind: &str) -> Result<String> {
    let names = machines.run(1, "ls DIR/s1/snapshots")?;
    let newest =
        names.lines().rfind(|name| name.starts_with(&format!("s1-{kind}")) && !name.contains(".tmp"));
    Ok(format!(
        "litek8s restore cluster --snapshot DIR/s1/snapshots/{} --data-dir DIR/s1 \
         --passphrase-file DIR/s1/secrets-encryption/snapshot-passphrase",
        newest.context("no such snapshot")?
    ))
}

#[tokio::test]
async fn a_server_is_restored_and_reset_in_place_as_its_errors_advise() -> Result<()> {
    let machines = &Machines::new("byhandreset", 2).await?;
    let refusal =
        |line: &str| machines.run(1, line).err().map(|error| format!("{error:#}")).context("it ran");
    let node = "--node-dir DIR/s1/agent --runtime none";
    let server = machines.server(1, &format!("{node} --snapshot-interval 2s"))?;
    machines.kubectl(1, "create secret generic before")?;
    prints(" Ready", 1, || machines.kubectl(1, "get nodes"))?;
    eventually("a scheduled snapshot", || restore_command(machines, ""))?;
    server.terminate()?;
    let rows = machines.path("s1/agent/rows");
    std::fs::write(&rows, "precious")?;

    std::fs::write(machines.path("s1/server-version"), "0.2.0\n")?;
    let server = machines.server(1, node)?;
    machines.kubectl(1, "create secret generic after")?;
    server.terminate()?;
    std::fs::write(machines.path("s1/secrets-encryption/keys.json"), "damaged")?;
    let restore = restore_command(machines, "before-upgrade")?;
    ensure!(refusal(&restore)?.contains("add --yes"));
    ensure!(machines.run_unread(1, &restore)? == Some(1));
    ensure!(machines.run_unread(1, &format!("{restore} --yes"))? == Some(0));
    let server = machines.server(1, node)?;
    ensure!(machines.kubectl(1, "get secrets -o name")?.trim() == "secret/before");
    ensure!(
        machines.kubectl(1, "get namespace kube-system -o yaml")?.contains("litek8s.dev/backup-timeline")
    );
    server.terminate()?;

    let _other = machines.server(2, "--cluster-init")?;
    let join = "--server https://192.0.2.2:6443 --token-file DIR/s2/server-token";
    let refused = refusal(&format!("timeout 60 litek8s apiserver --data-dir DIR/s1 {join}"))?;
    let advised = refused.split('`').find(|part| part.starts_with("litek8s server reset"));
    machines.run(1, &format!("{} --yes", advised.with_context(|| refused.clone())?))?;
    let _joined = machines.server(1, &format!("{node} {join}"))?;
    prints(" Ready", 1, || machines.kubectl(2, "get node s1"))?;
    ensure!(std::fs::read_to_string(rows)? == "precious");
    restore_command(machines, "before-reset")?;
    ensure!(machines.path("s1/replaced").read_dir()?.count() == 2);
    machines.cluster.passed()
}
