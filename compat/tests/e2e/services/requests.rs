//! A LoadBalancer without a class that asks for an address answers there, and nowhere else.

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;
use litek8s_lab::Member;
use serde_json::json;

use super::owners::await_text;
use super::{NODES, PATH, ROUTER, create, expect, field};

pub(super) fn a_load_balancer_answers_only_where_it_asks(cluster: &Cluster) -> Result<()> {
    let request = |address: &str| {
        let ports = json!([{"port": 5432, "targetPort": 8080}]);
        let spec = json!({"type": "LoadBalancer", "loadBalancerIP": address, "selector": {"name": "c"}, "ports": ports});
        create(cluster, "db", &spec)
    };
    let expect_closed = |address: &str| {
        let answer = cluster.ask(&Member::Outside, &format!("http://{address}/{PATH}"), None);
        ensure!(answer.is_err(), "{address} answers: {answer:?}");
        Ok(())
    };
    let await_address =
        |address: &str| await_text(address, || field(cluster, "service/db", ".status.loadBalancer"));

    request("192.168.77.52")?;
    let events = ["get", "events", "--field-selector=involvedObject.name=db"];
    await_text("no VipNetwork contains the address", || cluster.kubectl.ok(&events))?;
    let node_port = format!("192.0.2.2:{}", field(cluster, "service/db", ".spec.ports[0].nodePort")?);
    expect(cluster, &NODES[1], &node_port, "c 192.0.2.2")?;
    expect_closed("192.0.2.2:5432")?;
    expect_closed(&node_port)?;

    request("203.0.113.52")?;
    await_address("203.0.113.52")?;
    await_text("c ", || cluster.ask_from_outside(&format!("http://203.0.113.52:5432/{PATH}")))?;
    expect_closed("192.0.2.2:5432")?;

    request("192.0.2.2")?;
    await_address("192.0.2.2")?;
    expect(cluster, &Member::Outside, "192.0.2.2:5432", &format!("c {ROUTER}"))?;
    expect_closed("192.0.2.1:5432")?;

    cluster.kubectl.ok(&["annotate", "service/db", "--overwrite", "litek8s.dev/allocated-node-ports="])?;
    expect(cluster, &Member::Outside, &node_port, &format!("c {ROUTER}"))?;
    cluster.kubectl.ok(&["delete", "service/db"]).map(drop)
}
