//! Notifications reach Debian's ntfy and Alertmanager, through a change of leader and beside a receiver that hangs.
//! The delays are shortened here; `bench/endurance/notifications.py` has the default ones.

#[path = "notifications/long.rs"]
mod long;
#[path = "notifications/receivers.rs"]
mod receivers;

use std::io::Write;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use litek8s_compat::{Cluster, eventually, within};
use litek8s_lab::{Layout, Member, Role};
use serde_json::{Value, json};

use receivers::{ALERTMANAGER, HANGING, NTFY, Receivers};

/// A part of every URL in the Secret.
const SECRET: &str = "hunter2";
/// For a failure to be noticed, to last for its delay, and to be delivered, on a busy machine.
const REPORT: Duration = Duration::from_secs(120);

/// What `litek8s notify` prints, as the error if it fails.
fn notify(cluster: &Cluster, line: &str, input: &str) -> Result<String> {
    let mut command = Command::new(cluster.program());
    command.arg("notify").args(line.split(' ')).arg("--kubeconfig").arg(cluster.lab.kubeconfig());
    let (reader, mut writer) = std::io::pipe()?;
    writeln!(writer, "{input}")?;
    drop(writer);
    let output = command.stdin(reader).output()?;
    let text = String::from_utf8(output.stdout)? + &String::from_utf8(output.stderr)?;
    ensure!(output.status.success(), "{text}");
    Ok(text)
}

fn is_refused(cluster: &Cluster, line: &str, input: &str, expected: &str) -> Result<()> {
    let text = notify(cluster, line, input).err().with_context(|| format!("{line} succeeded"))?.to_string();
    ensure!(text.contains(expected) && !text.contains(SECRET), "{line}: {text}");
    Ok(())
}

fn doctor(cluster: &Cluster) -> Result<String> {
    let mut command = Command::new(cluster.program());
    command.args(["doctor", "--no-probes", "--kubeconfig"]).arg(cluster.lab.kubeconfig());
    Ok(String::from_utf8(command.output()?.stdout)?)
}

fn configure(cluster: &Cluster, spec: &Value) -> Result<()> {
    let patch = json!({"spec": spec}).to_string();
    cluster.kubectl.ok(&["patch", "notification", "default", "--type=merge", "-p", &patch]).map(drop)
}

fn delivery(cluster: &Cluster, name: &str) -> Result<Value> {
    let object = cluster.api().get(&["notification", "default"])?;
    let all = object["status"]["receivers"].as_array().context("no receivers")?;
    all.iter().find(|delivery| delivery["name"] == name).cloned().context("no such receiver")
}

fn leader(cluster: &Cluster) -> Result<Member> {
    let members: Value = serde_json::from_str(&cluster.api().raw("/v1-litek8s/servers/:members")?)?;
    let leader = members["servers"].as_array().into_iter().flatten().find(|it| it["role"] == "leader");
    leader
        .and_then(|leader| leader["name"].as_str())
        .context("no leader")?
        .parse()
        .map_err(anyhow::Error::msg)
}

/// An ntfy topic that gets a cluster's notifications, for the tests of other parts.
pub(crate) struct Phone<'a>(Receivers<'a>);

impl<'a> Phone<'a> {
    pub(crate) fn subscribe(cluster: &'a Cluster) -> Result<Self> {
        let receivers = Receivers::start(cluster)?;
        receivers.trust()?;
        notify(cluster, &format!("add ntfy {}", receivers.token_flag()), &format!("{NTFY}/{SECRET}-phone"))?;
        configure(cluster, &json!({"delaySeconds": 4}))?;
        Ok(Self(receivers))
    }

    /// The first message that contains `text`.
    pub(crate) fn await_message(&self, text: &str) -> Result<String> {
        within(REPORT, "the message on the phone", || {
            let messages = self.0.messages("phone")?;
            let found = messages.iter().filter_map(|it| it["message"].as_str()).find(|it| it.contains(text));
            found.map(str::to_owned).with_context(|| format!("{messages:?}"))
        })
    }
}

