//! The BackupConfig with repositories that fail. Each fault gives a condition with its cause, and backups go on without a
//! new request once it is gone. Stock restic reads what was stored.

#[path = "backup_repository/damage.rs"]
mod damage;
#[path = "backup_repository/long.rs"]
mod long;

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually, within};
use litek8s_lab::{Home, Layout, Member, Role, Runtime};
use serde_json::{Value, json};

use super::{NODE, on_node};

const PASSWORD: &str = "the-password-of-the-repository";
const PASSPHRASE: &str = "the passphrase of the snapshots";
const FOLDER: &str = "/run/disk/backups";
/// For a run and some retries.
const TIMEOUT: Duration = Duration::from_secs(150);

const WORKLOAD: &str = r#"
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: app}
spec:
  nodeSelector: {kubernetes.io/hostname: NODE}
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
  - name: main
    image: localhost/busybox:debian
    command: [sh, -c, "trap exit TERM; sleep infinity & wait"]
    volumeMounts: [{name: data, mountPath: /data}]
"#;

#[tokio::test]
async fn a_vm_backs_up_to_a_folder_behind_nat_and_names_each_mistake() -> Result<()> {
    let test = Test::vm_and_home("bkrepo").await?;
    for (spec, expected) in [
        (json!({"repository": "backups"}), "must be an absolute path"),
        (json!({"repository": FOLDER}), "name the node"),
        (
            json!({"repository": format!("rest:https://me:{PASSWORD}@nas.example/")}),
            "must not contain a password",
        ),
        (json!({"repository": FOLDER, "node": "node-1", "schedule": "daily"}), "five fields"),
    ] {
        let error = test.cluster.kubectl.refused(&config(&spec))?;
        ensure!(error.contains(expected) && !error.contains(PASSWORD), "{error}");
    }
    test.configure(&json!({"repository": FOLDER, "node": "node-1"}))?;
    test.await_failure("Ready", "SecretMissing")?;
    damage::add_photo(&test)?;
    test.secret(json!({"SNAPSHOT_PASSPHRASE": PASSWORD}))?;
    test.await_failure("BackedUp", "NoPassphrase")?;
    test.check_newest()?;
    ensure!(test.snapshots("server")?.is_empty());
    test.secret(json!({}))?;
    test.await_success()?;
    ensure!(test.metric()? > 0);
    let events = test.cluster.kubectl.ok(&["events", "--for=pvc/data"])?;
    ensure!(events.contains("BackedUp"), "{events}");
    // The mistake stays in the spec, so the following runs show that the earlier settings are still in force.
    test.configure(&json!({"repository": FOLDER, "node": "typo"}))?;
    test.await_failure("Applied", "NoNode")?;
    damage::rot_and_repair(&test)?;

    test.secret(json!({"RESTIC_PASSWORD": format!("not-{PASSWORD}")}))?;
    test.await_failure("Ready", "WrongPassword")?;
    test.shell("mv $RESTIC_REPOSITORY /run/disk/away")?;
    test.secret(json!({}))?;
    test.await_failure("Ready", "NotFound")?;
    test.shell("test ! -e $RESTIC_REPOSITORY; mv /run/disk/away $RESTIC_REPOSITORY")?;

    test.check_newest()?;
    test.check_server_snapshot(PASSPHRASE)?;
    test.passed()
}

fn config(spec: &Value) -> String {
    json!({"apiVersion": "litek8s.dev/v1", "kind": "BackupConfig", "metadata": {"name": "default"}, "spec": spec}).to_string()
}

/// A cluster with one claim, whose file has the number of requests so far.
struct Test {
    cluster: Cluster,
    requests: Cell<u32>,
    /// The variables by which stock restic finds the repository.
    environment: String,
}

impl Test {
    /// The claim is on the server, and the first node is behind NAT.
    async fn vm_and_home(name: &str) -> Result<Self> {
        let layout = Layout { homes: vec![Home { nodes: 1, ..Home::default() }], ..Layout::homes() };
        Self::up(name, layout, &Member::Server).await
    }

    async fn up(name: &str, layout: Layout, node: &Member) -> Result<Self> {
        let has_one_server = layout.servers == 1;
        let cluster = Cluster::with_layout_and_pods(name, layout, Runtime::Auto, &["busybox"]).await?;
        cluster.kubectl.apply(&WORKLOAD.replace("NODE", &node.to_string()))?;
        cluster.pod("app").await_ready()?;
        cluster.pod("app").shell("echo -n 0 >/data/file")?;
        let test =
            Self { cluster, requests: Cell::new(0), environment: format!("RESTIC_REPOSITORY={FOLDER}") };
        test.shell("mkdir /run/disk; mount -t tmpfs -o size=1g disk /run/disk")?;
        test.cluster.kubectl.ok(&[
            "wait",
            "pv",
            "--all",
            r"--for=jsonpath={.metadata.annotations.litek8s\.dev/local-path-created}=true",
        ])?;
        // Only the leader has the metric.
        ensure!(!has_one_server || eventually("the claim's metric", || test.metric())? == 0);
        Ok(test)
    }

    fn configure(&self, spec: &Value) -> Result<()> {
        self.cluster.kubectl.apply(&config(spec)).map(drop)
    }

    /// Sets keys of the Secret. The password is the right one by default, with the line end of a file.
    fn secret(&self, mut keys: Value) -> Result<()> {
        if keys["RESTIC_PASSWORD"].is_null() {
            keys["RESTIC_PASSWORD"] = json!(format!("{PASSWORD}\n"));
        }
        if keys["SNAPSHOT_PASSPHRASE"].is_null() {
            keys["SNAPSHOT_PASSPHRASE"] = json!(PASSPHRASE);
        }
        let metadata = json!({"name": "backup", "namespace": "kube-system"});
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": keys});
        self.cluster.kubectl.apply(&secret.to_string()).map(drop)
    }

