//! Tells the nodes who answers DNS, in the metadata of two Services that they watch anyway. It never changes a spec.
//!
//! - `kube-dns` is annotated while k3s' ConfigMap `coredns-custom` exists, which most clusters do not have.
//! - It loses the label of the built-in DNS when its selector first finds a ready pod. Until then the nodes answer: what
//!   installs that pod may need names itself.
//! - With `--disable-kube-dns`, `kubernetes` has the address that pods are to ask while there is no `kube-dns`.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource, Object, ObjectKey};
use litek8s_workloads::Change;
use serde_json::Value;

use super::controller::{Context, Controller, Outcome, Work};
use super::work_queue::WorkQueue;
use crate::api::Api;
use crate::bootstrap::dns::{self, BUILT_IN, PROXY_NAME};
use crate::decoding;
use crate::endpoints::internal::Internal;
use crate::request::{AUTHENTICATED, UserInfo};

/// Annotation of the Service `kube-dns`: present while the ConfigMap `coredns-custom` exists.
const HAS_CUSTOM: &str = "litek8s.dev/coredns-custom";
/// Annotation of the Service `kubernetes`: the DNS servers of pods while there is no Service `kube-dns`.
const CLUSTER_DNS: &str = "litek8s.dev/cluster-dns";
const SERVICE_NAME: &str = "kubernetes.io/service-name";

pub(super) struct ClusterDns {
    config_map: ObjectKey,
    kube_dns: ObjectKey,
    kubernetes: ObjectKey,
}

/// The metadata that one of the Services should have.
struct Wanted {
    annotation: &'static str,
    value: Option<String>,
    hands_over: bool,
}

impl ClusterDns {
    pub(super) fn new() -> Self {
        let key = |resource: &str, namespace: &str, name: &str| {
            ObjectKey::new(GroupResource::new("", resource), namespace, name)
        };
        Self {
            config_map: key("configmaps", "kube-system", "coredns-custom"),
            kube_dns: key("services", "kube-system", "kube-dns"),
            kubernetes: key("services", "default", "kubernetes"),
        }
    }

    fn wanted(&self, cx: &Context<'_>, service: &Object) -> Wanted {
        if service.key == self.kubernetes {
            let addresses = dns::addresses(&cx.api.service_cidrs, |_| true);
            let list = addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(",");
            let value = cx.api.controllers.disable_kube_dns.then_some(list);
            return Wanted { annotation: CLUSTER_DNS, value, hands_over: false };
        }
        let is_built_in = service.meta.labels.get(PROXY_NAME).is_some_and(|proxy| proxy == BUILT_IN);
        Wanted {
            annotation: HAS_CUSTOM,
            value: cx.view.get(&self.config_map).map(|_| "true".to_owned()),
            hands_over: is_built_in && has_ready_endpoint(cx, &service.key),
        }
    }
}

impl Controller for ClusterDns {
    /// It is a label of released metrics.
    fn name(&self) -> &'static str {
        "coredns-custom"
    }

    fn list(&mut self, _: &Context<'_>, queue: &mut WorkQueue) {
        queue.add(self.kube_dns.clone());
        queue.add(self.kubernetes.clone());
    }

    fn on_change(&mut self, cx: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        let object = &change.event.object;
        let is_slice = object.key.namespace == self.kube_dns.namespace
            && object.meta.labels.get(SERVICE_NAME).is_some_and(|name| name == "kube-dns");
        if is_slice || [&self.config_map, &self.kube_dns, &self.kubernetes].contains(&&object.key) {
            self.list(cx, queue);
        }
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let Some(service) = cx.view.get(key).cloned() else { return Work::default() };
        let (api, term, wanted) = (cx.api.clone(), cx.term, self.wanted(cx, &service));
        Work::writing(async move { Outcome::of_update(write(&api, term, &service, wanted).await) })
    }
}

fn has_ready_endpoint(cx: &Context<'_>, service: &ObjectKey) -> bool {
    let slices = cx.index.endpoint_slices(service).filter_map(|slice| cx.view.get(slice));
    slices
        .filter_map(|slice| decoding::stored::<EndpointSlice>(slice).ok()?.endpoints)
        .flatten()
        .any(|endpoint| endpoint.conditions.and_then(|conditions| conditions.ready) != Some(false))
}

async fn write(api: &Arc<Api>, term: u64, service: &Object, wanted: Wanted) -> Result<(), Status> {
    let services = api.registry.get("", "v1", "services").ok_or_else(Status::unknown_resource)?;
    let before = services.value(service)?;
    let mut service = before.clone();
    set(&mut service["metadata"], "annotations", wanted.annotation, wanted.value);
    // Without a selector, the endpoints may be those of a deleted Service of this name.
    if wanted.hands_over && before["spec"]["selector"].is_object() {
        set(&mut service["metadata"], "labels", PROXY_NAME, None);
    }
    if service == before {
        return Ok(());
    }
    let user = UserInfo::new("system:apiserver", [AUTHENTICATED]);
    Internal { api, user: &user, manager: "litek8s-apiserver", term }.update(&services, "", service).await
}

fn set(metadata: &mut Value, map: &str, key: &str, value: Option<String>) {
    if let Some(value) = value {
        metadata[map][key] = value.into();
    } else if let Some(Value::Object(entries)) = metadata.get_mut(map) {
        entries.remove(key);
    }
}
