//! The kubelet's port: Prometheus in a pod of the cloud's machine reads two nodes behind a NAT, and verifies their
//! certificates.

use std::io::Read;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::ops::RangeInclusive;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, tool, within};
use litek8s_daemon::pki;
use litek8s_lab::{Home, Layout, Member, Role, Runtime};
use serde_json::{Value, json};

use super::{NODE, on_node, run_all};

const TIMEOUT: Duration = Duration::from_secs(120);
const NEIGHBOUR: Member = Member::Node(2);
/// The ports of [`NODE`] and of the cloud's machine.
const AT_HOME: &str = "10.99.0.2:10250";
const IN_CLOUD: &str = "192.0.2.250:10250";
const PROMETHEUS: &str = "/api/v1/namespaces/default/pods/prometheus:9090/proxy";

#[tokio::test]
async fn prometheus_reads_all_nodes_and_nobody_else_does() -> Result<()> {
    let homes = vec![Home { nodes: 2, ..Home::default() }];
    let layout = Layout { servers_are_nodes: true, homes, ..Layout::default() };
    let program = tool("prometheus/bin/prometheus")?.canonicalize()?;
    let cluster =
        Cluster::with_layout_and_pods("monitoring", layout, Runtime::Auto, &["busybox", "nginx"]).await?;
    cluster.kubectl.apply(&include_str!("monitoring.yaml").replace("PROGRAM", &program.to_string_lossy()))?;
    // Like a firewall with our chains, which pass the mesh and no port of the machine.
    on_node(
        &cluster,
        "nft 'table inet own { chain in { type filter hook input priority 0; iif eth0 tcp dport 10250 drop; }; }'",
    )?;
    a_taken_port_is_opened_later(&cluster).await?;
    run_all(
        &cluster,
        &[
            ("tokens", a_token_needs_the_right_of_its_path),
            ("sources", the_internet_gets_no_handshake),
            ("addresses", no_node_gets_a_certificate_for_the_apis_addresses),
            ("series", prometheus_has_the_known_load),
            ("summary", the_summary_has_the_known_load),
            ("query", the_server_keeps_restarts_disks_and_traffic),
            ("other paths", the_node_answers_like_a_kubelet_and_kube_proxy),
            ("revoked token", a_revoked_token_loses_the_port_and_its_session),
            ("certificates", a_client_certificate_counts_until_it_is_revoked),
        ],
    )?;
    a_backup_on_the_only_servers_disk_is_not_counted(&cluster)?;
    cluster.passed()
}

fn a_backup_on_the_only_servers_disk_is_not_counted(cluster: &Cluster) -> Result<()> {
    let (home, repository) =
        (tempfile::tempdir()?, cluster.lab.state_dir(&Member::Server).join("repository"));
    let mut init = Command::new(cluster.program());
    init.args(["backup", "init", "--node", "server"]).arg(repository).current_dir(&home);
    let printed = String::from_utf8(init.env("KUBECONFIG", cluster.lab.kubeconfig()).output()?.stderr)?;
    ensure!(printed.contains("do not protect the cluster state"), "{printed}");
    cluster.api().await_value(&["backupconfig", "default"], "{.status.server.state}", "SameDisk")
}

async fn a_taken_port_is_opened_later(cluster: &Cluster) -> Result<()> {
    let await_port = |port: &str| {
        cluster.api().within(TIMEOUT).await_value(&["node", "node-2"], "{..kubeletEndpoint.Port}", port)
    };
    await_port("10250")?;
    cluster.lab.kill(Role::Agent, &NEIGHBOUR)?;
    let namespace = cluster.lab.namespace(&NEIGHBOUR)?;
    let taken =
        within(TIMEOUT, "a free port", || Ok(namespace.run(|| TcpListener::bind("0.0.0.0:10250"))??))?;
    cluster.lab.start(&NEIGHBOUR).await?;
    await_port("0")?;
    cluster.await_agent(&NEIGHBOUR)?;
    drop(taken);
    await_port("10250")
}

