//! What becomes of the pods of a home that is cut off, and of a node that is dead or only seems so.

use std::io::{ErrorKind, Read, Write, read_to_string};
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Role};
use serde_json::json;

use super::{
    CLOUD, HOME, NODE_1, REQUEST_TIMEOUT, START_TIMEOUT, await_served, get, home_and_cloud, service,
    web_template, workload,
};

const VERDICTS: &str = r#"{.items[*].status.conditions[?(@.type=="litek8s.dev/Reachable")].reason}"#;
const VERDICT: &str = r#"{.status.conditions[?(@.type=="litek8s.dev/Reachable")].reason}"#;
const READY_ENDPOINTS: &str = "{.items[*].endpoints[?(@.conditions.ready==true)].nodeName}";
const CUT_OFF_ENDPOINTS: &str = r"{.items[*].metadata.annotations.litek8s\.dev/cut-off-endpoints}";
const STAND_INS: &str = r"{.items[*].metadata.annotations.litek8s\.dev/stand-in-for}";
const READY_SINCE: &str = r#"{.items[*].status.conditions[?(@.type=="Ready")].lastTransitionTime}"#;
/// Differs after any eviction, replacement or restart.
const CONTAINERS: &str = "{range .items[*]}{.metadata.name} {.metadata.deletionTimestamp} \
    {.status.containerStatuses[*].containerID} {end}";
const SLICES: &str = "endpointslices -l kubernetes.io/service-name=web";
const HOME_NODES: &str = "nodes node-1 node-2";

fn read(cluster: &Cluster, objects: &str, path: &str) -> Result<String> {
    Ok(cluster.api().value(&Vec::from_iter(objects.split(' ')), path)?.trim().to_owned())
}

fn await_value(cluster: &Cluster, objects: &str, path: &str, expected: &str) -> Result<()> {
    let (api, objects) = (cluster.api().within(START_TIMEOUT), Vec::from_iter(objects.split(' ')));
    api.await_text(&objects, path, &format!("to be {expected:?}"), |found| found.trim() == expected).map(drop)
}

/// Runs the Deployment `web` and the StatefulSet `db` on node-1. `db` would not outlast a `NoExecute` taint.
fn deploy(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.ok(&["cordon", "node-2", "server"])?;
    workload(cluster, "Deployment", "web", 1, web_template("web"))?;
    let mut db = web_template("db");
    db["spec"]["tolerations"] =
        json!([{"operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0}]);
    workload(cluster, "StatefulSet", "db", 1, db)?;
    cluster.kubectl.ok(&["uncordon", "server"])?;
    let lease = "-n kube-system lease netwrangler-agent.node-1";
    await_value(cluster, lease, r"{.metadata.annotations.litek8s\.dev/lan-peers}", "node-2")
}

/// Cuts the home's line, and checks that a stand-in serves and that the line's return restarts nothing.
async fn outage(cluster: &Cluster, address: &str, meanwhile: impl Future<Output = Result<()>>) -> Result<()> {
    let cloud = cluster.lab.namespace(&CLOUD)?;
    await_served(&cloud, address)?;
    let (original, containers) = (get(&cloud, address)?, read(cluster, "pods", CONTAINERS)?);
    let original_address = read(cluster, &format!("pod {original}"), "{.status.podIP}")?;

    cluster.lab.cut_line(&HOME).await?;
    await_value(cluster, HOME_NODES, VERDICTS, "CutOff CutOff")?;
    meanwhile.await?;
    await_value(cluster, SLICES, READY_ENDPOINTS, "server")?;
    await_value(cluster, SLICES, CUT_OFF_ENDPOINTS, &original_address)?;
    await_value(cluster, "deployment web", "{.status.readyReplicas}/{.status.replicas}", "1/1")?;
    await_served(&cloud, address)?;
    ensure!(get(&cluster.lab.namespace(&NODE_1)?, address)? == original);

    cluster.lab.restore_line(&HOME).await?;
    await_value(cluster, "pods", CONTAINERS, &containers)?;
    await_value(cluster, SLICES, READY_ENDPOINTS, "node-1")?;
    await_value(cluster, SLICES, CUT_OFF_ENDPOINTS, "")?;
    await_served(&cloud, address)
}

#[tokio::test]
async fn a_cut_off_home_keeps_its_pods_and_a_dead_node_loses_them() -> Result<()> {
    let cluster = home_and_cloud("verdicts").await?;
    deploy(&cluster)?;
    let address = service(&cluster, "web", "web", json!({}))?;
    outage(&cluster, &address, async { Ok(()) }).await?;

    // Idle connections to the Service and to the pod itself. The Service has no other endpoint yet.
    let cloud = cluster.lab.namespace(&CLOUD)?;
    let mut idle = Vec::new();
    for host in [address.clone(), read(&cluster, "pod db-0", "{.status.podIP}")?] {
        let target = format!("{host}:80").parse()?;
        idle.push(cloud.run(|| TcpStream::connect_timeout(&target, START_TIMEOUT))??);
    }

    // One more comes from outside the cluster, through a port of the cloud's node.
    service(
        &cluster,
        "port",
        "web",
        json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]}),
    )?;
    let (outside, port) = (cluster.lab.namespace(&Member::Outside)?, "192.0.2.250:30080".parse()?);
    idle.push(eventually("the node port", || {
        Ok(outside.run(|| TcpStream::connect_timeout(&port, REQUEST_TIMEOUT))??)
    })?);

    cluster.lab.power_off(&NODE_1).await?;
    await_value(&cluster, HOME_NODES, VERDICTS, "Dead LeaseRenewed")?;
    await_value(&cluster, SLICES, READY_ENDPOINTS, "server")?;
    await_served(&cloud, &address)?;
    ensure!(read(&cluster, "events -A", "{.items[*].reason}")?.contains("NodeDead"));
    ensure!(read(&cluster, "pod db-0", "{.spec.nodeName}")? == "node-1");
    cluster.kubectl.ok(&["taint", "node", "node-1", "node.kubernetes.io/out-of-service:NoExecute"])?;
    await_value(&cluster, "pod db-0", "{.spec.nodeName}", "server")?;
    await_value(&cluster, SLICES, "{.items[*].endpoints[*].nodeName}", "server")?;
    for mut connection in idle {
        connection.set_read_timeout(Some(START_TIMEOUT))?;
        let read = connection.read(&mut [0]).map_err(|error| error.kind());
        ensure!(read == Err(ErrorKind::ConnectionReset), "an idle connection to the dead node: {read:?}");
    }
    cluster.passed()
}

