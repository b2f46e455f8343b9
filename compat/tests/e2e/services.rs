//! Services in front of containers on two nodes. `homes.rs` has them behind NATs, and the proxy's own tests have the
//! packets of each option.

#[path = "services/owners.rs"]
mod owners;
#[path = "services/requests.rs"]
mod requests;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role, RunningPod, Runtime};
use serde_json::{Value, json};

use super::manifests::{config, list, network};

const NODES: [Member; 2] = [Member::Node(1), Member::Node(2)];
const VIP: &str = "203.0.113.10";
/// The router's address in the nodes' network.
const ROUTER: &str = "192.0.2.254";
/// A web server whose page `PATH` has its pod's name and the client's address.
const PATH: &str = "cgi-bin/who";
const SERVER: &str = r#"mkdir /tmp/cgi-bin; cat >/tmp/cgi-bin/who <<'END'
#!/bin/sh
answer="$(hostname) $REMOTE_ADDR"
printf 'Content-Length: %s\r\n\r\n%s' ${#answer} "$answer"
END
chmod +x /tmp/cgi-bin/who; exec httpd -f -p 0.0.0.0:8080 -h /tmp"#;
const UDP_SERVER: &str = "import socket, sys
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(('', 5353))
server.settimeout(300)
while True: server.sendto(sys.argv[1].encode(), server.recvfrom(16)[1])";
/// Always sends from the same port, so all its runs are one flow.
const UDP_CLIENT: &str = "import socket, sys
client = socket.socket(type=socket.SOCK_DGRAM)
client.bind(('', 20000))
client.settimeout(1)
client.sendto(b'?', (sys.argv[1], 53))
print(client.recv(16).decode(), end='')";

fn pod(name: &str, node: u8) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": "web", "name": name}},
        "spec": {"nodeName": format!("node-{node}"), "terminationGracePeriodSeconds": 1, "containers": [{
            "name": "main", "image": "localhost/busybox:debian", "command": ["sh", "-c", SERVER],
            "readinessProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1},
        }]},
    })
}

/// A Service for the web servers. The members of `spec` replace those of its own.
fn service(name: &str, spec: &Value) -> Value {
    let mut service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]},
    });
    for (field, value) in spec.as_object().into_iter().flatten() {
        service["spec"][field] = value.clone();
    }
    service
}

fn field(cluster: &Cluster, object: &str, path: &str) -> Result<String> {
    cluster.api().value(&[object], &format!("{{{path}}}"))
}

/// Creates a Service, and returns its cluster IP.
fn create(cluster: &Cluster, name: &str, spec: &Value) -> Result<String> {
    cluster.kubectl.apply(&service(name, spec).to_string())?;
    field(cluster, &format!("service/{name}"), ".spec.clusterIP")
}

fn expect(cluster: &Cluster, from: &Member, address: &str, expected: &str) -> Result<()> {
    eventually(&format!("{address} to answer {from} with {expected}"), || {
        let answer = cluster.ask(from, &format!("http://{address}/{PATH}"), None)?;
        ensure!(answer == expected, "{answer}");
        Ok(())
    })
}

/// Waits until the answers to 24 requests of a container come from exactly these pods.
fn expect_pods(cluster: &Cluster, from: &str, address: &str, expected: &[&str]) -> Result<()> {
    let script =
        format!("for _ in $(seq 24); do timeout 5 wget -qO- http://{address}/{PATH} || exit; echo; done");
    eventually(&format!("{address} to lead {from} to {expected:?}"), || {
        let answers = cluster.kubectl.ok(&["exec", from, "--", "sh", "-c", &script])?;
        let pods: BTreeSet<&str> = answers.lines().filter_map(|line| line.split(' ').next()).collect();
        ensure!(pods.iter().eq(expected), "{answers}");
        Ok(())
    })
}

/// A node's own address in its pod network.
fn pod_side(cluster: &Cluster, node: &Member) -> Result<String> {
    Ok(field(cluster, &format!("node/{node}"), ".spec.podCIDR")?.replace(".0/24", ".1"))
}

