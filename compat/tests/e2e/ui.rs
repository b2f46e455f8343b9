//! `litek8s ui` in Chromium, while things happen to a cluster.

#[path = "ui/application.rs"]
mod application;
#[path = "ui/backups.rs"]
mod backups;
#[path = "ui/browsing.rs"]
mod browsing;
#[path = "ui/chromium.rs"]
mod chromium;
#[path = "ui/commands.rs"]
mod commands;
#[path = "ui/figures.rs"]
mod figures;
#[path = "ui/logs.rs"]
mod logs;
#[path = "ui/long_names.rs"]
mod long_names;
#[path = "ui/outages.rs"]
mod outages;
#[path = "ui/ring.rs"]
mod ring;
#[path = "ui/screen.rs"]
mod screen;
#[path = "ui/visits.rs"]
pub(crate) mod visits;
#[path = "ui/workload.rs"]
mod workload;

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, Kubectl, within};
use litek8s_lab::{Cable, Member, Role, Runtime, Segment};
use serde_json::{Value, json};

use crate::manifests::{config, endpoints, list, network, service};
use chromium::Chromium;

const HANG_GUARD: Duration = Duration::from_secs(120);
const VIP: &str = "203.0.113.10";
const ENDPOINTS: [(&str, &str); 2] = [("node-1", "192.0.2.1"), ("node-2", "192.0.2.2")];
/// It is the name of the context, and in an annotation, an Event and a log.
const MARKUP: &str = "</pre><b id=injected>bold</b>&amp;";

/// A running `litek8s ui`.
pub(crate) struct Page {
    process: Background,
    url: String,
    log: tempfile::NamedTempFile,
}

impl Page {
    pub(crate) fn start(cluster: &Cluster, kubeconfig: &Path, context: &str) -> Result<Self> {
        let output = tempfile::NamedTempFile::new()?;
        let mut command = Command::new(cluster.program());
        command.args(["ui", "--no-open", "--context", context]).env("KUBECONFIG", kubeconfig);
        let log = tempfile::NamedTempFile::new()?;
        command.stdout(File::create(output.path())?).stderr(File::create(log.path())?);
        let process = Background::start(command)?;
        let url = within(HANG_GUARD, "the page's address", || {
            Ok(std::fs::read_to_string(output.path())?.strip_suffix('\n').context("no line yet")?.to_owned())
        })?;
        Ok(Self { process, url, log })
    }

    /// The reply of a route below `/api/`.
    pub(crate) fn get(&self, route: &str) -> Result<String> {
        let (host, secret) = self.parts()?;
        let mut curl = Command::new("curl");
        curl.args([
            "-sS",
            "--fail-with-body",
            "--noproxy",
            "*",
            "--max-time",
            "60",
            "--oauth2-bearer",
            secret,
        ]);
        let output = curl.arg(format!("http://{host}/api/{route}")).output()?;
        ensure!(output.status.success(), "{route}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// The host with its port, and the secret.
    fn parts(&self) -> Result<(&str, &str)> {
        let parts = self.url.strip_prefix("http://").and_then(|rest| rest.split_once("/#secret="));
        parts.with_context(|| format!("unexpected address {}", self.url))
    }
}

/// A Deployment of BusyBox with one container that runs `script`. `spec` has further fields of its pod.
fn deployment(name: &str, script: &str, mut spec: Value) -> Value {
    let volumes = spec["volumes"].as_array().into_iter().flatten();
    let mounts = Vec::from_iter(volumes.map(|volume| json!({"name": volume["name"], "mountPath": "/data"})));
    spec["containers"] = json!([{"name": "c", "image": "localhost/busybox:debian", "command": ["sh", "-c", script],
        "volumeMounts": mounts}]);
    spec["terminationGracePeriodSeconds"] = 1.into();
    let labels = json!({"app": name});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": spec}}})
}

fn claim(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Mi"}}}})
}

/// The addresses of the views that have a tab.
fn tabs(browser: &mut Chromium) -> Result<Vec<String>> {
    browser.sees("nav a", "Overview")?;
    browser.all("nav a", "hash")
}

fn objects() -> [Value; 4] {
    let shouts = json!({"name": "main", "image": "localhost/busybox:debian", "ports": [{"containerPort": 80}],
        "command": ["sh", "-c", "echo \"$0\"; exec sleep 3600", MARKUP]});
    let metadata = json!({"name": "shout", "labels": {"app": "shout"}, "annotations": {"note": MARKUP}});
    [
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [shouts]}}),
        json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "shout.1"}, "reason": "Said", "message": MARKUP,
            "involvedObject": {"kind": "Pod", "namespace": "default", "name": "shout"}}),
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "viewer"},
            "rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]}),
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "viewer"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "viewer"},
            "subjects": [{"kind": "ServiceAccount", "name": "viewer", "namespace": "default"}]}),
    ]
}

