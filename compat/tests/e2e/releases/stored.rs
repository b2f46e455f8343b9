//! A release's data directory, agent state and backup open in this build, on the machines where they were recorded.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually, vips_on};
use litek8s_lab::{Member, Role};
use serde_json::{Value, json};

use super::keys;

const NODE: Member = Member::Node(1);
const SERVER: &str = "192.0.2.250:6443";
const VIP: &str = "203.0.113.200";
/// What a backup holds besides the objects. Nobody can join or sign in if one of these changes.
const SHARED: [&str; 7] = [
    "pki/ca.crt",
    "pki/ca.key",
    "pki/front-proxy-ca.crt",
    "pki/front-proxy-ca.key",
    "pki/service-account.key",
    "server-token",
    "agent-token",
];

/// An unpacked fixture, and the machines of a dev cluster on which nothing runs.
struct Fixture {
    cluster: Cluster,
    directory: tempfile::TempDir,
}

impl Fixture {
    async fn unpack(release: &Path, name: &str) -> Result<Self> {
        println!("{}", release.display());
        let directory = tempfile::tempdir()?;
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(release.join("stored.tar.gz")).current_dir(&directory);
        ensure!(tar.status()?.success(), "{tar:?} failed");
        let cluster = Cluster::without_suite(name, 1).await?;
        cluster.lab.kill(Role::Apiserver, &Member::Server)?;
        let server = cluster.lab.process(Role::Apiserver, &Member::Server)?;
        eventually("the lab's own server to end", || (!server.alive()).then_some(()).context("it runs"))?;
        Ok(Self { cluster, directory })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A command on a machine. `DIR` stands for the fixture's directory.
    fn command(&self, machine: &Member, program: &Path, line: &str) -> Result<Command> {
        let mut command = self.cluster.lab.command(machine, &program.display().to_string())?;
        let directory = self.directory.path().display().to_string();
        command.args(line.split_whitespace().map(|word| word.replace("DIR", &directory)));
        Ok(command)
    }

    fn run(&self, program: &Path, line: &str) -> Result<String> {
        let output = self.command(&Member::Server, program, line)?.output()?;
        ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    fn kubectl(&self, line: &str) -> Result<String> {
        let flags = "--kubeconfig DIR/kubeconfig --cache-dir DIR/cache --request-timeout 30s";
        self.run(&litek8s_compat::tool("bin/kubectl")?, &format!("{flags} {line}"))
    }

    /// Starts a server on a data directory, and waits until it is ready.
    fn server(&self, data: &str) -> Result<Background> {
        let line = format!(
            "apiserver --data-dir DIR/{data} --kubeconfig DIR/kubeconfig --listen {SERVER} --node-name server \
             --service-cidr 10.43.0.0/16,fd43::/112 --cluster-cidr 10.42.0.0/16,fd42::/56"
        );
        let server = Background::start(self.command(&Member::Server, self.cluster.program(), &line)?)?;
        eventually("a ready server", || {
            ensure!(self.path("kubeconfig").exists(), "it has not written its kubeconfig");
            self.kubectl("get --raw /readyz")
        })?;
        Ok(server)
    }

    fn shared_files(&self, data: &str) -> Result<Vec<String>> {
        SHARED.iter().map(|name| Ok(fs::read_to_string(self.path(data).join(name))?)).collect()
    }

    /// Checks that the server has the objects of this file, and acts on them.
    fn serves(&self, expected: &str) -> Result<()> {
        let expected: Value = serde_json::from_slice(&fs::read(self.path(expected))?)?;
        let resources: Vec<String> = serde_json::from_value(expected["resources"].clone())?;
        let line = format!("get {} --all-namespaces --show-managed-fields -o json", resources.join(","));
        let found: Value = serde_json::from_str(&self.kubectl(&line)?)?;
        let (expected, found) = (by_name(&expected["objects"]), by_name(&found["items"]));
        ensure!(expected.contains_key("Kettle/kept/one"), "the fixture is empty");
        let mut differences = Vec::new();
        for (name, object) in &expected {
            compare(object, found.get(name).unwrap_or(&&Value::Null), name, &mut differences);
        }
        let new = found.keys().filter(|name| name.contains("/kept/") && !expected.contains_key(*name));
        differences.extend(new.map(|name| format!("{name} is new")));
        ensure!(differences.is_empty(), "{}", differences.join("\n"));

        self.kubectl("get configmap shared -n kept --as system:serviceaccount:kept:robot")?;
        self.kubectl("create configmap written -n kept")?;
        for taken in
            ["clusterip taken --tcp 1 --clusterip 10.43.7.7", "nodeport taken --tcp 1 --node-port 30777"]
        {
            let refusal = self.kubectl(&format!("create service {taken}")).err();
            let refusal = format!("{:#}", refusal.with_context(|| format!("{taken} was given out twice"))?);
            ensure!(refusal.contains("already allocated"), "{refusal}");
        }
        Ok(())
    }
}

fn by_name(objects: &Value) -> BTreeMap<String, &Value> {
    let name = |object: &Value| {
        let parts = [&object["kind"], &object["metadata"]["namespace"], &object["metadata"]["name"]];
        parts.map(|part| part.as_str().unwrap_or_default()).join("/")
    };
    objects.as_array().into_iter().flatten().map(|object| (name(object), object)).collect()
}

/// Notes what is lost or changed. A later version may add fields, and managers of them.
fn compare(old: &Value, new: &Value, path: &str, differences: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(old), Value::Object(_)) => {
            for (key, old) in old {
                compare(old, &new[key], &format!("{path}.{key}"), differences);
            }
        }
        (Value::Array(old), Value::Array(new))
            if path.ends_with(".managedFields") && old.iter().all(|entry| new.contains(entry)) => {}
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                compare(old, new, &format!("{path}[{index}]"), differences);
            }
        }
        _ if old == new => {}
        _ => differences.push(format!("{path} was {old}, is {new}")),
    }
}