#[tokio::test]
async fn services_lead_to_containers_on_any_node() -> Result<()> {
    let cluster = Cluster::with_pods("services", 2, Runtime::Crun, &["busybox"]).await?;
    let mut config = config();
    config["spec"]["clusterCIDRs"] = json!(["10.42.0.0/16", "10.43.0.0/16"]);
    cluster.kubectl.apply(&list(&[config, network(), pod("a", 1), pod("b", 1), pod("c", 2)]))?;
    cluster.kubectl.ok(&["wait", "--for=condition=Ready", "pods", "--all", "--timeout=90s"])?;
    type Scenario = fn(&Cluster) -> Result<()>;
    let scenarios: [(&str, Scenario); 9] = [
        ("cluster IPs", pods_see_each_others_addresses),
        ("distribution", a_cluster_ip_spreads_as_its_service_says),
        ("node ports", a_node_port_answers_on_every_node),
        ("Local", only_nodes_with_an_endpoint_pass_the_health_check),
        ("VIPs", a_vip_leads_to_pods_on_both_nodes),
        ("requested addresses", requests::a_load_balancer_answers_only_where_it_asks),
        ("UDP", a_udp_flow_finds_the_endpoint_that_comes_later),
        ("owners", owners::a_tenant_takes_nothing),
        ("neighbours", owners::a_neighbour_reaches_cluster_ips_on_request),
    ];
    let failed =
        |(name, check): (&str, Scenario)| check(&cluster).err().map(|error| format!("{name}: {error:#}"));
    let failures: Vec<String> = scenarios.into_iter().filter_map(failed).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    rules_outlive_the_agent_and_a_flush(&cluster).await?;
    cluster.passed()
}

fn pods_see_each_others_addresses(cluster: &Cluster) -> Result<()> {
    let address = create(cluster, "a", &json!({"selector": {"name": "a"}}))?;
    let command = format!("timeout 5 wget -qO- http://{address}/{PATH}");
    for neighbour in ["b", "c"] {
        let own = field(cluster, &format!("pod/{neighbour}"), ".status.podIP")?;
        cluster.pod(neighbour).await_output(&command, &format!("a {own}"))?;
    }
    cluster.pod("a").await_output(&command, &format!("a {}", pod_side(cluster, &NODES[0])?))?;
    expect(cluster, &NODES[1], &address, &format!("a {}", pod_side(cluster, &NODES[1])?))
}

fn a_cluster_ip_spreads_as_its_service_says(cluster: &Cluster) -> Result<()> {
    expect_pods(cluster, "c", &create(cluster, "all", &json!({}))?, &["a", "b", "c"])?;
    let near = create(cluster, "near", &json!({"trafficDistribution": "PreferSameNode"}))?;
    expect_pods(cluster, "c", &near, &["c"])?;
    let local = create(cluster, "local", &json!({"internalTrafficPolicy": "Local"}))?;
    expect_pods(cluster, "a", &local, &["a", "b"])?;
    let empty = create(cluster, "empty", &json!({"selector": {"app": "none"}}))?;
    eventually("a refusal", || {
        let error = cluster.ask(&NODES[0], &format!("http://{empty}/"), None).err().context("an answer")?;
        ensure!(format!("{error:#}").contains("refused"), "{error:#}");
        Ok(())
    })
}

fn a_node_port_answers_on_every_node(cluster: &Cluster) -> Result<()> {
    let ports = json!([{"port": 80, "targetPort": 8080, "nodePort": 30080}]);
    create(cluster, "c", &json!({"type": "NodePort", "selector": {"name": "c"}, "ports": ports}))?;
    expect(cluster, &Member::Outside, "192.0.2.2:30080", &format!("c {ROUTER}"))?;
    let first = pod_side(cluster, &NODES[0])?;
    expect(cluster, &Member::Outside, "192.0.2.1:30080", &format!("c {first}"))?;
    // From the mesh back into it.
    expect(cluster, &NODES[1], &format!("{first}:30080"), &format!("c {first}"))
}

