//! One instance of a driver, and the calls of its Node service. Nothing is retried here.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::{CallError, Endpoint};

use crate::csi::messages::{
    CapabilitiesResponse, Capability, ExpandRequest, Map, NodeInfo, PublishRequest, StageRequest,
    StatsRequest, StatsResponse, UndoRequest,
};

/// The time limit of a call, as under upstream's kubelet.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The longest node ID that a CSINode takes, in bytes.
const MAX_NODE_ID: usize = 256;

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Capabilities(pub(crate) BTreeSet<i32>);

impl Capabilities {
    pub(crate) fn has(&self, capability: Capability) -> bool {
        self.0.contains(&(capability as i32))
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Driver {
    pub(crate) endpoint: Endpoint,
    pub(crate) node_id: String,
    /// How many volumes this node can have attached.
    pub(crate) limit: Option<i32>,
    pub(crate) topology: Map,
    pub(crate) capabilities: Capabilities,
}

impl Driver {
    /// Asks the driver at `endpoint` about itself.
    pub(crate) async fn query(endpoint: Endpoint) -> Result<Self, String> {
        let info = endpoint.call("/csi.v1.Node/NodeGetInfo", (), TIMEOUT).await;
        let info: NodeInfo = info.map_err(|error| format!("NodeGetInfo: {error}"))?;
        if !(1..=MAX_NODE_ID).contains(&info.node_id.len()) {
            return Err(format!("NodeGetInfo: the node ID must have 1 to {MAX_NODE_ID} bytes"));
        }
        let listed = endpoint.call("/csi.v1.Node/NodeGetCapabilities", (), TIMEOUT).await;
        let listed: CapabilitiesResponse = listed.map_err(|error| format!("NodeGetCapabilities: {error}"))?;
        let limit = info.max_volumes_per_node;
        Ok(Self {
            endpoint,
            node_id: info.node_id,
            limit: (limit > 0).then_some(i32::try_from(limit).unwrap_or(i32::MAX)),
            topology: info.accessible_topology.unwrap_or_default().segments,
            capabilities: Capabilities(
                listed.capabilities.into_iter().filter_map(|one| Some(one.rpc?.kind)).collect(),
            ),
        })
    }

    pub(crate) async fn stage(&self, request: StageRequest) -> Result<(), CallError> {
        self.endpoint.call("/csi.v1.Node/NodeStageVolume", request, TIMEOUT).await
    }

    pub(crate) async fn publish(&self, request: PublishRequest) -> Result<(), CallError> {
        self.endpoint.call("/csi.v1.Node/NodePublishVolume", request, TIMEOUT).await
    }

    pub(crate) async fn unpublish(&self, request: UndoRequest) -> Result<(), CallError> {
        self.endpoint.call("/csi.v1.Node/NodeUnpublishVolume", request, TIMEOUT).await
    }

    pub(crate) async fn unstage(&self, request: UndoRequest) -> Result<(), CallError> {
        self.endpoint.call("/csi.v1.Node/NodeUnstageVolume", request, TIMEOUT).await
    }

    pub(crate) async fn expand(&self, request: ExpandRequest) -> Result<(), CallError> {
        self.endpoint.call("/csi.v1.Node/NodeExpandVolume", request, TIMEOUT).await
    }

    pub(crate) async fn stats(&self, request: StatsRequest) -> Result<StatsResponse, CallError> {
        self.endpoint.call("/csi.v1.Node/NodeGetVolumeStats", request, TIMEOUT).await
    }
}