/// Writes a kubeconfig with the administrator's contexts [`MARKUP`] and `home`, and with those of two new
/// ServiceAccounts, `viewer` and `tenant`.
fn write_kubeconfig(admin: &Kubectl, path: &Path) -> Result<()> {
    let mut config: Value =
        serde_json::from_str(&admin.ok(&["config", "view", "--flatten", "-o", "json"])?)?;
    let account = |name: &str| -> Result<Value> {
        admin.ok(&["create", "serviceaccount", name])?;
        Ok(json!({"name": name, "user": {"token": admin.ok(&["create", "token", name])?.trim()}}))
    };
    let (cluster, user) = (config["clusters"][0]["name"].clone(), config["users"][0].clone());
    config["contexts"] = json!([
        {"name": MARKUP, "context": {"cluster": cluster, "user": user["name"]}},
        {"name": "home", "context": {"cluster": cluster, "user": user["name"]}},
        {"name": "viewer", "context": {"cluster": cluster, "user": "viewer"}},
        {"name": "tenant", "context": {"cluster": cluster, "user": "tenant", "namespace": long_names::NAME}},
    ]);
    config["users"] = json!([user, account("viewer")?, account("tenant")?]);
    Ok(std::fs::write(path, config.to_string())?)
}

#[tokio::test]
async fn the_page_follows_the_cluster_in_chromium() -> Result<()> {
    let cluster = Cluster::with_pods("page", 3, Runtime::Crun, &["busybox"]).await?;
    cluster.kubectl.ok(&["label", "node", "node-3", "litek8s.dev/relay=true"])?;
    let slice = endpoints("web", &ENDPOINTS[..1]);
    cluster.kubectl.apply(&list(&[config(), network(), service("web", &[VIP]), slice]))?;
    cluster.kubectl.apply(&list(&objects()))?;
    let directory = tempfile::tempdir()?;
    let kubeconfig = directory.path().join("it's a kubeconfig");
    write_kubeconfig(&cluster.kubectl, &kubeconfig)?;
    let (admin, viewer) =
        (Page::start(&cluster, &kubeconfig, MARKUP)?, Page::start(&cluster, &kubeconfig, "viewer")?);
    let home = Page::start(&cluster, &kubeconfig, "home")?;
    let mut browser = Chromium::start()?;

    only_the_page_with_its_secret_is_answered(&admin, &viewer)?;
    what_a_user_may_not_read_is_said(&mut browser, &viewer)?;
    browser.open(&admin.url)?;
    markup_stays_text(&mut browser)?;
    application::install(&cluster)?;
    workload::install(&cluster)?;
    logs::install(&cluster)?;
    backups::install(&cluster)?;
    long_names::install(&cluster)?;
    browser.open(&home.url)?;
    a_policy_shows_in_the_matrix(&mut browser, &cluster)?;
    servers_findings_and_metrics_are_shown(&mut browser)?;
    application::a_host_name_leads_to_the_crash(&mut browser)?;
    application::fill_and_drops_are_shown(&mut browser)?;
    workload::is_understood(&mut browser, &cluster)?;
    logs::are_searched_to_their_end(&mut browser)?;
    figures::agree_with_other_commands(&mut browser, &cluster)?;
    figures::sort_the_workloads(&mut browser)?;
    long_names::fit_every_view(&mut browser)?;
    browsing::every_link_finds_its_object(&mut browser)?;
    long_names::a_tenant_sees_only_its_namespace(
        &mut browser,
        Page::start(&cluster, &kubeconfig, "tenant")?,
    )?;

    // This context's name has to be quoted in commands.
    browser.open(&admin.url)?;
    let terminal = commands::Terminal::new(&cluster)?;
    commands::work_on_workloads(&mut browser, &cluster, &terminal)?;
    backups::are_shown_and_restored(&mut browser, &cluster, &terminal)?;
    admin.process.terminate()?;

    browser.open(&home.url)?;
    a_cut_shows_the_relay(&mut browser, &cluster)?;
    application::remove(&cluster)?;
    long_names::remove(&cluster)?;
    findings_lead_and_the_network_is_shown(&mut browser, &cluster)?;
    commands::drain_a_node(&mut browser, &cluster, &terminal)?;
    let first_pod = outages::install(&cluster)?;
    a_dead_nodes_vip_moves(&mut browser, &cluster).await?;
    outages::a_replaced_pod_is_no_failure(&mut browser, &first_pod)?;
    outages::nothing_is_green_without_a_server(&mut browser, &cluster)?;

    home.process.terminate()?;
    browser.sees(".live", "Disconnected")?;
    ensure!(browser.errors.is_empty(), "{:?}", browser.errors);
    cluster.passed()
}

