//! The one reading of a cluster that `doctor`, `tree`, the `explain` commands and the web UI are made from.
//! A list that fails is kept as such, so that no check takes it for an empty one.

mod listed;
mod secrets;
pub(super) mod vips;

use std::any::TypeId;
use std::collections::BTreeMap;

use futures::future::{BoxFuture, join_all};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{
    Event, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass, NetworkPolicy};
use k8s_openapi::api::storage::v1::{CSINode, StorageClass, VolumeAttachment};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::core::NamespaceResourceScope;
use kube::{Client, ResourceExt};
use litek8s_client::{Object, Selector};
use litek8s_crds::backup::BackupConfig;
use litek8s_crds::notification::Notification;
use litek8s_crds::policy::{ClusterNetworkPolicy, NetworkPolicyStatus};
use litek8s_crds::{BgpPeer, MeshPeer, VipAddress, VipConfig, VipGateway, VipGuard, VipNetwork, names};

use super::doctor::MeshDiagnosis;
use super::members::{ApiVip, Members};
use super::node_state::{NodeState, NodeStates};
use super::objects::controller;
use super::request::{self, Failure};
pub(super) use listed::describe_gaps;
pub use listed::{Access, Listed, Update};

/// How much is read. Each scope includes those before it; the other kinds stay empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// The nodes and their states.
    Nodes,
    /// Services and the kinds of the networking add-on.
    Network,
    /// Pods, their owners and their policies.
    Workloads,
    /// Also what only `doctor` judges.
    All,
}

