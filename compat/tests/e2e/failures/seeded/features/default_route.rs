//! The pods of `guest` have the gateway's pod as their default route. The internet must never see their homes.

use anyhow::{Result, ensure};
use litek8s_lab::Member;

use super::{Deployed, FeatureClient};
use crate::failures::seeded::applications::{CLOUD_ADDRESS, Client, GATEWAY, Probe};
use crate::failures::seeded::model::{Model, Replica};
use crate::failures::seeded::monitor::Monitor;
use crate::failures::{NODE_1, get};

const MANIFEST: &str = "
apiVersion: netwrangler.dev/v1
kind: VipGateway
metadata: {name: guests}
spec:
  destinationCIDR: 0.0.0.0/0
  routeTable: 300
  routingPriority: 100
  podNamespace: default
  podSelector: {matchLabels: {app: vpn}}
  clients: {namespaces: [default], podSelector: {matchLabels: {app: guest}}}
";

#[derive(Debug)]
struct Guest(Member);

pub(super) fn deploy(deployed: &Deployed<'_>) -> Result<Vec<Probe>> {
    let kubectl = &deployed.cluster.kubectl;
    kubectl.apply(MANIFEST)?;
    kubectl.ok(&["wait", "vipgateway/guests", "--for=condition=Enforced", "--timeout=90s"])?;
    let probe = |node| Probe {
        client: Client::Feature(Box::new(Guest(node))),
        app: GATEWAY,
        target: "198.51.100.1/client".to_owned(),
    };
    Ok([NODE_1, Member::Node(3)].map(probe).into())
}

impl FeatureClient for Guest {
    fn request(&self, monitor: &Monitor<'_>, target: &str) -> Result<String> {
        get(&monitor.pod_network(&self.0, "guest")?, target)
    }

    fn verify(&self, response: &str) -> Result<()> {
        ensure!(response == CLOUD_ADDRESS, "it has left as {response}");
        Ok(())
    }

    fn is_due(&self, model: &Model, replicas: &[&Replica]) -> bool {
        model.must_serve(&self.0, replicas)
    }
}
