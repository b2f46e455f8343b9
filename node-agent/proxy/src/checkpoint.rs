//! What the proxy saves for a start without a server. It saves its inputs and not its rules, so that the rules go on
//! following reachability and the machine's sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::{Resource, ResourceExt};
use litek8s_crds::client_address::ANNOTATION_PRESERVE;
use litek8s_crds::load_balancer::requests_address;
use litek8s_crds::names::{ANNOTATION_ADDRESSES, ANNOTATION_NETWORK};
use litek8s_crds::node_ports::ANNOTATION_ALLOCATED;
use litek8s_crds::service_annotations::{FOREIGN_ADDRESSES, FOREIGN_POOL};
use litek8s_crds::source_ranges::{ANNOTATION_CLUSTER_IP_SOURCES, ANNOTATION_SOURCE_RANGES, source_ranges};
use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_protocol::failover::ANNOTATION_CUT_OFF_ENDPOINTS;
use serde::{Deserialize, Serialize, Serializer};

use crate::inputs::PortOwners;
use crate::owners::{GrantState, Grants};
use crate::pods::Pods;
use crate::topology::Nodes;

const FILE: &str = "services.json";
pub(crate) const VERSION: u32 = 1;

/// The file's content. The objects are shared with the watches.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Saved {
    pub(crate) version: u32,
    pub(crate) node: String,
    /// The revision of the table that was made from these objects.
    pub(crate) revision: u32,
    /// Ordered by namespace and name.
    #[serde(serialize_with = "trimmed")]
    pub(crate) services: Vec<Arc<Service>>,
    #[serde(serialize_with = "trimmed")]
    pub(crate) slices: Vec<Arc<EndpointSlice>>,
    pub(crate) nodes: Nodes,
    pub(crate) ports: PortOwners,
    pub(crate) api_servers: Vec<SocketAddr>,
    /// A file of 0.2.0 lacks this field and the following ones.
    #[serde(default)]
    pub(crate) vips: Option<Grants>,
    #[serde(default)]
    pub(crate) gateways: BTreeMap<String, IpNet>,
    #[serde(default)]
    pub(crate) servers: BTreeSet<IpAddr>,
    #[serde(default, skip_serializing_if = "Pods::is_empty")]
    pub(crate) pods: Pods,
}

pub(crate) fn file(state_dir: &Path) -> Checkpoint {
    Checkpoint::new(state_dir, FILE)
}

impl Saved {
    /// `None` without a file. Blocks.
    pub(crate) fn load(checkpoint: &Checkpoint, node: &str) -> anyhow::Result<Option<Self>> {
        let Some(saved) = checkpoint.load::<Self>()? else { return Ok(None) };
        let path = checkpoint.path().display();
        anyhow::ensure!(saved.version == VERSION, "{path} has the unknown version {}", saved.version);
        anyhow::ensure!(saved.node == node, "{path} belongs to the node {}", saved.node);
        Ok(Some(saved))
    }

    /// What keeps clients out, and Services off other machines' addresses. A change of it is saved at once, so that a
    /// power cut does not undo it.
    pub(crate) fn restrictions(&self) -> impl PartialEq + Send + use<> {
        let sources =
            self.services.iter().filter_map(|it| it.annotations().get(ANNOTATION_CLUSTER_IP_SOURCES));
        let grants = self.vips.iter().flat_map(|all| all.iter());
        let conflicts = grants.filter(|(_, grant)| grant.state == GrantState::Conflict).map(|(ip, _)| *ip);
        let confined = self.services.iter().filter_map(|service| {
            let (asks, allocated) =
                (requests_address(service), service.annotations().get(ANNOTATION_ALLOCATED));
            (asks || allocated.is_some()).then(|| (asks, allocated.cloned()))
        });
        (
            self.source_ranges(),
            Vec::from_iter(sources.cloned()),
            Vec::from_iter(conflicts),
            Vec::from_iter(confined),
        )
    }