fn only_nodes_with_an_endpoint_pass_the_health_check(cluster: &Cluster) -> Result<()> {
    let spec = json!({"type": "LoadBalancer", "loadBalancerClass": "example.com/other", "selector": {"name": "c"},
        "externalTrafficPolicy": "Local", "healthCheckNodePort": 30099});
    create(cluster, "checked", &spec)?;
    let ask = "import http.client, sys
client = http.client.HTTPConnection(sys.argv[1], 30099, timeout=5)
client.request('GET', '/healthz')
print(client.getresponse().status, end='')";
    for (node, expected) in [("192.0.2.1", "503"), ("192.0.2.2", "200")] {
        eventually("the health check", || {
            let status = cluster.run(&Member::Outside, &["python3", "-c", ask, node])?;
            ensure!(status == expected, "{node}: {status}");
            Ok(())
        })?;
    }
    Ok(())
}

fn a_vip_leads_to_pods_on_both_nodes(cluster: &Cluster) -> Result<()> {
    let mut service = service("vip", &json!({"externalIPs": [VIP]}));
    service["metadata"]["labels"] = json!({"netwrangler.dev/ingress": "enabled"});
    cluster.kubectl.apply(&service.to_string())?;
    let mut answers = BTreeSet::new();
    eventually("answers from all pods, of which those beside the VIP see the client", || {
        for _ in 0..4 {
            answers.insert(cluster.ask_from_outside(&format!("http://{VIP}/{PATH}"))?);
        }
        let pods: BTreeSet<_> = answers.iter().filter_map(|answer| answer.split(' ').next()).collect();
        ensure!(
            pods.len() == 3 && answers.iter().any(|answer| answer.ends_with(" 198.51.100.1")),
            "{answers:?}"
        );
        Ok(())
    })
}

/// kubernetes/kubernetes#48370
fn a_udp_flow_finds_the_endpoint_that_comes_later(cluster: &Cluster) -> Result<()> {
    let client = RunningPod::start(&cluster.lab, &NODES[0], "client")?;
    let ports = json!([{"protocol": "UDP", "port": 53, "targetPort": 5353}]);
    let selecting = |name| json!({"selector": {"app": name}, "ports": ports});
    let address = create(cluster, "udp", &selecting("first"))?;
    let ask = || cluster.run(&client.member, &["python3", "-c", UDP_CLIENT, &address]);
    ensure!(ask().is_err(), "an answer without endpoints");
    // The first server goes on answering, so only the deletion of its flow moves the client to the second.
    let mut servers = Vec::new();
    for (name, node) in ["first", "second"].into_iter().zip(&NODES) {
        let pod = RunningPod::start(&cluster.lab, node, name)?;
        servers.push((cluster.start(&pod.member, &["python3", "-c", UDP_SERVER, name])?, pod));
        create(cluster, "udp", &selecting(name))?;
        eventually(&format!("an answer of {name}"), || {
            let answer = ask()?;
            ensure!(answer == name, "{answer}");
            Ok(())
        })?;
    }
    Ok(())
}

async fn rules_outlive_the_agent_and_a_flush(cluster: &Cluster) -> Result<()> {
    let ask = || cluster.answer(&Member::Outside, &format!("http://192.0.2.2:30080/{PATH}"));
    let expected = format!("c {ROUTER}");
    cluster.lab.kill(Role::Agent, &NODES[1])?;
    ensure!(ask()? == expected);
    let address = create(cluster, "late", &json!({"selector": {"name": "c"}}))?;
    cluster.lab.revive().await?;
    ensure!(ask()? == expected);
    expect(cluster, &NODES[1], &address, "c 192.0.2.2")?;
    cluster.run(&NODES[1], &["nft", "delete", "table", "inet", "litek8s-services"])?;
    expect(cluster, &Member::Outside, "192.0.2.2:30080", &expected)
}
