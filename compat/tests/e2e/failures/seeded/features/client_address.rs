//! A client on the internet, whose address the pods of `shop` see on whichever node they run.

use anyhow::{Result, ensure};
use litek8s_compat::within;
use litek8s_lab::Member;
use serde_json::json;

use super::{Deployed, FeatureClient};
use crate::failures::client_address::{await_condition, preserving_service};
use crate::failures::seeded::applications::{CLOUD_ADDRESS, Client, Probe};
use crate::failures::seeded::model::{Model, Replica};
use crate::failures::seeded::monitor::Monitor;
use crate::failures::{CLOUD, START_TIMEOUT, get};

const SERVICE: &str = "shop-clients";
const PORT: u16 = 8084;

#[derive(Debug)]
struct Visitor;

pub(super) fn deploy(deployed: &Deployed<'_>) -> Result<Vec<Probe>> {
    let cluster = deployed.cluster;
    let spec = json!({"type": "LoadBalancer", "ports": [{"port": PORT, "targetPort": 80}]});
    within(START_TIMEOUT, SERVICE, || preserving_service(cluster, SERVICE, "shop", spec.clone()))?;
    await_condition(cluster, SERVICE, "TunnelsReady")?;
    let (outside, target) =
        (cluster.lab.namespace(&Member::Outside)?, format!("{CLOUD_ADDRESS}:{PORT}/cgi-bin/client"));
    // The nodes hear of each other's tunnels after the server.
    within(START_TIMEOUT, "the client's address", || {
        (0..30).try_for_each(|_| Visitor.verify(&get(&outside, &target)?))
    })?;
    Ok(vec![Probe { client: Client::Feature(Box::new(Visitor)), app: "shop", target }])
}

impl FeatureClient for Visitor {
    fn request(&self, monitor: &Monitor<'_>, target: &str) -> Result<String> {
        let body = get(&monitor.lab.namespace(&Member::Outside)?, target)?;
        ensure!(!body.is_empty(), "the pod ended between the head and the body");
        Ok(body)
    }

    fn verify(&self, response: &str) -> Result<()> {
        ensure!(response == "192.0.2.254", "the pod saw the client as {response}");
        Ok(())
    }

    fn is_due(&self, model: &Model, replicas: &[&Replica]) -> bool {
        model.must_serve(&CLOUD, replicas)
    }
}