fn only_the_page_with_its_secret_is_answered(page: &Page, other: &Page) -> Result<()> {
    let ((host, secret), (other_host, other_secret)) = (page.parts()?, other.parts()?);
    ensure!(host.starts_with("127.0.0.1:"), "{host}");
    let good = format!("Host: {host}\r\nAuthorization: Bearer {secret}");
    for (request, headers, status) in [
        ("GET /api/cluster", good.clone(), 200),
        ("GET /api/cluster", format!("Host: {host}"), 401),
        ("GET /api/cluster", good.replace(secret, other_secret), 401),
        ("GET /api/cluster", good.replace(host, "example.com"), 403),
        ("GET /api/cluster", format!("{good}\r\nOrigin: http://{other_host}"), 403),
        ("DELETE /api/cluster", good.clone(), 405),
        ("GET /api/v1/secrets", good.clone(), 404),
    ] {
        let mut stream = TcpStream::connect(host)?;
        stream.set_read_timeout(Some(HANG_GUARD))?;
        stream
            .write_all(format!("{request} HTTP/1.1\r\n{headers}\r\nConnection: close\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        ensure!(
            response.starts_with(&format!("HTTP/1.1 {status} ")),
            "{request}, expected {status}: {response}"
        );
        ensure!(response.contains("content-security-policy: default-src 'none'"), "{response}");
    }
    Ok(())
}

fn what_a_user_may_not_read_is_said(browser: &mut Chromium, viewer: &Page) -> Result<()> {
    browser.open(&format!("http://{}/", viewer.parts()?.0))?;
    browser.sees("main", "is not authorized")?;
    browser.open(&viewer.url)?;
    browser.sees(".banner", "You are not allowed to list Node, VipAddress, Service, Event")?;
    browser.sees(".banner", "You are allowed to list Pod only in namespace default")?;
    ensure!(browser.evaluate("location.hash + document.cookie")? == "");
    browser.click("nav a", "Volumes")?;
    browser.sees(".banner", "You are not allowed to list PersistentVolumeClaim")?;
    browser.click("nav a", "Workloads")?;
    browser.click("a.name", "default/shout")?;
    let log = std::fs::read_to_string(viewer.log.path())?;
    ensure!(!log.contains("WARN"), "{log}");
    browser.sees("aside .banner", "You are not allowed to read this")
}

fn markup_stays_text(browser: &mut Chromium) -> Result<()> {
    browser.sees("h1", MARKUP)?;
    browser.click("nav a", "Workloads")?;
    browser.click("a.name", "default/shout")?;
    browser.click(".pairs dd button", "Show")?;
    for selector in ["pre.log", ".events p", ".pairs dd"] {
        browser.sees(selector, MARKUP)?;
    }
    ensure!(browser.evaluate("document.querySelectorAll('#injected').length")? == 0);
    Ok(())
}

fn a_cut_shows_the_relay(browser: &mut Chromium, cluster: &Cluster) -> Result<()> {
    let (one, other, pair) = (Member::Node(1), Member::Node(2), "[data-pair='node-1 node-2']");
    browser.click("nav a", "Overview")?;
    browser.sees(&format!(".link.direct{pair}"), "")?;
    cluster.lab.lose(&one, &other, None)?;
    browser.sees(&format!(".link.relayed{pair}[data-via='node-3']"), "")?;
    browser.sees(".figure", "via node-3")?;
    browser.screenshot("overview")?;
    cluster.lab.pass(&one, &other)?;
    browser.sees(&format!(".link.direct{pair}"), "")
}

fn a_policy_shows_in_the_matrix(browser: &mut Chromium, cluster: &Cluster) -> Result<()> {
    let cell = |verdict: &str| format!("a.cell[title='outside to default/shout: {verdict}']");
    browser.click("nav a", "Policies")?;
    browser.click(&cell("allowed"), "")?;
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "closed"},
        "spec": {"podSelector": {"matchLabels": {"app": "shout"}}}});
    cluster.kubectl.apply(&policy.to_string())?;
    browser.sees(&cell("denied"), "")?;
    browser.sees("aside", "isolated by NetworkPolicy default/closed")
}