#[tokio::test]
async fn a_releases_data_directory_and_agent_state_open_whole() -> Result<()> {
    for release in super::releases()? {
        let fixture = Fixture::unpack(&release, "releasedata").await?;
        let cluster = &fixture.cluster;
        keys::make(fixture.directory.path())?;
        let shared = fixture.shared_files("server")?;
        let wireguard = fs::read(fixture.path("agent/wireguard.key"))?;

        // The agent is upgraded without a reboot, while the server is away. Only its file knows the gateway.
        let known = fixture.path("agent/last-known.json");
        let mut state: Value = serde_json::from_slice(&fs::read(&known)?)?;
        state["boot"] = json!(cluster.run(&NODE, &["cat", "/proc/sys/kernel/random/boot_id"])?.trim());
        fs::write(&known, state.to_string())?;
        // It has this machine's files, so its root and its mounts are kept apart.
        let line = format!(
            "--mount {} agent --join https://{SERVER} --node-name node-1 --node-ip 192.0.2.1 --state-dir DIR/agent \
             --kubelet-root-dir DIR/kubelet",
            cluster.program().display()
        );
        let agent = Background::start(fixture.command(&NODE, Path::new("unshare"), &line)?)?;
        eventually("the rule of the last known gateway", || {
            let rules = cluster.run(&NODE, &["ip", "rule"])?;
            ensure!(rules.contains("198.51.100.0/24"), "{rules}");
            Ok(())
        })?;

        let _server = fixture.server("server")?;
        fixture.serves("server.json")?;
        ensure!(fixture.shared_files("server")? == shared, "a key or a token was replaced");
        // A release that binds names has bound this one to the key that the test replaced.
        let (label, key) = ("litek8s.dev/node-key", keys::node_key_id(fixture.directory.path())?);
        fixture.kubectl(&format!("label configmaps -n kube-system -l {label} --overwrite {label}={key}"))?;
        // It was given no token, so this is its stored certificate.
        eventually("the agent's connection", || {
            fixture.kubectl("get --raw /api/v1/nodes/node-1/proxy/healthz")
        })?;
        eventually("the VIP", || {
            let held = vips_on(cluster, &NODE)?;
            ensure!(held.iter().any(|address| address.contains(VIP)), "{held:?}");
            Ok(())
        })?;
        ensure!(
            fs::read(fixture.path("agent/wireguard.key"))? == wireguard,
            "the WireGuard key was replaced"
        );
        agent.terminate()?;
        cluster.passed()?;
    }
    Ok(())
}

#[test]
fn a_server_is_restored_from_a_releases_repository() -> Result<()> {
    let mut archives: Vec<_> = super::releases()?.iter().map(|it| it.join("repository.tar.gz")).collect();
    archives.retain(|archive| archive.exists());
    ensure!(!archives.is_empty(), "no release has a repository");
    for archive in archives {
        let directory = tempfile::tempdir()?;
        ensure!(Command::new("tar").arg("-xzf").arg(archive).current_dir(&directory).status()?.success());
        let line = "restore cluster --repository repository --credential RESTIC_PASSWORD=password --yes";
        let mut command = Command::new(litek8s_compat::litek8s()?);
        command.args(line.split(' ')).args(["--node-name", "server", "--data-dir", "restored"]);
        // Up to 0.4.0, the password could encrypt the snapshot too.
        if directory.path().join("passphrase").exists() {
            command.args(["--passphrase-file", "passphrase"]);
        }
        let output = command.current_dir(&directory).output()?;
        ensure!(output.status.success(), "{output:?}");
        let token = fs::read_to_string(directory.path().join("restored/server-token"))?;
        ensure!(token.starts_with("placeholder"), "the restored server has another token");
    }
    Ok(())
}

#[tokio::test]
async fn a_releases_backup_is_restored_whole() -> Result<()> {
    for release in super::releases()? {
        let fixture = Fixture::unpack(&release, "releasebackup").await?;
        let restore =
            "restore cluster --snapshot DIR/backup --passphrase-file DIR/passphrase --node-name server --yes";
        fixture.run(fixture.cluster.program(), &format!("{restore} --data-dir DIR/restored"))?;
        ensure!(fixture.shared_files("restored")? == fixture.shared_files("server")?);

        keys::make(fixture.directory.path())?;
        for name in SHARED {
            fs::copy(fixture.path("server").join(name), fixture.path("restored").join(name))?;
        }
        let _server = fixture.server("restored")?;
        fixture.serves("backup.json")?;
        fixture.cluster.passed()?;
    }
    Ok(())
}