/// The status of a response.
fn status(cluster: &Cluster, from: &Member, url: &str, options: &[&str]) -> Result<String> {
    let url = format!("https://{url}");
    let curl = ["curl", "-ksSm20", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", &url];
    cluster.run(from, &[&curl[..], options].concat())
}

fn await_status(cluster: &Cluster, url: &str, options: &[&str], wanted: &str) -> Result<()> {
    within(TIMEOUT, &format!("{wanted} at {url}"), || {
        let status = status(cluster, &NEIGHBOUR, url, options)?;
        ensure!(status == wanted, "{status}");
        Ok(())
    })
}

fn a_token_needs_the_right_of_its_path(cluster: &Cluster) -> Result<()> {
    // More silent clients than the port takes.
    let connect = || (0..70).map(|_| TcpStream::connect("127.0.0.1:10250")).collect::<Result<Vec<_>, _>>();
    let _silent = cluster.lab.namespace(&NODE)?.run(connect)??;
    let token =
        format!("Authorization: Bearer {}", cluster.kubectl.ok(&["create", "token", "prometheus"])?.trim());
    let metrics = format!("{AT_HOME}/metrics");
    await_status(cluster, &metrics, &[], "401")?;
    await_status(cluster, &metrics, &["-H", "Authorization: Bearer wrong"], "401")?;
    await_status(cluster, &metrics, &["-H", &token, "-XPOST"], "405")?;
    for (path, wanted) in [
        ("metrics", "200"),
        ("healthz", "200"),
        ("stats/summary", "403"),
        ("pods", "403"),
        ("logs/", "403"),
        ("metrics/../pods", "404"),
    ] {
        await_status(cluster, &format!("{AT_HOME}/{path}"), &["-H", &token, "--path-as-is"], wanted)?;
    }
    await_status(cluster, &format!("{IN_CLOUD}/healthz"), &["-H", &token], "403")
}

fn the_internet_gets_no_handshake(cluster: &Cluster) -> Result<()> {
    let refusal = status(cluster, &Member::Outside, IN_CLOUD, &[]).err().context("the port answers")?;
    ensure!(format!("{refusal:#}").contains("curl: (35)"), "{refusal:#}");
    Ok(())
}

fn no_node_gets_a_certificate_for_the_apis_addresses(cluster: &Cluster) -> Result<()> {
    let declared = ["192.0.2.250", "::ffff:192.0.2.250", "10.43.0.1", "127.0.0.1", "198.51.100.7"];
    let addresses = declared.map(|address| json!({"type": "Hostname", "address": address}));
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "kubernetes"}, "status": {"addresses": addresses}});
    cluster.kubectl.apply(&node.to_string())?;
    let request = pki::key_and_request("any")?.request;
    let ask = |user: &str| {
        let path = "/v1-litek8s/kubelets/kubernetes/certificate";
        let line = ["create", "--raw", path, "-f", "-", "--as", user, "--as-group", "system:nodes"];
        cluster.kubectl.run(&line, &request)?.success(&line)
    };
    let (own, other) = (ask("system:node:kubernetes"), ask("system:node:node-1"));
    cluster.kubectl.ok(&["delete", "node", "kubernetes"])?;
    ensure!(other.is_err(), "a node got the certificate of another");
    let signed: Value = serde_json::from_str(&own?)?;
    let info = pki::inspect(signed["certificate"].as_str().unwrap_or_default())?;
    ensure!(info.hostnames.is_empty() && info.addresses == [IpAddr::from([198, 51, 100, 7])], "{info:?}");
    Ok(())
}

fn raw(cluster: &Cluster, path: &str) -> Result<Value> {
    Ok(serde_json::from_str(&cluster.kubectl.ok(&["get", "--raw", path])?)?)
}

/// Waits until each query has one result, in its range.
fn await_values(cluster: &Cluster, api: &str, queries: &[(&str, RangeInclusive<f64>)]) -> Result<()> {
    queries.iter().try_for_each(|(query, range)| {
        within(TIMEOUT, query, || {
            let answer = raw(cluster, &format!("{api}/api/v1/query?query=scalar({query})"))?;
            let value: f64 = answer["data"]["result"][1].as_str().unwrap_or_default().parse()?;
            ensure!(range.contains(&value), "{value}");
            Ok(())
        })
    })
}

