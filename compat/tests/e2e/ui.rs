//! `litek8s ui` in Chromium, while things happen to a cluster.

#[path = "ui/application.rs"]
mod application;
#[path = "ui/chromium.rs"]
mod chromium;
#[path = "ui/standbys.rs"]
pub(crate) mod standbys;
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

fn objects() -> [Value; 5] {
    let shouts = json!({"name": "main", "image": "localhost/busybox:debian", "ports": [{"containerPort": 80}],
        "command": ["sh", "-c", "echo \"$0\"; exec sleep 3600", MARKUP]});
    let metadata = json!({"name": "shout", "labels": {"app": "shout"}, "annotations": {"note": MARKUP}});
    [
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [shouts]}}),
        json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": "shout.1"}, "reason": "Said", "message": MARKUP,
            "involvedObject": {"kind": "Pod", "namespace": "default", "name": "shout"}}),
        json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "viewer"}}),
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "viewer"},
            "rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}]}),
        json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "viewer"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "viewer"},
            "subjects": [{"kind": "ServiceAccount", "name": "viewer", "namespace": "default"}]}),
    ]
}

/// Writes a kubeconfig with the administrator's contexts [`MARKUP`] and `home`, and with `viewer`.
fn write_kubeconfig(admin: &Kubectl, path: &Path) -> Result<()> {
    let mut config: Value =
        serde_json::from_str(&admin.ok(&["config", "view", "--flatten", "-o", "json"])?)?;
    let token = admin.ok(&["create", "token", "viewer"])?;
    let (cluster, user) = (config["clusters"][0]["name"].clone(), config["users"][0].clone());
    config["contexts"] = json!([
        {"name": MARKUP, "context": {"cluster": cluster, "user": user["name"]}},
        {"name": "home", "context": {"cluster": cluster, "user": user["name"]}},
        {"name": "viewer", "context": {"cluster": cluster, "user": "viewer"}},
    ]);
    config["users"] = json!([user, {"name": "viewer", "user": {"token": token.trim()}}]);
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
    let kubeconfig = directory.path().join("kubeconfig");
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
    browser.open(&home.url)?;
    a_policy_shows_in_the_matrix(&mut browser, &cluster)?;
    servers_findings_and_metrics_are_shown(&mut browser)?;
    application::a_host_name_leads_to_the_crash(&mut browser)?;
    application::fill_and_drops_are_shown(&mut browser)?;
    workload::is_understood(&mut browser, &cluster)?;
    a_cut_shows_the_relay(&mut browser, &cluster)?;
    application::remove(&cluster)?;
    findings_lead_and_the_network_is_shown(&mut browser, &cluster)?;
    a_dead_nodes_vip_moves(&mut browser, &cluster).await?;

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

/// Nodes without agents: `n0` is the relay, and of the others none reaches `n1` directly.
fn simulated_node(number: u8) -> Value {
    let (direct, unreachable) = (json!({"state": "direct"}), json!({"state": "unreachable"}));
    let peers = match number {
        0 => json!({"*": direct}),
        1 => json!({"*": unreachable, "n0": direct}),
        _ => json!({"*": direct, "n1": unreachable}),
    };
    json!({"apiVersion": "v1", "kind": "Node",
        "metadata": {"name": format!("n{number}"), "labels": {"litek8s.dev/relay": (number == 0).to_string()},
            "annotations": {"litek8s.dev/wireguard-public-key": format!("{number:042}A="),
                "litek8s.dev/wireguard-peers": peers.to_string()}},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}})
}

#[tokio::test]
async fn the_relayed_pairs_of_one_node_are_one_line_and_one_item() -> Result<()> {
    let cluster = Cluster::up("ring", 0).await?;
    let directory = tempfile::tempdir()?;
    let kubeconfig = directory.path().join("kubeconfig");
    cluster.kubectl.ok(&["create", "serviceaccount", "viewer"])?;
    write_kubeconfig(&cluster.kubectl, &kubeconfig)?;
    let page = Page::start(&cluster, &kubeconfig, MARKUP)?;
    let mut browser = Chromium::start()?;
    browser.open(&page.url)?;
    browser.sees(".canvas", "No node has joined yet")?;

    cluster.kubectl.apply(&list(&(0..12).map(simulated_node).collect::<Vec<_>>()))?;
    let shows = |browser: &mut Chromium, lines: u8, text: &str| {
        within(HANG_GUARD, &format!("{lines} relayed lines and {text:?}"), || {
            // However long this takes, the Nodes stay ready.
            let now = format!("{:.6}", jiff::Timestamp::now());
            let lease = |number| {
                json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
                    "metadata": {"name": format!("n{number}"), "namespace": "kube-node-lease"},
                    "spec": {"renewTime": now}})
            };
            cluster.kubectl.apply(&list(&(0..12u8).map(lease).collect::<Vec<_>>()))?;
            let drawn = browser.evaluate("document.querySelectorAll('.link.relayed').length")?;
            let panel = browser.evaluate("document.querySelector('aside').textContent")?;
            ensure!(drawn == lines && panel.to_string().contains(text), "{drawn} lines, and {panel}");
            Ok(())
        })
    };
    shows(&mut browser, 1, "10 pairs relayed")?;
    browser.click("aside a", "n1")?;
    shows(&mut browser, 11, "Other nodes")?;
    ensure!(browser.errors.is_empty(), "{:?}", browser.errors);
    cluster.passed()
}
