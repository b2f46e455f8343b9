//! The workloads that serve each IngressClass. No field names them, so they are recognized as charts install them: by
//! the class's recommended labels, or by its controller's name among their arguments. Pure.

use std::collections::BTreeMap;

use crate::inspect::objects::{is_pod_ready, title};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec, Service};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kube::ResourceExt;

use super::class_name;
use crate::Snapshot;
use crate::services::is_external;
use crate::workloads::Workload;

const NAME: &str = "app.kubernetes.io/name";
const IDENTITY: [&str; 3] = [NAME, "app.kubernetes.io/instance", "app.kubernetes.io/component"];

/// What serves one class.
pub(crate) struct Controller<'a> {
    /// The titles of its workloads; at least one.
    pub(crate) workloads: Vec<String>,
    /// Those of the Services by which clients outside reach them.
    pub(crate) services: Vec<String>,
    pub(crate) ready_pod: Option<&'a Pod>,
}

/// The controllers that were recognized, by the name of their class.
pub(crate) struct Controllers<'a>(BTreeMap<String, Controller<'a>>);

impl<'a> Controllers<'a> {
    pub(crate) fn new(cluster: &Snapshot, workloads: &[Workload<'a>]) -> Self {
        let classes = cluster.ingress_classes.iter();
        Self(classes.filter_map(|class| Some((class.name_any(), find(cluster, workloads, class)?))).collect())
    }

    pub(crate) fn of(&self, ingress: &Ingress) -> Option<&Controller<'a>> {
        self.0.get(class_name(ingress)?)
    }
}

fn find<'a>(cluster: &Snapshot, workloads: &[Workload<'a>], class: &IngressClass) -> Option<Controller<'a>> {
    let own =
        Vec::from_iter(workloads.iter().filter(|one| one.template.is_some_and(|pod| serves(pod, class))));
    let exposes = |service: &&Service| is_external(service) && own.iter().any(|one| one.backs(service));
    let mut pods = own.iter().flat_map(|one| &one.pods).copied();
    (!own.is_empty()).then(|| Controller {
        workloads: own.iter().map(|one| one.title.clone()).collect(),
        services: cluster.services.iter().filter(exposes).map(title).collect(),
        ready_pod: pods.find(|pod| is_pod_ready(pod) && cluster.states.failed_host(pod).is_none()),
    })
}

fn serves(pod: &PodTemplateSpec, class: &IngressClass) -> bool {
    let label = |key: &str| pod.metadata.as_ref()?.labels.as_ref()?.get(key);
    let agrees = |key: &str| class.labels().get(key).is_none_or(|value| label(key) == Some(value));
    let controller = class.spec.as_ref().and_then(|spec| spec.controller.as_deref());
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let mut words =
        containers.flat_map(|container| container.command.iter().chain(&container.args).flatten());
    (class.labels().contains_key(NAME) && IDENTITY.into_iter().all(agrees))
        || words.any(|word| word.rsplit('=').next() == controller)
}
