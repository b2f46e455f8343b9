//! A Secret has a marker, which a failing hook and a failing probe print. The owner follows the manual with the default
//! settings, and the marker is searched for wherever it must not be.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use litek8s_compat::{Cluster, eventually, within};
use litek8s_lab::{Member, Role, Runtime};
use serde_json::json;
use tempfile::TempDir;

use crate::manifests::list;
use crate::ui::Page;

const MARKER: &str = "marker-7f3a9c51e8b24d06";
const NODE: Member = Member::Node(1);
const GUARD: Duration = Duration::from_secs(180);
/// It is also the registry of an image, which it never has.
const RECEIVER: &str = "192.0.2.254:8099";
/// Appends each message to the file `messages`, and answers a heartbeat with the file `answer`.
const SERVE: &str = "
import http.server, os, sys
os.chdir(sys.argv[1])
class Receiver(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(open('answer', 'rb').read())
    def do_POST(self):
        with open('messages', 'ab') as file:
            file.write(self.rfile.read(int(self.headers['content-length'])) + b'\\n')
        self.send_response(204)
        self.end_headers()
http.server.ThreadingHTTPServer(('192.0.2.254', 8099), Receiver).serve_forever()
";

/// The marker, and its base64 at each of the three offsets that it can have in a longer text.
fn forms() -> Vec<String> {
    let encoded = (0..3).map(|skipped| BASE64_STANDARD.encode(&MARKER[skipped..skipped + 18]));
    encoded.chain([MARKER.to_owned()]).collect()
}

fn lacks_marker(place: &str, text: &str) -> Result<()> {
    ensure!(!forms().iter().any(|form| text.contains(form)), "{place} has the marker: {text}");
    Ok(())
}

fn objects() -> String {
    let pod = |name: &str, image: &str, field: &str, value| {
        let secret = json!({"secretKeyRef": {"name": "login", "key": "password"}});
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
            "terminationGracePeriodSeconds": 1,
            "imagePullSecrets": [{"name": "registry"}],
            "volumes": [{"name": "login", "secret": {"secretName": "login"}},
                {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
            "containers": [{"name": "c", "image": image, "command": ["sleep", "3600"], field: value,
                "env": [{"name": "URL", "valueFrom": secret}],
                "volumeMounts": [{"name": "login", "mountPath": "/login"}, {"name": "data", "mountPath": "/data"}]}]}})
    };
    let failing = |script: &str| json!({"exec": {"command": ["sh", "-c", format!("{script}; exit 1")]}});
    let login = json!({"username": "app", "password": MARKER, "auth": BASE64_STANDARD.encode(format!("app:{MARKER}"))});
    let mut probe = failing("cat /login/password");
    probe["periodSeconds"] = 1.into();
    let busybox = "localhost/busybox:debian";
    list(&[
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "login"}, "stringData": {"password": MARKER}}),
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "registry"}, "type": "kubernetes.io/dockerconfigjson",
            "stringData": {".dockerconfigjson": json!({"auths": {RECEIVER: login}}).to_string()}}),
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}),
        pod("hook", busybox, "lifecycle", json!({"postStart": failing("echo $URL")})),
        pod("probe", busybox, "livenessProbe", probe),
        pod("well", busybox, "readinessProbe", json!({"exec": {"command": ["cat", "/login/password"]}})),
        pod("pull", &format!("{RECEIVER}/app"), "imagePullPolicy", json!("Always")),
    ])
}

struct Owner {
    cluster: Cluster,
    /// Where commands are typed.
    home: TempDir,
    /// The files of [`SERVE`].
    receiver: TempDir,
}

