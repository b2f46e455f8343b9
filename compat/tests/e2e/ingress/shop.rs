//! The chart `compat/charts/shop`, as a user installs, upgrades and maintains it.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually, within};
use litek8s_lab::{Member, Runtime, Traffic};

use super::{TIMEOUT, await_addresses};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/charts/shop");
const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/samples");
const CLIENT: &str = "198.51.100.1";
const VIP: &str = "203.0.113.10";
/// curl without the machine's proxy, failing on an HTTP error.
const CURL: [&str; 6] = ["curl", "-sSf", "--noproxy", "*", "--max-time", "10"];
/// Both nodes, and the VIP.
const ENTRANCES: [&str; 3] = ["192.0.2.1", "192.0.2.2", VIP];

#[tokio::test]
async fn a_chart_serves_on_every_node_and_a_vip_and_loses_no_request_in_an_upgrade_and_a_drain() -> Result<()>
{
    let cluster = Cluster::with_pods("shop", 2, Runtime::Auto, &["nginx", "postgres", "redis"]).await?;
    let kubectl = &cluster.kubectl;
    for sample in ["1-vipconfig.yaml", "2-vipnetwork.yaml"] {
        kubectl.ok(&["apply", "-f", &format!("{SAMPLES}/{sample}")])?;
    }
    kubectl.ok(&[
        "patch",
        "vipconfig/default",
        "--type=merge",
        "-p",
        r#"{"spec": {"defaultLoadBalancer": false}}"#,
    ])?;

    helm(&cluster, "install", "first")?;
    await_addresses(kubectl, "ingress", "192.0.2.1 192.0.2.2")?;
    await_addresses(kubectl, "ingress-vip", VIP)?;
    for address in ENTRANCES {
        let client = eventually(address, || cluster.ask_from_outside(&format!("http://{address}/client")))?;
        ensure!(client == CLIENT, "{address} saw {client}");
        // The certificate is the chart's own.
        let url = format!("https://{address}/client");
        let curl = [&CURL[..], &["--insecure", "--interface", CLIENT, &url]].concat();
        let client = cluster.run(&Member::Outside, &curl)?;
        ensure!(client == CLIENT, "{url} saw {client}");
    }
    let visit = || cluster.answer(&Member::Outside, &format!("http://{VIP}/cgi-bin/visit"));
    let first = visit()?;
    ensure!(first == "1 install", "{first}");

    let start = |address| {
        Traffic::patient(&cluster.lab, &Member::Outside, &format!("http://{address}/"), Some(CLIENT))
    };
    let clients = [start(ENTRANCES[1])?, start(VIP)?];
    let all_are_answered = || clients.iter().try_for_each(|client| client.await_answers(20));
    all_are_answered()?;
    helm(&cluster, "upgrade", "second")?;
    // Six pods are those of the ingress, the application and the databases.
    within(TIMEOUT, "the old pods to be gone", || {
        let pods = kubectl.ok(&["get", "pods", "--no-headers"])?;
        ensure!(pods.lines().count() == 6 && pods.matches(" Running ").count() == 6, "{pods}");
        Ok(())
    })?;
    all_are_answered()?;
    let drained = kubectl.ok(&["drain", "node-2", "--ignore-daemonsets", "--timeout=120s"])?;
    ensure!(drained.contains("pod/app-"), "no pod of the application was evicted: {drained}");
    kubectl.ok(&["rollout", "status", "deployment/app", "--timeout=120s"])?;
    all_are_answered()?;
    for client in clients {
        let (answered, failed) = client.stop();
        ensure!(failed.is_empty(), "{answered} requests were answered, and these were not: {failed:#?}");
    }
    for address in ENTRANCES {
        let edition = cluster.answer(&Member::Outside, &format!("http://{address}/"))?;
        ensure!(edition == "second", "{address}: {edition}");
    }
    let second = visit()?;
    ensure!(second == "2 install,upgrade", "{second}");
    cluster.passed()
}

fn helm(cluster: &Cluster, verb: &str, edition: &str) -> Result<()> {
    let values = format!("edition={edition},databaseNode=node-1,vip=true");
    let line = [verb, "shop", CHART, "--set", &values, "--wait", "--timeout=180s"];
    cluster.kubectl.with_client("bin/helm")?.ok(&line).map(drop).map_err(|error| {
        let state = cluster.kubectl.ok(&["get", "pods,services,events", "-o", "wide"]);
        error.context(state.unwrap_or_default())
    })
}
