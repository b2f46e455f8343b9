//! The VipGateways that select their clients, as the component for VIPs passes them to the one that applies them, and
//! the gate at which new pods wait for that. They are saved with the VIPs' last known state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Pod;
use litek8s_client::{Client, Selector};
use litek8s_crds::{GatewayOnNode, VipGateway, VipGatewaySpec};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

/// The bit of the conntrack mark of a connection through a gateway, on the client's node and on the gateway's.
pub(crate) const THROUGH: u32 = 0x0100_0000;
/// How long a pod waits at the gate. The kubelet tries again after that.
const GATE_TIMEOUT: Duration = Duration::from_secs(20);

/// The gateways, and what they need to know of the cluster. Without gateways all of it is empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ClientGateways {
    /// In the order of their precedence.
    pub(crate) gateways: Vec<ClientGateway>,
    pub(crate) nodes: BTreeMap<String, NodeNetworks>,
    /// The addresses of nodes that clients reach like any outside the cluster.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unconfirmed_nodes: BTreeSet<IpAddr>,
    /// The VipConfig's `clusterCIDRs`, and the pod networks of the nodes.
    pub(crate) cluster_networks: Vec<IpNet>,
    /// What a pod may reach before it is identified: the API server, and the destinations of all other gateways.
    pub(crate) open_networks: Vec<IpNet>,
    /// The bits of a packet's mark that select a VIP.
    pub(crate) vip_mask: u32,
    /// Whether they are from the API and not from the saved state.
    #[serde(skip)]
    pub(crate) is_listed: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ClientGateway {
    pub(crate) name: String,
    pub(crate) generation: i64,
    pub(crate) spec: VipGatewaySpec,
    pub(crate) destination: IpNet,
    pub(crate) table: u32,
    /// Why the table cannot be used. The clients then do not reach the destination.
    pub(crate) refused: Option<String>,
    /// The node and address of each gateway pod, the oldest route first.
    pub(crate) pods: Vec<(String, IpAddr)>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeNetworks {
    pub(crate) addresses: BTreeSet<IpAddr>,
    pub(crate) pod_networks: Vec<IpNet>,
}

/// The state of each gateway on this node, by name.
pub(crate) type Reports = BTreeMap<String, GatewayOnNode>;

/// A pod that has its addresses, and who waits until the kernel is ready for it.
pub(crate) type Admission = (Box<Pod>, oneshot::Sender<Result<(), String>>);

/// Holds a pod back until it is confined to the gateways that select it.
#[derive(Clone)]
pub(crate) struct ClientGate {
    pub(crate) client: Client,
    pub(crate) gateways: watch::Receiver<Option<ClientGateways>>,
    pub(crate) admissions: mpsc::Sender<Admission>,
}

impl ClientGate {
    /// Returns once the node knows the gateways that the API has now. Pods and gateways come by two watches, so a pod
    /// can arrive before a gateway that was created first.
    ///
    /// # Errors
    /// When the API does not answer, or the watch stays behind; the text is for the pod's status.
    pub(crate) async fn catch_up(&self, pod: &Pod) -> Result<(), String> {
        // A pod that has run before has to come back without the API.
        if pod.status.as_ref().is_some_and(|status| status.pod_ip.is_some()) {
            return Ok(());
        }
        let caught_up = async {
            let listed = match litek8s_client::list::<VipGateway>(&self.client.kube(), Selector::all()).await
            {
                Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
                listed => listed.map_err(|error| error.to_string())?,
            };
            let has_all = |known: &Option<ClientGateways>| {
                let known = || known.iter().flat_map(|known| &known.gateways);
                let mut wanted = listed.iter().filter(|gateway| selects(&gateway.spec, pod));
                wanted.all(|wanted| known().any(|gateway| gateway.spec == wanted.spec))
            };
            let mut gateways = self.gateways.clone();
            gateways.wait_for(has_all).await.map(drop).map_err(|error| error.to_string())
        };
        let Some(result) = self.client.unless_offline(timeout(GATE_TIMEOUT, caught_up)).await else {
            return Ok(());
        };
        let result = result.unwrap_or_else(|_| Err("timed out".to_owned()));
        result.map_err(|why| format!("failed to read the VipGateways that select this pod: {why}"))
    }

    /// Returns once a pod that is attached to the network may start.
    ///
    /// # Errors
    /// When it is a client, and the kernel does not confine it; the text is for the pod's status.
    pub(crate) async fn admit(&self, pod: &Pod) -> Result<(), String> {
        let is_client = match &*self.gateways.borrow() {
            Some(known) if !known.gateways.is_empty() => {
                known.gateways.iter().any(|one| selects(&one.spec, pod))
            }
            Some(_) | None => return Ok(()),
        };
        // Other pods wait too, because their address may have been that of a client.
        let (done, result) = oneshot::channel();
        let applied = async {
            self.admissions.send((Box::new(pod.clone()), done)).await.ok()?;
            result.await.ok()
        };
        match timeout(GATE_TIMEOUT, applied)
            .await
            .ok()
            .flatten()
            .unwrap_or_else(|| Err("timed out".to_owned()))
        {
            Err(why) if is_client => Err(format!("failed to confine the pod to its VipGateway: {why}")),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

fn selects(spec: &VipGatewaySpec, pod: &Pod) -> bool {
    spec.is_client(pod.metadata.namespace.as_deref().unwrap_or_default(), kube::ResourceExt::labels(pod))
}
