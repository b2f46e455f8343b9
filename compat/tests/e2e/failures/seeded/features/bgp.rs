//! The first home's router learns a VIP of `shop` by BGP from both of its nodes, and is the client.

use anyhow::{Result, ensure};
use litek8s_compat::Background;
use serde_json::json;

use super::super::applications::{Client, Probe};
use super::super::model::{Model, Replica, app_of};
use super::super::monitor::Monitor;
use super::{Deployed, FeatureClient};
use crate::failures::bgp::routers;
use crate::failures::{HOME, get, service};

const VIP: &str = "198.19.0.10";
const OBJECTS: &str = "
apiVersion: netwrangler.dev/v1
kind: BgpPeer
metadata: {name: home}
spec: {address: 10.99.0.1, peerASN: 64512, localASN: 64513}
---
apiVersion: netwrangler.dev/v1
kind: VipNetwork
metadata: {name: routed}
spec:
  interface: eth0
  networkCIDR: 198.19.0.0/24
  gatewayIP: 10.99.0.1
  sourceCIDRs: [0.0.0.0/0]
  bgp: {advertiseFrom: ReadyNodes}
  nodeSelector:
    matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-1, node-2]}]
";
/// A range, because nodes get new addresses. By default BIRD would refuse a node for a minute after it was starved.
const BIRD: &str = "protocol bgp {
    local as 64512; neighbor range 10.99.0.0/24 as 64513; error wait time 1, 1; ipv4 { import all; export none; };
}";

#[derive(Debug)]
struct Router {
    _bird: Background,
}

impl FeatureClient for Router {
    fn request(&self, monitor: &Monitor<'_>, target: &str) -> Result<String> {
        let body = get(&monitor.lab.namespace(&HOME)?, target)?;
        ensure!(!body.is_empty(), "the pod ended between the head and the body");
        Ok(body)
    }

    fn verify(&self, response: &str) -> Result<()> {
        ensure!(app_of(response) == "shop", "{response} answers at {VIP}");
        Ok(())
    }

    fn is_due(&self, model: &Model, replicas: &[&Replica]) -> bool {
        model.must_serve_vip(replicas)
    }
}

pub(super) fn deploy(deployed: &Deployed<'_>) -> Result<Vec<Probe>> {
    let router = Router { _bird: routers::start(deployed.cluster, &HOME, "bird", BIRD)? };
    deployed.cluster.kubectl.apply(OBJECTS)?;
    service(deployed.cluster, "shop-routed", "shop", json!({"externalIPs": [VIP]}))?;
    Ok(vec![Probe { client: Client::Feature(Box::new(router)), app: "shop", target: VIP.to_owned() }])
}