impl Owner {
    /// What a shell script prints, as the error if it fails.
    fn run(&self, script: &str) -> Result<String> {
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("exec 2>&1; litek8s() {{ \"$0\" \"$@\"; }}; {script}")]);
        command.arg(self.cluster.program()).current_dir(&self.home);
        let output = command.env("KUBECONFIG", self.cluster.lab.kubeconfig()).output()?;
        let text = String::from_utf8(output.stdout)?;
        ensure!(output.status.success(), "{script}: {text}");
        Ok(text)
    }

    fn configure(&self, spec: &str) -> Result<()> {
        let patch = format!(r#"{{"spec": {spec}}}"#);
        self.cluster.kubectl.ok(&["patch", "notification/default", "--type=merge", "-p", &patch]).map(drop)
    }

    /// All messages, once they have these words.
    fn is_told(&self, words: &[&str]) -> Result<String> {
        within(GUARD, &format!("messages with {words:?}"), || {
            let text = std::fs::read_to_string(self.receiver.path().join("messages"))?;
            ensure!(words.iter().all(|word| text.contains(word)), "{text}");
            Ok(text)
        })
    }

    fn a_check_that_is_unknown_or_was_deleted_is_reported(&self) -> Result<()> {
        let answer = |text: &str| std::fs::write(self.receiver.path().join("answer"), text);
        let add = format!("echo http://{RECEIVER}/ping | litek8s notify add heartbeat");
        answer("OK (not found)")?;
        let error = self.run(&add).err().context("an unknown check was accepted")?;
        ensure!(error.to_string().contains("does not know this check"), "{error}");
        answer("OK")?;
        self.run(&add)?;
        self.configure(r#"{"workloadDelaySeconds": 4, "heartbeatSeconds": 5}"#)?;
        answer("OK (not found)")?;
        self.is_told(&["the heartbeat of Notification default", "does not know this check"])?;
        for command in ["notify status", "doctor --no-probes"] {
            let text = self.run(&format!("litek8s {command}"))?;
            ensure!(text.contains("does not know this check"), "{text}");
        }
        Ok(())
    }

    fn the_web_ui_shows_the_marker_only_on_request(&self) -> Result<()> {
        let context = self.cluster.kubectl.ok(&["config", "current-context"])?;
        let page = Page::start(&self.cluster, &self.cluster.lab.kubeconfig(), context.trim())?;
        for name in ["hook", "probe"] {
            let query =
                format!("kind=Pod&namespace=default&name={name}&target=pod/{name}&pod={name}&container=c");
            for route in ["details", "findings", "chain"] {
                within(GUARD, &format!("the output of the {name} in {route}"), || {
                    let reply = page.get(&format!("{route}?{query}"))?;
                    let mut ids = reply.split("(hidden-").skip(1).filter_map(|rest| rest.split(')').next());
                    let is_output =
                        |id| page.get(&format!("value?id={id}")).is_ok_and(|it| it.contains(MARKER));
                    ensure!(ids.any(is_output), "{reply}");
                    Ok(())
                })?;
            }
            for route in
                "cluster workloads details manifest findings chain inventory network policy logs".split(' ')
            {
                lacks_marker(route, &eventually(route, || page.get(&format!("{route}?{query}")))?)?;
            }
        }
        Ok(())
    }

    fn git_gets_no_credential_and_a_backup_on_the_same_disk_is_no_protection(&self) -> Result<()> {
        let repository = self.cluster.lab.state_dir(&NODE).join("repository");
        let printed = self.run(&format!("litek8s backup init {}", repository.display()))?;
        ensure!(printed.contains("do not protect default/data"), "{printed}");
        let table = self.cluster.kubectl.ok(&["get", "backupconfig"])?;
        ensure!(table.contains(" 0/1 ") && table.contains("SameDisk"), "{table}");
        let added = self.run(
            "litek8s kubeconfig create alice --all-namespaces >/dev/null 2>&1
             litek8s kubeconfig merge $KUBECONFIG --kubeconfig ./merged >/dev/null
             litek8s token create >token; test -s token
             touch litek8s-cluster.yaml
             git init -q 2>/dev/null; git add -A; git ls-files",
        )?;
        ensure!(added == ".gitignore\nlitek8s-cluster.yaml\n", "{added}");
        Ok(())
    }

    fn no_log_has_the_marker(&self) -> Result<()> {
        for (role, member) in [(Role::Apiserver, Member::Server), (Role::Agent, NODE)] {
            let log = std::fs::read_to_string(self.cluster.lab.log(role, &member))?;
            ensure!(!log.is_empty());
            lacks_marker(&format!("the log of {member}"), &log)?;
        }
        Ok(())
    }

    /// A node's memory file systems are mounted only in its own namespace.
    fn no_disk_has_the_marker(&self) -> Result<()> {
        let (lab, machines) = (&self.cluster.lab, Path::new("/var/lib/litek8s-dev"));
        let disks = [
            lab.data_dir(&Member::Server),
            lab.state_dir(&NODE),
            machines.join(lab.topology().name().as_str()),
        ];
        let search = |texts: &[String]| {
            let mut command = Command::new("find");
            command.args(&disks).args(["-xdev", "-type", "f", "-exec", "grep", "-lsF"]);
            command.args(texts.iter().flat_map(|text| ["-e", text])).args(["{}", "+"]);
            anyhow::Ok(String::from_utf8(command.output()?.stdout)?)
        };
        let certificates = search(&["BEGIN CERTIFICATE".to_owned()])?;
        ensure!(
            disks[..2].iter().all(|disk| certificates.contains(&*disk.to_string_lossy())),
            "{certificates}"
        );
        let found = search(&forms())?;
        ensure!(found.is_empty(), "these files have the marker: {found}");
        Ok(())
    }
}

#[tokio::test]
async fn a_secret_reaches_no_disk_log_notification_or_web_page_and_no_credential_reaches_git() -> Result<()> {
    let cluster = Cluster::with_pods("leaks", 1, Runtime::Auto, &["busybox"]).await?;
    let owner = Owner { cluster, home: tempfile::tempdir()?, receiver: tempfile::tempdir()? };
    let files = owner.receiver.path().display().to_string();
    let _receiver = owner.cluster.start(&Member::Outside, &["python3", "-c", SERVE, &files])?;
    owner.cluster.kubectl.apply(&objects())?;
    eventually("the receiver", || owner.run(&format!("echo http://{RECEIVER}/ | litek8s notify add json")))?;

    owner.a_check_that_is_unknown_or_was_deleted_is_reported()?;
    owner.the_web_ui_shows_the_marker_only_on_request()?;
    let messages = owner.is_told(&["postStart hook fails", "Liveness probe failed", "Pod default/pull"])?;
    lacks_marker("a notification", &messages)?;
    lacks_marker("the Notification", &owner.cluster.api().get(&["notification/default"])?.to_string())?;
    owner.git_gets_no_credential_and_a_backup_on_the_same_disk_is_no_protection()?;
    owner.no_log_has_the_marker()?;
    owner.no_disk_has_the_marker()?;
    owner.cluster.passed()
}