/// Declares [`Snapshot`] and its requests from one table of kinds.
macro_rules! snapshot {
    ($($scope:ident { $($field:ident: $kind:ident $(where $fields:literal)?,)* })*) => {
        /// A cluster's objects as the user may see them, and the states that follow from them.
        #[derive(Debug, Default)]
        pub struct Snapshot {
            $($(#[doc = concat!("Each ", stringify!($kind), $(" with ", $fields,)? ".")] pub $field: Listed<$kind>,)*)*
            /// Each Node.
            pub nodes: Listed<Node>,
            /// Each Lease.
            pub leases: Listed<Lease>,
            /// Each Event, where a watch keeps them. [`Snapshot::read`] lists only the warnings.
            pub events: Listed<Event>,
            /// The state of each node.
            pub states: NodeStates,
            /// The state of each pair of nodes.
            pub mesh: MeshDiagnosis,
            /// The time just before the Leases were listed: a slow list must not make them look old.
            pub now: Timestamp,
            /// The servers, which only those of litek8s name. `None` if they were not asked.
            pub members: Option<Result<Members, Failure>>,
            /// Whether each Secret that an Ingress names exists, by `namespace/name`.
            pub tls_secrets: secrets::Existence,
            pub(super) definitions: Definitions,
        }

        impl Snapshot {
            /// A snapshot that shares the objects of each kind that a watch keeps complete, except for the nodes and Leases.
            pub fn watched(&self) -> Self {
                Self { $($($field: self.$field.watched(),)*)* ..Self::default() }
            }

            async fn list_kinds(&mut self, client: &Client, scope: Scope) {
                let mut lists = Vec::new();
                $(if scope >= Scope::$scope {
                    $(if !self.$field.is_watched {
                        lists.push(list(client, Selector::all()$(.fields($fields))?, &mut self.$field));
                    })*
                })*
                join_all(lists).await;
            }

            /// For a question about one namespace: lists there the kinds that the user may not list everywhere. They
            /// then count as complete.
            pub async fn relist_in(&mut self, client: &Client, namespace: &str) {
                let mut lists = Vec::new();
                $($(if self.$field.forbidden().is_some() && can_be_in::<$kind>(namespace) {
                    self.$field.only = Some(namespace.to_owned());
                    lists.push(list(client, Selector::namespace(namespace)$(.fields($fields))?, &mut self.$field));
                })*)*
                join_all(lists).await;
            }
        }
    };
}

snapshot! {
    Network {
        namespaces: Namespace,
        services: Service,
        slices: EndpointSlice,
        configs: VipConfig,
        networks: VipNetwork,
        gateways: VipGateway,
        addresses: VipAddress,
        guards: VipGuard,
        bgp_peers: BgpPeer,
        mesh_peers: MeshPeer,
    }
    Workloads {
        pods: Pod,
        deployments: Deployment,
        replica_sets: ReplicaSet,
        stateful_sets: StatefulSet,
        daemon_sets: DaemonSet,
        cron_jobs: CronJob,
        jobs: Job,
        policies: NetworkPolicy,
        cluster_policies: ClusterNetworkPolicy,
        policy_statuses: NetworkPolicyStatus,
    }
    All {
        warnings: Event where "type=Warning",
        ingresses: Ingress,
        ingress_classes: IngressClass,
        claims: PersistentVolumeClaim,
        storage_classes: StorageClass,
        volumes: PersistentVolume,
        csi_nodes: CSINode,
        attachments: VolumeAttachment,
        backup_configs: BackupConfig,
        notifications: Notification,
    }
}

/// The add-on's CustomResourceDefinitions by name, `None` for one that does not exist. Those that could not be read
/// are left out.
type Definitions = BTreeMap<String, Option<CustomResourceDefinition>>;

impl Snapshot {
    /// Reads in a bounded time. `agent_namespace` is that of the agents' Leases; without it all are searched.
    pub fn read<'a>(
        client: &'a Client,
        scope: Scope,
        agent_namespace: Option<&'a str>,
    ) -> BoxFuture<'a, Self> {
        Self::default().read_rest(client, scope, agent_namespace, true)
    }

    /// Reads [`Scope::All`] without the CustomResourceDefinitions, which cost more than all the rest of a small cluster.
    pub fn read_objects(client: &Client) -> BoxFuture<'_, Self> {
        Self::default().read_rest(client, Scope::All, None, false)
    }

    /// Reads all but the [watched](Self::watched) kinds.
    pub(crate) fn read_rest<'a>(
        self,
        client: &'a Client,
        scope: Scope,
        agent_namespace: Option<&'a str>,
        has_definitions: bool,
    ) -> BoxFuture<'a, Self> {
        Box::pin(async move {
            let mut snapshot = self;
            if scope >= Scope::Network {
                let ((), definitions, members) = tokio::join!(
                    snapshot.list_kinds(client, scope),
                    async { if has_definitions { definitions(client).await } else { Definitions::new() } },
                    Members::read(client)
                );
                (snapshot.definitions, snapshot.members) = (definitions, Some(members));
                snapshot.tls_secrets = secrets::read(client, &snapshot.ingresses).await;
            }
            // Last, so that the failure of a node is known if its effects are.
            snapshot.now = Timestamp::now();
            let ((), leases) = tokio::join!(
                list(client, Selector::all(), &mut snapshot.nodes),
                leases(client, agent_namespace)
            );
            snapshot.leases = leases;
            snapshot.states = NodeStates::new(&snapshot.nodes[..], &snapshot.leases[..], snapshot.now);
            snapshot.mesh = MeshDiagnosis::of(&snapshot.nodes, &snapshot.states);
            snapshot
        })
    }

    /// Gets one Namespace, as its users may, if they may not list all. The kind stays incomplete.
    pub(super) async fn get_namespace(&mut self, client: &Client, name: &str) {
        if self.namespaces.forbidden().is_some()
            && litek8s_command::is_name(name)
            && let Ok(own) = request::json::<Namespace>(client, &format!("/api/v1/namespaces/{name}")).await
        {
            self.namespaces.push(own);
        }
    }

    /// Whether a namespace is known not to exist.
    pub(super) fn lacks_namespace(&self, name: &str) -> bool {
        self.namespaces.complete().is_ok() && self.namespaces.named("", name).is_none()
    }

    /// Kind and name of a pod's topmost controller. A ReplicaSet that is not known shows its Deployment by its name,
    /// which is the Deployment's and the hash.
    pub fn workload_of<'a>(&'a self, pod: &'a Pod) -> Option<(&'a str, &'a str)> {
        let above = |metadata| controller(metadata).map(|owner| (owner.kind.as_str(), owner.name.as_str()));
        let (namespace, (kind, name)) = (pod.namespace().unwrap_or_default(), above(&pod.metadata)?);
        let by_hash = || {
            let hash = pod.labels().get("pod-template-hash")?;
            Some(("Deployment", name.strip_suffix(hash.as_str())?.strip_suffix('-')?))
        };
        let top = match kind {
            "ReplicaSet" => {
                self.replica_sets.named(&namespace, name).map_or_else(by_hash, |set| above(&set.metadata))
            }
            "Job" => self
                .jobs
                .named(&namespace, name)
                .and_then(|job| above(&job.metadata))
                .filter(|(kind, _)| *kind == "CronJob"),
            _ => None,
        };
        top.or(Some((kind, name)))
    }

    /// The pods that have not finished.
    pub fn active_pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter(|pod| !litek8s_podspec::is_terminal(pod))
    }

    /// The unfinished pods that are selected to forward for a gateway.
    pub fn gateway_pods(&self, gateway: &VipGateway) -> Vec<&Pod> {
        let forwards =
            |pod: &&Pod| gateway.spec.is_gateway_pod(&pod.namespace().unwrap_or_default(), pod.labels());
        self.active_pods().filter(forwards).collect()
    }

    pub(super) fn api_vips(&self) -> impl Iterator<Item = &ApiVip> {
        self.members.iter().flatten().flat_map(|members| &members.api_vips)
    }

    /// The nodes whose reports are current.
    pub fn ready_nodes(&self) -> Vec<&Node> {
        self.nodes.iter().filter(|node| self.states.of(&node.name_any()) == NodeState::Ready).collect()
    }
}