fn prometheus_has_the_known_load(cluster: &Cluster) -> Result<()> {
    cluster.pod("load").await_ready()?;
    let address = cluster.kubectl.ok(&["get", "pod", "load", "-o", "jsonpath={.status.podIP}"])?;
    on_node(cluster, &format!("curl -fsm60 --noproxy '*' -o /dev/null http://{address}/file"))?;
    let queries = [
        ("sum(max_over_time(up[5m]))", 12.0..=12.0),
        ("container_cpu_usage_seconds_total{pod='load',image!=''}", 0.8..=2.0),
        ("container_cpu_usage_seconds_total{pod='load',job='resource'}", 0.8..=2.0),
        // A second takes 50 periods of 20 ms.
        ("container_cpu_cfs_periods_total{pod='load',image!=''}", 35.0..=f64::MAX),
        ("container_spec_cpu_quota{pod='load',image!=''}/container_spec_cpu_period", 0.2..=0.2),
        ("container_memory_working_set_bytes{pod='load',image!=''}/2^20", 8.0..=16.0),
        ("container_memory_cache{pod='load',image!=''}/2^20", 8.0..=16.0),
        ("sum(container_network_transmit_bytes_total{pod='load'})/2^20", 1.0..=1.5),
        ("sum(container_network_receive_bytes_total{pod='load'})/2^20", 0.0001..=0.3),
        ("count(prober_probe_total{pod='load',probe_type='Readiness'})", 2.0..=2.0),
        ("kubelet_terminated_containers_total{instance='node-1',exit_code='3'}", 1.0..=1.0),
        ("sum(kubelet_running_pods)", 2.0..=2.0),
        ("sum(kubelet_pod_start_duration_seconds_count)", 2.0..=2.0),
    ];
    await_values(cluster, PROMETHEUS, &queries)
}

fn the_summary_has_the_known_load(cluster: &Cluster) -> Result<()> {
    within(TIMEOUT, "the pod's files in the summary", || {
        let summary = raw(cluster, "/api/v1/nodes/node-1/proxy/stats/summary")?;
        let mib = |path: &str| Some(summary["pods"][0].pointer(path)?.as_u64()? >> 20);
        let paths = [
            "/containers/0/rootfs/usedBytes",
            "/volume/0/usedBytes",
            "/ephemeral-storage/usedBytes",
            "/network/txBytes",
        ];
        ensure!(
            paths.map(mib) == [1, 2, 3, 1].map(Some) && !summary.to_string().contains("null"),
            "{summary}"
        );
        let (node, token) = (&summary["node"], &summary["pods"][0]["volume"][1]);
        let agent = &node["systemContainers"][1];
        let used =
            [&node["runtime"]["imageFs"]["usedBytes"], &agent["memory"]["rssBytes"], &token["usedBytes"]];
        ensure!(used.iter().all(|bytes| bytes.as_u64() > Some(0)), "{summary}");
        ensure!(agent["name"] == "kubelet" && node["swap"]["swapAvailableBytes"].is_u64(), "{summary}");
        Ok(())
    })
}

fn the_server_keeps_restarts_disks_and_traffic(cluster: &Cluster) -> Result<()> {
    let queries = [
        ("kube_pod_container_status_restarts_total{pod='load'}", 1.0..=1.0),
        ("container_network_transmit_bytes_total{pod='load'}/2^20", 1.0..=1.5),
        ("count(node_filesystem_avail_bytes<node_filesystem_size_bytes)", 3.0..=3.0),
        ("sum(scrape_samples_dropped)", 0.0..=0.0),
    ];
    await_values(cluster, "/prometheus", &queries)
}