fn servers_findings_and_metrics_are_shown(browser: &mut Chromium) -> Result<()> {
    browser.click("nav a", "Nodes")?;
    browser.sees(".server.leader", "")?;
    browser.click("nav a", "Doctor")?;
    browser.sees(".areas .tile", "mesh")?;
    browser.click("nav a", "Query")?;
    browser.submit("input[name=query]", "sum(")?;
    browser.sees(".banner.bad", "")?;
    browser.submit("input[name=query]", r#"max by (job) (up{job="apiserver"})"#)?;
    browser.sees(".series li", "job=apiserver")?;
    browser.sees(".trace path[d^=M]", "")
}

fn findings_lead_and_the_network_is_shown(browser: &mut Chromium, cluster: &Cluster) -> Result<()> {
    cluster.kubectl.apply(&list(&[
        crate::gateways::gateway("office", "172.30.0.0/24"),
        json!({"apiVersion": "litek8s.dev/v1", "kind": "MeshPeer", "metadata": {"name": "phone"},
            "spec": {"publicKey": format!("{:042}A=", 7)}}),
        json!({"apiVersion": "netwrangler.dev/v1", "kind": "BgpPeer", "metadata": {"name": "router"},
            "spec": {"address": "203.0.113.254", "peerASN": 64512, "localASN": 64513}}),
    ]))?;
    browser.click("nav a", "Network")?;
    browser.sees("[data-kind=VipNetwork] [data-kind=VIP]", "on node-1, of default/web")?;
    browser.sees("[data-kind=VipGateway] .problem", "NoPod")?;
    browser.sees("[data-kind=MeshPeer]", "through node-3, not connected")?;
    browser.sees("[data-kind=BgpPeer] .problem", "Unused")?;
    browser.sees(&format!("[data-address='{VIP}']"), "Service default/web")?;
    browser.sees("[data-address='192.0.2.250']", "6443/TCP")?;
    browser.click("nav a", "Overview")?;
    browser.sees("aside .findings li:first-child", "VipGateway office")?;
    browser.sees("aside .findings li", "BgpPeer router")
}

async fn a_dead_nodes_vip_moves(browser: &mut Chromium, cluster: &Cluster) -> Result<()> {
    let ready_on = |node: &str| format!(".vip[data-on='{node}']:not(.pending)");
    browser.click("nav a", "Overview")?;
    browser.sees(&ready_on("node-1"), VIP)?;
    // Only now can the VIP go elsewhere, however slow the nodes were so far.
    cluster.kubectl.apply(&endpoints("web", &ENDPOINTS).to_string())?;
    for segment in [Segment::Public, Segment::Lan] {
        cluster.lab.cut(&Cable { member: Member::Node(1), segment }).await?;
    }
    cluster.lab.kill(Role::Agent, &Member::Node(1))?;
    browser.sees(&ready_on("node-2"), VIP)?;
    within(HANG_GUARD, "the controller's reason on the page", || {
        let vips = cluster.api().get(&["vipaddresses"])?;
        let reason = vips["items"][0]["metadata"]["annotations"]["netwrangler.dev/placement"].as_str();
        let reason = reason.filter(|reason| !reason.is_empty()).context("no reason")?;
        let shown = browser.evaluate("document.querySelector('aside').textContent")?;
        ensure!(shown.as_str().is_some_and(|shown| shown.contains(reason)), "{reason:?} is not in {shown}");
        Ok(())
    })?;
    browser.sees(".link.broken[data-pair='node-1 node-2']", "")
}