/// The owner makes the usual mistakes, and each error says what to change.
fn set_up(cluster: &Cluster, receivers: &Receivers<'_>) -> Result<()> {
    let (topic, token) = (format!("{NTFY}/{SECRET}-phone"), receivers.token_flag());
    eventually("the definition", || is_refused(cluster, "test", "", "notifications are not set up"))?;
    is_refused(cluster, "add ntfy", &format!("ntfy.example/{SECRET}"), "begins with https://")?;
    is_refused(cluster, "add ntfy --name Phone", &topic, "spec.receivers[0].name")?;
    is_refused(cluster, "add ntfy --cluster-name home", &topic, "add the key ca.crt")?;
    receivers.trust()?;
    is_refused(cluster, "test", "", "403 Forbidden; check the token")?;
    cluster.api().await_condition(&["notification", "default"], "Delivered", "DeliveryFailed")?;
    let report = doctor(cluster)?;
    let (_, finding) = report.split_once("NotificationsFailing").with_context(|| report.clone())?;
    let commands =
        Vec::from_iter(finding.split("`litek8s notify ").skip(1).filter_map(|it| it.split('`').next()));
    let [test, add] = commands[..] else { bail!("the fix has other commands: {report}") };
    notify(cluster, &format!("{add} ntfy {token}"), &topic)?;
    notify(cluster, test, "")?;
    eventually("the end of the finding", || {
        let report = doctor(cluster)?;
        ensure!(report.contains("runtime") && !report.contains("NotificationsFailing"), "{report}");
        Ok(())
    })?;
    notify(cluster, &format!("add json {token}"), &format!("{NTFY}/{SECRET}-json"))?;
    notify(cluster, &format!("add heartbeat {token}"), &format!("{NTFY}/{SECRET}-heartbeat/trigger"))?;
    notify(cluster, "add alertmanager", ALERTMANAGER)?;
    cluster.api().await_condition(&["notification", "default"], "Delivered", "Accepted")?;
    let (phone, alerts) = (receivers.messages("phone")?, receivers.alerts("Notification default")?);
    ensure!(phone.iter().any(|message| message["title"] == "home: test message"), "{phone:?}");
    ensure!(alerts.iter().any(|alert| alert["labels"]["alertname"] == "NotificationTest"), "{alerts:?}");
    is_refused(cluster, "add slack --timeout 1", &format!("{HANGING}/{SECRET}"), "test")
}

#[tokio::test]
async fn a_dead_node_and_its_return_are_reported_once_although_the_leader_changes() -> Result<()> {
    let cluster = &Cluster::with("notify", Layout { servers: 3, ..Layout::lan(2) }).await?;
    let receivers = &Receivers::start(cluster)?;
    set_up(cluster, receivers)?;
    let (node, object) = (&Member::Node(2), "Node node-2");

    cluster.lab.power_off(node).await?;
    configure(cluster, &json!({"delaySeconds": 4, "recoverySeconds": 2, "heartbeatSeconds": 5}))?;
    within(REPORT, "the report", || receivers.has_told(object, &["firing"]))?;
    eventually("the message on the phone", || {
        let messages = receivers.messages("phone")?;
        let is_it =
            |it: &Value| it["priority"] == 4 && it["message"].as_str().is_some_and(|it| it.contains(object));
        ensure!(messages.iter().any(is_it), "{messages:?}");
        Ok(())
    })?;
    let alerts = |count: usize| {
        eventually("Alertmanager's alerts", || {
            let alerts = receivers.alerts(object)?;
            ensure!(
                alerts.iter().filter(|it| it["labels"]["severity"] == "critical").count() == count,
                "{alerts:?}"
            );
            Ok(())
        })
    };
    alerts(1)?;
    eventually("the status of the deliveries", || {
        let (works, hangs) = (delivery(cluster, "json")?, delivery(cluster, "slack")?);
        ensure!(works["delivered"] != 0 && hangs["delivered"] == 0, "{works} and {hangs}");
        Ok(())
    })?;

    let former = eventually("a leader", || leader(cluster))?;
    cluster.lab.kill(Role::Apiserver, &former)?;
    let heartbeats = receivers.messages("heartbeat")?.len();
    within(REPORT, "the next leader's heartbeats", || {
        ensure!(receivers.messages("heartbeat")?.len() > heartbeats + 1);
        Ok(())
    })?;
    within(REPORT, "the report of the lost server", || {
        receivers.has_told(&format!("Server {former}"), &["firing"])
    })?;
    cluster.lab.start(node).await?;
    within(REPORT, "the end", || receivers.has_told(object, &["firing", "resolved"]))?;
    alerts(0)?;

    eventually("the timeout of the receiver that hangs", || {
        let status = notify(cluster, "status", "")?;
        ensure!(status.contains("no response within 15 s"), "{status}");
        Ok(())
    })?;
    let mut public = doctor(cluster)?;
    ensure!(public.contains("NotificationsFailing"), "{public}");
    public += &cluster.kubectl.ok(&["get", "notifications,events", "-A", "-o", "yaml"])?;
    for server in cluster.lab.topology().servers() {
        public += &std::fs::read_to_string(cluster.lab.log(Role::Apiserver, &server))?;
    }
    ensure!(public.contains("failed to deliver a notification"));
    ensure!(!public.contains(SECRET) && !public.contains(receivers.token()), "a URL or a token has leaked");

    notify(cluster, "remove slack", "")?;
    is_refused(cluster, "remove slack", "", "there is no receiver slack")?;
    cluster.api().await_value(&["notification", "default"], "{.status.queue[*].id}", "")?;
    cluster.passed()
}
