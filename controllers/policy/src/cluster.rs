//! All objects that policies depend on, at one moment.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Namespace, Node, Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use litek8s_crds::policy::{ClusterNetworkPolicy, NodePolicySpec};

use crate::{Compiler, Write};

/// The input of the model, and of a compilation from scratch.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    /// The namespaces.
    pub namespaces: Vec<Namespace>,
    /// The nodes.
    pub nodes: Vec<Node>,
    /// The pods.
    pub pods: Vec<Pod>,
    /// The NetworkPolicies.
    pub policies: Vec<NetworkPolicy>,
    /// The ClusterNetworkPolicies.
    pub cluster_policies: Vec<ClusterNetworkPolicy>,
    /// The Service `kube-system/kube-dns`.
    pub dns_service: Option<Service>,
}

impl Cluster {
    /// A compiler that has seen all these objects, and no NodePolicy.
    pub fn compiler(&self) -> Compiler {
        let mut compiler = Compiler::new();
        self.namespaces.iter().for_each(|namespace| compiler.set_namespace(namespace));
        self.nodes.iter().for_each(|node| compiler.set_node(node));
        self.policies.iter().for_each(|policy| compiler.set_policy(policy));
        self.cluster_policies.iter().for_each(|policy| compiler.set_cluster_policy(policy));
        self.pods.iter().for_each(|pod| compiler.set_pod(pod));
        compiler.set_dns_service(self.dns_service.as_ref());
        for uid in compiler.held() {
            compiler.release(&uid);
        }
        compiler
    }

    /// The objects of each node that gets any.
    pub fn compile(&self) -> BTreeMap<String, Vec<NodePolicySpec>> {
        let mut compiler = self.compiler();
        let mut compiled: BTreeMap<String, Vec<NodePolicySpec>> = BTreeMap::new();
        for node in compiler.take_dirty() {
            for write in compiler.plan(&node) {
                if let Write::Put(object) = write {
                    compiled.entry(node.clone()).or_default().push(object.spec);
                }
            }
        }
        compiled
    }
}