#[tokio::test]
async fn a_node_that_returns_keeps_its_pods_and_their_connections() -> Result<()> {
    let cluster = home_and_cloud("falsealarm").await?;
    deploy(&cluster)?;
    let (cloud, address) = (cluster.lab.namespace(&CLOUD)?, service(&cluster, "web", "web", json!({}))?);
    await_served(&cloud, &address)?;
    let (original, containers) = (get(&cloud, &address)?, read(&cluster, "pods", CONTAINERS)?);
    let transitions = || read(&cluster, "node/node-1 pod/db-0", READY_SINCE);
    let (ready_since, target) = (transitions()?, format!("{address}:80").parse()?);
    let mut open = cloud.run(|| TcpStream::connect_timeout(&target, START_TIMEOUT))??;

    let cable = cluster.lab.topology().cables().into_iter().find(|cable| cable.member == NODE_1);
    let cable = cable.context("node-1 has no cable")?;
    cluster.lab.cut(&cable).await?;
    await_value(&cluster, "node node-1", VERDICT, "Dead")?;
    cluster.lab.heal(&cable).await?;
    open.set_read_timeout(Some(START_TIMEOUT))?;
    open.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    ensure!(read_to_string(open)?.contains(&original));

    // A stand-in comes only seconds before the connections are reset, so this longer silence has no open connection.
    await_value(&cluster, "node node-1", VERDICT, "LeaseRenewed")?;
    cluster.lab.cut(&cable).await?;
    await_value(&cluster, "pods", STAND_INS, &original)?;
    cluster.lab.heal(&cable).await?;
    await_value(&cluster, "pods", CONTAINERS, &containers)?;
    await_value(&cluster, SLICES, READY_ENDPOINTS, "node-1")?;
    ensure!(transitions()? == ready_since, "the node or its database was not ready for a time");
    cluster.passed()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_restarted_server_keeps_the_pods_of_a_home_and_applies_new_settings() -> Result<()> {
        let cluster = home_and_cloud("kepthome").await?;
        deploy(&cluster)?;
        let address = service(&cluster, "web", "web", json!({}))?;
        let meanwhile = async {
            let ready = r#"{.items[*].status.conditions[?(@.type=="Ready")].status}"#;
            await_value(&cluster, HOME_NODES, ready, "Unknown Unknown")?;
            cluster.lab.kill(Role::Apiserver, &CLOUD)?;
            // Only the cloud's machine: the home's nodes cannot become ready now.
            cluster.lab.start(&CLOUD).await?;
            await_value(&cluster, HOME_NODES, VERDICTS, "CutOff CutOff")
        };
        outage(&cluster, &address, meanwhile).await?;

        let settings = json!({"data": {
            "disable-node-reachability": "true",
            "default-not-ready-toleration-seconds": "11", "default-unreachable-toleration-seconds": "12",
        }});
        cluster.kubectl.ok(&[
            "-n",
            "kube-system",
            "patch",
            "configmap",
            "litek8s-settings",
            "-p",
            &settings.to_string(),
        ])?;
        cluster.lab.kill(Role::Apiserver, &CLOUD)?;
        cluster.lab.start(&CLOUD).await?;
        await_value(&cluster, HOME_NODES, VERDICTS, "")?;
        workload(&cluster, "Deployment", "new", 1, web_template("new"))?;
        await_value(
            &cluster,
            "pods -l app=new",
            "{.items[*].spec.tolerations[*].tolerationSeconds}",
            "11 12",
        )?;
        cluster.passed()
    }
}
