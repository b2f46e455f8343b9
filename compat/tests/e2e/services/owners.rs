//! The user of one namespace takes no address or port of another, and is told so.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::Member;
use serde_json::{Value, json};

use super::{NODES, PATH, ROUTER, VIP, create, expect, field, pod, service};

const SOURCES: &str = "litek8s.dev/cluster-ip-source-ranges";

/// Applies an object as the namespace's user. `expected` is a part of kubectl's error or warning, or empty for none.
fn offer(cluster: &Cluster, object: &Value, is_accepted: bool, expected: &str) -> Result<()> {
    let done =
        cluster.kubectl.run(&["--as=alice", "-n", "alice", "apply", "-f", "-"], &object.to_string())?;
    ensure!((done.code == 0) == is_accepted && done.stderr.contains(expected), "{object}: {done:?}");
    ensure!(!expected.is_empty() || !done.stderr.contains("in use"), "{object}: {done:?}");
    Ok(())
}

pub(super) fn await_text(what: &str, read: impl Fn() -> Result<String>) -> Result<()> {
    eventually(what, || {
        let text = read()?;
        ensure!(text.contains(what), "{text}");
        Ok(())
    })
}

fn doctor(cluster: &Cluster) -> Result<String> {
    let mut command = std::process::Command::new(cluster.program());
    let output =
        command.args(["doctor", "--no-probes"]).env("KUBECONFIG", cluster.lab.kubeconfig()).output()?;
    Ok(String::from_utf8(output.stdout)?.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// Needs the Service that has [`VIP`].
pub(super) fn a_tenant_takes_nothing(cluster: &Cluster) -> Result<()> {
    for command in [
        "create namespace alice",
        "create clusterrole tenant --verb=get,create,patch --resource=services,pods,endpoints,endpointslices",
        "create rolebinding alice -n alice --clusterrole=tenant --user=alice",
        "create rolebinding alice -n default --clusterrole=tenant --user=alice",
    ] {
        cluster.kubectl.ok(&command.split(' ').collect::<Vec<_>>())?;
    }
    let at =
        |name, ip: &str, port: u16| service(name, &json!({"externalIPs": [ip], "ports": [{"port": port}]}));
    let server = field(cluster, "endpointslice/kubernetes", ".endpoints[0].addresses[0]")?;
    offer(cluster, &at("api", &server, 6443), false, "belongs to an API server")?;
    offer(cluster, &at("vip", VIP, 80), false, "belongs to Service default/vip")?;
    offer(cluster, &at("vip", VIP, 81), true, "")?;
    offer(cluster, &at("kubelet", "192.0.2.1", 10250), true, "")?;
    let mut labelled = at("api", &server, 80);
    labelled["metadata"]["labels"] = json!({"netwrangler.dev/ingress": "enabled"});
    offer(cluster, &labelled, true, "")?;
    let mut on_mesh_port = pod("vpn", 1);
    on_mesh_port["spec"]["containers"][0]["ports"] =
        json!([{"containerPort": 1, "hostPort": 51820, "protocol": "UDP"}]);
    eventually("the namespace's account", || offer(cluster, &on_mesh_port, true, ""))?;
    offer(cluster, &pod("own", 1), true, "")?;

    create(cluster, "ingress", &json!({"type": "LoadBalancer", "selector": {"name": "c"}}))?;
    expect(cluster, &Member::Outside, "192.0.2.2", &format!("c {ROUTER}"))?;
    let balancer = |port: u16| service("blog", &json!({"type": "LoadBalancer", "ports": [{"port": port}]}));
    offer(cluster, &balancer(81), true, "")?;
    offer(
        cluster,
        &balancer(80),
        true,
        "port 80/TCP of the nodes is in use by Service default/ingress, so this Service does not get it",
    )?;
    for finding in [
        "alice/blog: PortConflict: 80/TCP is used by Service default/ingress",
        "192.0.2.1:10250/TCP is used by a program on the host",
        "203.0.113.10 belongs to the Service default/vip",
    ] {
        await_text(finding, || doctor(cluster))?;
    }
    expect(cluster, &Member::Outside, "192.0.2.2", &format!("c {ROUTER}"))?;
    for reason in ["hostPort 51820/UDP belongs to the mesh", "ApiAddress"] {
        await_text(reason, || cluster.kubectl.ok(&["-n", "alice", "get", "events,services", "-o", "json"]))?;
    }
    let ports = json!([{"port": 8000, "targetPort": 8080}]);
    create(
        cluster,
        "free",
        &json!({"externalIPs": ["192.0.2.2"], "selector": {"name": "c"}, "ports": ports}),
    )?;
    expect(cluster, &Member::Outside, "192.0.2.2:8000", &format!("c {ROUTER}"))?;
    expect(cluster, &NODES[0], "192.0.2.2:8000", "c 192.0.2.1")?;
    endpoints_are_the_namespaces_own(cluster)
}

fn endpoints_are_the_namespaces_own(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.ok(&["-n", "alice", "wait", "--for=condition=Ready", "pod/own", "--timeout=90s"])?;
    let own = cluster.kubectl.ok(&["-n", "alice", "get", "pod/own", "-o", "jsonpath={.status.podIP}"])?;
    let other = field(cluster, "pod/c", ".status.podIP")?;
    let slice = |ips: &[&str]| {
        json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": {"name": "by-hand"},
            "addressType": "IPv4", "endpoints": [{"addresses": ips}]})
    };
    offer(cluster, &slice(&[&own, "198.51.100.1"]), true, "")?;
    offer(cluster, &slice(&[&other]), false, "no pod of this namespace has it")?;
    let of_node = json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": "by-hand"},
        "subsets": [{"addresses": [{"ip": "192.0.2.1"}], "ports": [{"port": 22}]}]});
    offer(cluster, &of_node, false, "no pod of this namespace has it")
}

/// Follows [`a_tenant_takes_nothing`].
pub(super) fn a_neighbour_reaches_cluster_ips_on_request(cluster: &Cluster) -> Result<()> {
    let address = create(cluster, "wiki", &json!({"selector": {"name": "c"}}))?;
    expect(cluster, &NODES[1], &address, "c 192.0.2.2")?;
    cluster.run(&Member::Outside, &["ip", "route", "add", &address, "via", "192.0.2.2"])?;
    ensure!(cluster.ask(&Member::Outside, &format!("http://{address}/{PATH}"), None).is_err(), "it is open");
    let annotate = |value: &str, flag: &str| {
        cluster
            .kubectl
            .run(&["annotate", "service/kubernetes", "--overwrite", flag, &format!("{SOURCES}{value}")], "")
    };
    ensure!(annotate("-", "--as=alice")?.stderr.contains("in all namespaces"));
    ensure!(annotate("=lan", "--as=")?.stderr.contains("must be networks"));
    ensure!(annotate("=192.0.2.0/24", "--as=")?.code == 0);
    expect(cluster, &Member::Outside, &address, &format!("c {ROUTER}"))?;
    ensure!(annotate("-", "--as=")?.code == 0);
    eventually("the cluster IP to close again", || {
        ensure!(cluster.ask(&Member::Outside, &format!("http://{address}/{PATH}"), None).is_err());
        Ok(())
    })
}
