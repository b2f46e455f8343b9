//! Reads a Pod without the parts of its spec that no decision depends on. Variables, probes and projected volumes are
//! most of a real pod. A filter or a score sees only the fields that are named here.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1 as api;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use litek8s_podspec::Labels;
use serde::Deserialize;

#[derive(Deserialize)]
pub(crate) struct PartialPod {
    metadata: Option<ObjectMeta>,
    spec: Option<Spec>,
    status: Option<api::PodStatus>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    affinity: Option<api::Affinity>,
    containers: Option<Vec<Container>>,
    host_network: Option<bool>,
    init_containers: Option<Vec<Container>>,
    node_name: Option<String>,
    node_selector: Option<Labels>,
    overhead: Option<BTreeMap<String, Quantity>>,
    preemption_policy: Option<String>,
    priority: Option<i32>,
    resource_claims: Option<Vec<api::PodResourceClaim>>,
    resources: Option<api::ResourceRequirements>,
    scheduler_name: Option<String>,
    scheduling_gates: Option<Vec<api::PodSchedulingGate>>,
    tolerations: Option<Vec<api::Toleration>>,
    topology_spread_constraints: Option<Vec<api::TopologySpreadConstraint>>,
    volumes: Option<Vec<Volume>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    image: Option<String>,
    name: Option<String>,
    ports: Option<Vec<api::ContainerPort>>,
    resources: Option<api::ResourceRequirements>,
    restart_policy: Option<String>,
    volume_mounts: Option<Vec<api::VolumeMount>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    ephemeral: Option<Box<api::EphemeralVolumeSource>>,
    name: Option<String>,
    persistent_volume_claim: Option<api::PersistentVolumeClaimVolumeSource>,
}

impl PartialPod {
    pub(super) fn into_api(self) -> api::Pod {
        let Self { metadata, spec, status } = self;
        api::Pod { metadata: metadata.unwrap_or_default(), spec: spec.map(Spec::into_api), status }
    }
}

impl Spec {
    fn into_api(self) -> api::PodSpec {
        let containers = |all: Vec<Container>| all.into_iter().map(Container::into_api).collect();
        api::PodSpec {
            affinity: self.affinity,
            containers: self.containers.map(containers).unwrap_or_default(),
            host_network: self.host_network,
            init_containers: self.init_containers.map(containers),
            node_name: self.node_name,
            node_selector: self.node_selector,
            overhead: self.overhead,
            preemption_policy: self.preemption_policy,
            priority: self.priority,
            resource_claims: self.resource_claims,
            resources: self.resources,
            scheduler_name: self.scheduler_name,
            scheduling_gates: self.scheduling_gates,
            tolerations: self.tolerations,
            topology_spread_constraints: self.topology_spread_constraints,
            volumes: self.volumes.map(|all| all.into_iter().filter_map(Volume::into_api).collect()),
            ..api::PodSpec::default()
        }
    }
}

impl Container {
    fn into_api(self) -> api::Container {
        api::Container {
            image: self.image,
            name: self.name.unwrap_or_default(),
            ports: self.ports,
            resources: self.resources,
            restart_policy: self.restart_policy,
            volume_mounts: self.volume_mounts,
            ..api::Container::default()
        }
    }
}

impl Volume {
    /// `None` for a volume without a claim.
    fn into_api(self) -> Option<api::Volume> {
        (self.ephemeral.is_some() || self.persistent_volume_claim.is_some()).then(|| api::Volume {
            ephemeral: self.ephemeral.map(|source| *source),
            name: self.name.unwrap_or_default(),
            persistent_volume_claim: self.persistent_volume_claim,
            ..api::Volume::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_fields_that_are_read_are_those_of_the_whole_pod() {
        let resources = json!({"requests": {"cpu": "1"}});
        let container = json!({
            "name": "a", "image": "b", "ports": [{"containerPort": 80}], "resources": resources,
            "restartPolicy": "Always", "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        });
        let mut pod = json!({"metadata": {"name": "web"}, "status": {"phase": "Pending"}, "spec": {
            "affinity": {"podAffinity": {}}, "containers": [container], "hostNetwork": true,
            "initContainers": [container], "nodeName": "n1", "nodeSelector": {"a": "b"}, "overhead": {"cpu": "2"},
            "preemptionPolicy": "Never", "priority": 3, "resourceClaims": [{"name": "gpu"}], "resources": resources,
            "schedulerName": "other", "schedulingGates": [{"name": "gate"}], "tolerations": [{"key": "c"}],
            "topologySpreadConstraints": [{"maxSkew": 1}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "d"}}, {"name": "e", "ephemeral": {}}],
        }});
        let expected: api::Pod = from_value(pod.clone()).unwrap();
        pod["spec"]["containers"][0]["env"] = json!([{"name": "A", "value": "b"}]);
        pod["spec"]["volumes"].as_array_mut().unwrap().push(json!({"name": "tmp", "emptyDir": {}}));
        assert_eq!(from_value::<PartialPod>(pod).unwrap().into_api(), expected);
    }
}