fn the_node_answers_like_a_kubelet_and_kube_proxy(cluster: &Cluster) -> Result<()> {
    let running = raw(cluster, "/api/v1/nodes/node-1/proxy/runningpods/")?;
    let uid = running["items"][0]["metadata"]["uid"].as_str().context("no pod runs")?;
    let log = format!("/api/v1/nodes/node-1/proxy/logs/pods/default_load_{uid}/main/0.log");
    ensure!(cluster.kubectl.ok(&["get", "--raw", &log])?.contains("records out"));
    for port in [10256, 10249] {
        let health =
            |host| on_node(cluster, &format!("curl -fsm60 --noproxy '*' http://{host}:{port}/healthz"));
        ensure!(health("127.0.0.1")?.contains("lastUpdated") && health("10.99.0.2").is_err());
    }

    let of_node = cluster.kubectl.ok(&["get", "node", "node-1", "-o", "jsonpath={..kubeletVersion}"])?;
    let of_server = raw(cluster, "/version")?;
    let of_server = of_server["gitVersion"].as_str().unwrap_or_default();
    ensure!(of_node.split('+').next() == of_server.split('+').next(), "{of_node} beside {of_server}");
    Ok(())
}

fn a_revoked_token_loses_the_port_and_its_session(cluster: &Cluster) -> Result<()> {
    let kubectl = |line: &str| cluster.kubectl.ok(&line.split(' ').collect::<Vec<_>>());
    kubectl("create serviceaccount ops")?;
    kubectl("create clusterrolebinding ops --clusterrole cluster-admin --serviceaccount default:ops")?;
    let (token, directory) = (kubectl("create token ops")?, tempfile::tempdir()?);
    let file = directory.path().join("config");
    let mut config = cluster.kubectl.json(&["config", "view", "--flatten"])?;
    config["users"][0]["user"] = json!({"token": token.trim()});
    std::fs::write(&file, config.to_string())?;
    let ops = litek8s_compat::Kubectl::new(&file)?;
    let mut exec = ops.command(&["exec", "prometheus", "--", "sh", "-c", "echo; exec sleep 600"]);
    let mut session = exec.stdout(Stdio::piped()).spawn()?;
    session.stdout.as_mut().context("no pipe")?.read_exact(&mut [0])?;
    let (url, header) = (format!("{AT_HOME}/healthz"), format!("Authorization: Bearer {}", token.trim()));
    await_status(cluster, &url, &["-H", &header], "200")?;
    // A sparse file, which takes 500 s at this rate.
    on_node(cluster, "truncate -s 2G /var/log/long")?;
    let (copy, mut curl) = (tempfile::NamedTempFile::new()?, cluster.lab.command(&NEIGHBOUR, "curl")?);
    curl.args(["-kfsm120", "--noproxy", "*", "--limit-rate", "4M", "-H", &header, "-o"]).arg(copy.path());
    let mut download = curl.arg(format!("https://{AT_HOME}/logs/long")).spawn()?;
    within(TIMEOUT, "the download", || {
        ensure!(copy.path().metadata()?.len() > 1 << 20 && download.try_wait()?.is_none());
        Ok(())
    })?;
    kubectl("delete serviceaccount ops")?;
    // Less than the time for which the node remembers the token's rights.
    within(TIMEOUT / 2, "the token's end", || {
        ensure!(session.try_wait()?.is_some(), "its session goes on");
        ensure!(download.try_wait()?.is_some(), "its download goes on");
        ensure!(status(cluster, &NEIGHBOUR, &url, &["-H", &header])? == "401", "the port accepts it");
        Ok(())
    })
}

/// Comes last: the administrator's kubeconfig is useless afterwards.
fn a_client_certificate_counts_until_it_is_revoked(cluster: &Cluster) -> Result<()> {
    let (copy, directory) =
        (tempfile::NamedTempFile::new()?, cluster.lab.data_dir(&Member::Server).join("pki"));
    let read = |name: &str| std::fs::read_to_string(directory.join(name));
    std::fs::write(&copy, read("admin.crt")? + &read("admin.key")?)?;
    let options = ["--cert", copy.path().to_str().context("not UTF-8")?];
    await_status(cluster, &format!("{AT_HOME}/pods"), &options, "200")?;
    await_status(cluster, &format!("{AT_HOME}/exec/default/load/main"), &options, "404")?;
    let mut revoke = std::process::Command::new(cluster.program());
    revoke.args(["certificate", "revoke", "system:admin"]).env("KUBECONFIG", cluster.lab.kubeconfig());
    let output = revoke.output()?;
    ensure!(output.status.success(), "{output:?}");
    await_status(cluster, &format!("{AT_HOME}/stats/summary"), &options, "401")
}