fn can_be_in<K: Object>(namespace: &str) -> bool {
    TypeId::of::<K::Scope>() == TypeId::of::<NamespaceResourceScope>() && litek8s_command::is_name(namespace)
}

fn list<'a, K: Object>(client: &'a Client, selector: Selector, into: &'a mut Listed<K>) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let listed = request::limited(async { Ok(litek8s_client::list::<K>(client, selector).await?) }).await;
        let only = into.only.take();
        *into = listed.map_or_else(Listed::failed, Listed::from);
        into.only = only;
    })
}

/// A user who may not list all Leases may still list those of the agents.
async fn leases(client: &Client, agent_namespace: Option<&str>) -> Listed<Lease> {
    let mut leases = Listed::<Lease>::default();
    list(client, Selector::all(), &mut leases).await;
    let Some(namespace) = agent_namespace else { return leases };
    let everywhere = leases.access();
    if everywhere != Access::Complete {
        list(client, Selector::namespace(namespace), &mut leases).await;
        if leases.access == Access::Complete {
            leases.access = everywhere;
        }
        return leases;
    }
    let counts = |lease: &&Lease| {
        lease.metadata.namespace.as_deref() == Some(namespace)
            || !lease.name_any().starts_with(names::AGENT_LEASE_PREFIX)
    };
    Vec::from_iter(leases.iter().filter(counts).cloned()).into()
}

async fn definitions(client: &Client) -> Definitions {
    let mut requests = Vec::new();
    for definition in litek8s_crds::definitions() {
        let name = definition.name_any();
        requests.push(async move {
            let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}");
            match request::json::<CustomResourceDefinition>(client, &path).await {
                Ok(definition) => Some((name, Some(definition))),
                Err(failure) => (failure.code == Some(404)).then_some((name, None)),
            }
        });
    }
    join_all(requests).await.into_iter().flatten().collect()
}
