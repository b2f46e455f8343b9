//! `litek8s backup`, with the commands of docs/operate/backups.md. The application has the claims `data` and `log`.

#[path = "restore/fixes.rs"]
mod fixes;
#[path = "restore/long.rs"]
mod long;
#[path = "restore/namespace.rs"]
mod namespace;

#[path = "restore/points.rs"]
mod points;

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::{Member, Runtime};
use serde_json::json;
use tempfile::TempDir;

const PAGE: &str = include_str!("../../../../docs/operate/backups.md");
const CLUSTER_PAGE: &str = include_str!("../../../../docs/operate/restore.md");
/// The page's repository, and its node.
const FOLDER: &str = "/var/lib/cluster-backups";
const SECOND: Member = Member::Node(2);
const FILL: &str = "cd /data && head -c 3000000 /dev/urandom >table && ln table twin && ln -s /var/log out && mkfifo pipe \
                    && chown -h 5:6 . table out && chmod 4750 table && chmod 2710 .";
const SURVEY: &str = "cd /data && stat -c '%N %f %u %g %h %Y' . * && md5sum table";

#[tokio::test]
async fn a_pod_gets_its_backup_on_another_node_and_returns_to_what_it_had() -> Result<()> {
    let owner = Owner::new(Cluster::with_pods("restore", 2, Runtime::Auto, &["busybox"]).await?)?;
    owner.refused("litek8s backup list", "backups are not set up")?;
    let files = owner.cluster.pod("db-0").shell(SURVEY)?;
    owner.open_shop()?;
    owner.turn_backups_on()?;
    owner.write("today")?;

    owner.single_files_return()?;
    let printed = owner.run("litek8s restore claim data log --node node-2 --yes")?;
    owner.await_rows("saved saved")?;
    ensure!(owner.cluster.pod("db-0").get("{.spec.nodeName}")? == "node-2");
    ensure!(owner.cluster.pod("db-0").shell(SURVEY)? == files);
    owner.follow(&printed)?;
    owner.await_rows("today today")?;
    owner.deleted_namespace_returns_alone()?;
    owner.cluster.passed()
}

/// The cluster with its application, and the directory in which commands are typed.
struct Owner {
    cluster: Cluster,
    home: TempDir,
}

impl Owner {
    fn new(cluster: Cluster) -> Result<Self> {
        let owner = Self::without_application(cluster)?;
        owner.apply()?;
        owner.write("saved")?;
        owner.cluster.pod("db-0").shell(FILL)?;
        Ok(owner)
    }

    fn without_application(cluster: Cluster) -> Result<Self> {
        let owner = Self { cluster, home: tempfile::tempdir()? };
        std::os::unix::fs::symlink(owner.cluster.program(), owner.home.path().join("litek8s"))?;
        std::os::unix::fs::symlink(
            owner.cluster.kubectl.command(&[]).get_program(),
            owner.home.path().join("kubectl"),
        )?;
        Ok(owner)
    }

    fn apply(&self) -> Result<()> {
        let names = ["data", "log"];
        let mut items = Vec::from(names.map(|name| {
            let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec})
        }));
        let first =
            json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-1"]}]});
        let pod = json!({
            "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": first}]}},
            "containers": [{
                "name": "main", "image": "localhost/busybox:debian", "command": ["sh", "-c", "trap exit TERM; sleep infinity & wait"],
                "volumeMounts": names.map(|name| json!({"name": name, "mountPath": format!("/{name}")})),
            }],
            "volumes": names.map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}})),
        });
        items.push(json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"},
            "spec": {"selector": {"matchLabels": {"app": "db"}}, "template": {"metadata": {"labels": {"app": "db"}}, "spec": pod}},
        }));
        self.cluster
            .kubectl
            .apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string())
            .map(drop)
    }

    /// Waits until the cluster knows that every volume has had a directory.
    fn await_mounted(&self) -> Result<()> {
        self.run(r#"kubectl wait pv --all --timeout=2m --for=jsonpath='{.metadata.annotations.litek8s\.dev/local-path-created}'=true"#).map(drop)
    }

    fn turn_backups_on(&self) -> Result<()> {
        self.await_mounted()?;
        self.run(block("Turn backups on", 0)?)?;
        self.run("kubectl wait backupconfig/default --for=condition=BackedUp --timeout=4m").map(drop)
    }

    fn write(&self, rows: &str) -> Result<()> {
        self.cluster
            .pod("db-0")
            .await_output(&format!("echo -n {rows} | tee /data/rows /log/rows && sync -f /data"), rows)
    }

    /// Those of `data`, and those of `log`.
    fn await_rows(&self, rows: &str) -> Result<()> {
        self.cluster.pod("db-0").await_output("echo -n $(cat /data/rows) $(cat /log/rows)", rows)
    }

    fn command(&self, script: &str) -> Result<Command> {
        let (mut command, home) = (Command::new("bash"), self.home.path());
        command.args(["-ec", script]).current_dir(home).env_clear().env("HOME", home);
        command.env("PATH", format!("{}:{}", home.display(), std::env::var("PATH")?));
        command.env("KUBECONFIG", self.cluster.lab.kubeconfig());
        Ok(command)
    }

    /// Returns both outputs.
    fn run(&self, script: &str) -> Result<String> {
        let output = self.command(&format!("exec 2>&1\n{script}"))?.output()?;
        let text = String::from_utf8(output.stdout)?;
        println!("$ {script}\n{text}");
        ensure!(output.status.success(), "{text}");
        Ok(text)
    }

    fn refused(&self, script: &str, cause: &str) -> Result<String> {
        let text = self.run(script).err().with_context(|| format!("{script} has succeeded"))?.to_string();
        ensure!(text.contains(cause), "{script}: {text}");
        Ok(text)
    }

    /// Runs the commands that a text advises for getting data back.
    fn follow(&self, text: &str) -> Result<()> {
        text.split('`')
            .filter(|part| part.starts_with("litek8s restore ") && part.contains(" --point "))
            .try_for_each(|line| self.run(&format!("{line} --yes")).map(drop))
    }

    /// Where the host sees the repository.
    fn folder(&self) -> PathBuf {
        self.cluster.lab.state_dir(&SECOND).with_file_name(FOLDER.trim_start_matches("/var/"))
    }
}

/// A block of commands of the page.
fn block(heading: &str, number: usize) -> Result<&'static str> {
    block_of(PAGE, heading, number)
}

fn block_of(page: &'static str, heading: &str, number: usize) -> Result<&'static str> {
    let section = page.split("\n## ").find(|section| section.starts_with(heading)).unwrap_or_default();
    let found = section.split("```").filter_map(|part| part.strip_prefix("sh\n")).nth(number);
    found.with_context(|| format!("the page lacks block {number} of {heading:?}"))
}