    fn source_ranges(&self) -> Vec<(Option<String>, Vec<String>)> {
        let restricted = self.services.iter().filter_map(|service| {
            let ranges = source_ranges(service)?.into_iter().map(str::to_owned).collect();
            Some((service.spec.as_ref()?.cluster_ip.clone(), ranges))
        });
        restricted.collect()
    }
}

/// Without the metadata that the proxy does not read, which is often the larger part.
fn trimmed<K: Resource + Clone + Serialize, S: Serializer>(
    objects: &[Arc<K>],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(objects.iter().map(|object| {
        let mut object = K::clone(object);
        let metadata = object.meta_mut();
        metadata.owner_references = None;
        if let Some(annotations) = &mut metadata.annotations {
            let read = [
                ANNOTATION_ADDRESSES,
                ANNOTATION_ALLOCATED,
                ANNOTATION_CLUSTER_IP_SOURCES,
                ANNOTATION_CUT_OFF_ENDPOINTS,
                ANNOTATION_NETWORK,
                ANNOTATION_PRESERVE,
                ANNOTATION_SOURCE_RANGES,
            ];
            annotations.retain(|key, _| {
                [&read[..], FOREIGN_ADDRESSES, FOREIGN_POOL].iter().any(|keys| keys.contains(&key.as_str()))
            });
        }
        object
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_of_version_1_is_read() {
        let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/releases/4e8b520/pod");
        let saved = Saved::load(&Checkpoint::new(Path::new(directory), FILE), "node-1").unwrap().unwrap();
        assert!(saved.services.iter().any(|service| service.metadata.name.as_deref() == Some("kubernetes")));
        assert!(!saved.slices.is_empty() && saved.nodes.contains_key("node-1"));
    }

    #[test]
    fn source_ranges_in_the_annotation_are_saved() {
        let metadata = serde_json::json!({"annotations": {ANNOTATION_SOURCE_RANGES: "192.0.2.0/24"}});
        let service = serde_json::from_value(serde_json::json!({"metadata": metadata, "spec": {}})).unwrap();
        let saved = Saved { services: vec![Arc::new(service)], ..Saved::default() };
        let read: Saved = serde_json::from_value(serde_json::to_value(saved).unwrap()).unwrap();
        assert_eq!(read.source_ranges(), [(None, vec!["192.0.2.0/24".to_owned()])]);
    }

    #[test]
    fn a_request_for_an_address_and_the_allocated_ports_are_saved() {
        for key in [FOREIGN_ADDRESSES, FOREIGN_POOL, &[ANNOTATION_ADDRESSES, ANNOTATION_NETWORK]].concat() {
            let metadata = serde_json::json!({"annotations": {key: "a", ANNOTATION_ALLOCATED: "30001/TCP"}});
            let service: Service = serde_json::from_value(serde_json::json!({"metadata": metadata})).unwrap();
            let saved = Saved { services: vec![Arc::new(service.clone())], ..Saved::default() };
            let read: Saved = serde_json::from_value(serde_json::to_value(saved).unwrap()).unwrap();
            assert_eq!(*read.services[0], service);
        }
    }

    #[test]
    fn a_damaged_or_foreign_file_is_an_error_and_a_missing_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let checkpoint = file(directory.path());
        assert!(Saved::load(&checkpoint, "here").unwrap().is_none());
        for content in [&b""[..], &[0; 512], b"{}", b"{\"version\":1,"] {
            std::fs::write(checkpoint.path(), content).unwrap();
            assert!(Saved::load(&checkpoint, "here").is_err(), "{content:?}");
        }
        for (version, node, opens) in
            [(VERSION, "here", true), (VERSION, "there", false), (VERSION + 1, "here", false)]
        {
            checkpoint.save(&Saved { version, node: node.to_owned(), ..Saved::default() }).unwrap();
            assert_eq!(Saved::load(&checkpoint, "here").is_ok(), opens);
        }
    }
}
