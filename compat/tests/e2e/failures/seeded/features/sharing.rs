//! `shop` and `wiki` on two ports of one VIP.

use anyhow::Result;
use serde_json::json;

use super::super::applications::{Client, Probe};
use super::Deployed;

const VIP: &str = "10.99.0.53";

pub(super) fn deploy(deployed: &Deployed<'_>) -> Result<Vec<Probe>> {
    let share = |(app, port): (&'static str, u16)| -> Result<Probe> {
        let service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": format!("{app}-shared"), "annotations": {
                "metallb.io/loadBalancerIPs": VIP, "metallb.io/allow-shared-ip": "home",
            }},
            "spec": {
                "type": "LoadBalancer", "loadBalancerClass": "netwrangler.dev/vip", "selector": {"app": app},
                "ports": [{"port": port, "targetPort": 80}],
            },
        });
        deployed.cluster.kubectl.apply(&service.to_string())?;
        Ok(Probe { client: Client::Laptop(deployed.laptop.clone()), app, target: format!("{VIP}:{port}") })
    };
    [("shop", 80), ("wiki", 81)].into_iter().map(share).collect()
}