    /// Changes the claim's file, and asks for a run.
    fn request(&self) -> Result<()> {
        self.requests.set(self.requests.get() + 1);
        self.cluster.pod("app").shell(&format!("echo -n {} >/data/file", self.requests.get()))?;
        let request = format!("litek8s.dev/backup-request={}", self.requests.get());
        self.cluster.kubectl.ok(&["annotate", "backupconfig/default", "--overwrite", &request]).map(drop)
    }

    /// Also looks at all command lines of the machine, while restic is running.
    fn await_status(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        let mut exposed = None;
        let status = within(TIMEOUT, what, || {
            let processes = std::fs::read_dir("/proc")?.flatten();
            let mut lines =
                processes.filter_map(|it| std::fs::read_to_string(it.path().join("cmdline")).ok());
            exposed = exposed.take().or_else(|| lines.find(|line| line.contains(PASSWORD)));
            let status =
                self.cluster.api().get(&["backupconfig/default", "--request-timeout=10s"])?["status"].take();
            let is_current = status["request"].as_str().unwrap_or("0") == self.requests.get().to_string();
            ensure!(is_current && holds(&status), "{status:#}");
            Ok(status)
        })?;
        ensure!(exposed.is_none() && !status.to_string().contains(PASSWORD), "{exposed:?} {status}");
        Ok(status)
    }

    fn await_failure(&self, type_: &str, reason: &str) -> Result<Value> {
        let is_it = |it: &&Value| it["type"] == type_ && it["status"] == "False" && it["reason"] == reason;
        let status = self
            .await_status(reason, |status| is_settled(status) && conditions(status).any(|it| is_it(&it)))?;
        conditions(&status).filter(is_it).for_each(|it| eprintln!("{reason}: {}", it["message"]));
        Ok(status)
    }

    fn await_success(&self) -> Result<Value> {
        self.await_status("a good run", |status| {
            let holds =
                |type_: &str| conditions(status).any(|it| it["type"] == type_ && it["status"] == "True");
            is_settled(status) && ["Ready", "BackedUp", "Maintained"].into_iter().all(holds)
        })
    }

    fn metric(&self) -> Result<u64> {
        let series = r#"litek8s_backup_claim_last_success_timestamp_seconds{namespace="default",persistentvolumeclaim="data"} "#;
        let metrics = self.cluster.api().raw("/metrics")?;
        Ok(metrics.lines().find_map(|line| line.strip_prefix(series)).unwrap_or_default().parse()?)
    }

    /// Runs a script on the first node, in which restic opens the repository.
    fn shell(&self, script: &str) -> Result<String> {
        let password = self.file("password", PASSWORD)?;
        let variables = format!(
            "RESTIC_CACHE_DIR=/run/restic-cache RESTIC_PASSWORD_FILE={password} {}",
            self.environment
        );
        on_node(&self.cluster, &format!("set -e; export {variables}; {script}"))
    }

    /// Writes a file that goes with the cluster, and returns its path.
    fn file(&self, name: &str, content: &str) -> Result<String> {
        let path = self.cluster.lab.state_dir(&NODE).with_file_name(name);
        std::fs::write(&path, content)?;
        Ok(path.display().to_string())
    }

    /// The claim's file in its newest backup.
    fn newest(&self) -> Result<u32> {
        let path = "/litek8s/claims/default/data";
        Ok(self
            .shell(&format!("restic -q --no-lock dump --tag complete --path {path} latest {path}/file"))?
            .parse()?)
    }

    fn check_newest(&self) -> Result<()> {
        let (found, expected) = (self.newest()?, self.requests.get());
        ensure!(found == expected, "the newest backup has {found} instead of {expected}");
        Ok(())
    }

    fn check_server_snapshot(&self, passphrase: &str) -> Result<()> {
        let (program, file) = (self.cluster.program().display(), self.file("passphrase", passphrase)?);
        self.shell(
            "restic -q --no-lock dump --tag server latest /litek8s/server/snapshot >/run/disk/snapshot",
        )?;
        self.shell(&format!("{program} server snapshot verify /run/disk/snapshot --passphrase-file {file}"))
            .map(drop)
    }

    /// No log or Event has the password, and no file of a node.
    fn passed(&self) -> Result<()> {
        let lab = &self.cluster.lab;
        let agents = lab.topology().agents().into_iter().map(|node| lab.log(Role::Agent, &node));
        let servers = lab.topology().servers().map(|server| lab.log(Role::Apiserver, &server));
        let mut text = self.cluster.kubectl.ok(&["get", "events", "-A", "-oyaml"])?;
        for log in servers.chain(agents) {
            text += &std::fs::read_to_string(log)?;
        }
        ensure!(!text.contains(PASSWORD), "the password is in a log or an Event");
        let search = format!("grep -rlsFf $RESTIC_PASSWORD_FILE {} || true", lab.state_dir(&NODE).display());
        let files = self.shell(&search)?;
        ensure!(files.is_empty(), "the password is in {files}");
        self.cluster.passed()
    }
}

fn conditions(status: &Value) -> impl Iterator<Item = &Value> {
    status["conditions"].as_array().into_iter().flatten()
}

fn is_settled(status: &Value) -> bool {
    let tasks =
        [&status["repository"], &status["claims"]["default/data"], &status["server"], &status["maintenance"]];
    tasks.iter().all(|task| task["pending"].is_null() && task["job"].is_null())
}
