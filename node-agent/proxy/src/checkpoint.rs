//! What the proxy saves for a start without a server. It saves its inputs and not its rules, so that the rules go on
//! following reachability and the machine's sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::{Service, ServiceSpec};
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
    /// How many changes of this run had to be saved at once.
    #[serde(skip)]
    pub(crate) urgent_changes: u64,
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

    /// Takes the next state. A change of what keeps clients out, or Services off other machines' addresses, is urgent, so
    /// that a power cut does not undo it. A new Service can wait, because it is not served at all without a record.
    pub(crate) fn replace(&mut self, next: Self) {
        let is_restricted_otherwise = |old: &Arc<Service>| match next.service(old) {
            Some(new) => !Arc::ptr_eq(old, new) && restrictions(old) != restrictions(new),
            None => is_exposed(old),
        };
        let is_urgent =
            self.conflicts().ne(next.conflicts()) || self.services.iter().any(is_restricted_otherwise);
        *self = Self { urgent_changes: self.urgent_changes + u64::from(is_urgent), ..next };
    }

    /// The Service with the namespace and name of `other`.
    fn service(&self, other: &Service) -> Option<&Arc<Service>> {
        let key = (&other.metadata.namespace, &other.metadata.name);
        let index =
            self.services.binary_search_by(|one| (&one.metadata.namespace, &one.metadata.name).cmp(&key));
        self.services.get(index.ok()?)
    }

    /// The VIPs that another machine answers for.
    fn conflicts(&self) -> impl Iterator<Item = &IpAddr> {
        let grants = self.vips.iter().flat_map(|all| all.iter());
        grants.filter(|(_, grant)| grant.state == GrantState::Conflict).map(|(ip, _)| ip)
    }
}

/// What limits the clients and the addresses of a Service.
fn restrictions(service: &Service) -> impl PartialEq {
    let annotations =
        [ANNOTATION_CLUSTER_IP_SOURCES, ANNOTATION_ALLOCATED].map(|key| service.annotations().get(key));
    (source_ranges(service), requests_address(service), annotations)
}

/// Whether clients outside the cluster may reach a Service, or by its annotation all cluster IPs.
fn is_exposed(service: &Service) -> bool {
    let has_outside_address = |spec: &ServiceSpec| {
        matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"))
            || spec.external_ips.as_ref().is_some_and(|all| !all.is_empty())
    };
    service.spec.as_ref().is_some_and(has_outside_address)
        || service.annotations().contains_key(ANNOTATION_CLUSTER_IP_SOURCES)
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
        assert_eq!(source_ranges(&read.services[0]), Some(vec!["192.0.2.0/24"]));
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
    fn a_new_service_can_wait_but_not_a_restriction_of_a_saved_one() {
        let service = |name: &str, spec: serde_json::Value| -> Arc<Service> {
            serde_json::from_value(serde_json::json!({"metadata": {"name": name}, "spec": spec})).unwrap()
        };
        let balancer = |name, field: &str, value: serde_json::Value| {
            service(name, serde_json::json!({"type": "LoadBalancer", field: value}))
        };
        let open = balancer("web", "sessionAffinity", "None".into());
        let edited = balancer("web", "sessionAffinity", "ClientIP".into());
        let ranged = |name| balancer(name, "loadBalancerSourceRanges", ["192.0.2.0/24"].into());
        let with_vip = |name| balancer(name, "loadBalancerIP", "192.0.2.7".into());
        let inside = service("db", serde_json::json!({"type": "ClusterIP"}));
        for (after, is_urgent, what) in [
            (vec![ranged("a"), inside.clone(), open.clone(), with_vip("z")], false, "new Services"),
            (vec![inside.clone(), edited], false, "another edit"),
            (vec![open.clone()], false, "the deletion of a cluster IP"),
            (vec![inside.clone(), ranged("web")], true, "source ranges"),
            (vec![inside.clone(), with_vip("web")], true, "a request for an address"),
            (
                vec![inside.clone()],
                true,
                "the deletion of a LoadBalancer, which may return with restrictions",
            ),
        ] {
            let mut saved = Saved { services: vec![inside.clone(), open.clone()], ..Saved::default() };
            saved.replace(Saved { services: after, ..Saved::default() });
            assert_eq!(saved.urgent_changes, u64::from(is_urgent), "{what}");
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
