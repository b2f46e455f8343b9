//! Annotates the Service `kube-dns` while k3s' ConfigMap `coredns-custom` exists. Nodes watch that Service anyway, and
//! so need no watch for a ConfigMap that most clusters do not have.

use std::sync::Arc;

use litek8s_machinery::status::Status;
use litek8s_store::{GroupResource, Object, ObjectKey};
use litek8s_workloads::Change;

use super::controller::{Context, Controller, Outcome, Work};
use super::work_queue::WorkQueue;
use crate::api::Api;
use crate::endpoints::internal::Internal;
use crate::request::{AUTHENTICATED, UserInfo};

const ANNOTATION: &str = "litek8s.dev/coredns-custom";

pub(super) struct CorednsCustom {
    config_map: ObjectKey,
    service: ObjectKey,
}

impl CorednsCustom {
    pub(super) fn new() -> Self {
        let key = |resource: &str, name: &str| {
            ObjectKey::new(GroupResource::new("", resource), "kube-system", name)
        };
        Self { config_map: key("configmaps", "coredns-custom"), service: key("services", "kube-dns") }
    }
}

impl Controller for CorednsCustom {
    fn name(&self) -> &'static str {
        "coredns-custom"
    }

    fn list(&mut self, _: &Context<'_>, queue: &mut WorkQueue) {
        queue.add(self.service.clone());
    }

    fn on_change(&mut self, cx: &Context<'_>, change: &Change<'_>, queue: &mut WorkQueue) {
        let key = &change.event.object.key;
        if *key == self.config_map || *key == self.service {
            self.list(cx, queue);
        }
    }

    fn sync(&mut self, cx: &Context<'_>, key: &ObjectKey) -> Work {
        let Some(service) = cx.view.get(key).cloned() else { return Work::default() };
        let (api, term, exists) = (cx.api.clone(), cx.term, cx.view.get(&self.config_map).is_some());
        Work::writing(async move { Outcome::of_update(annotate(&api, term, &service, exists).await) })
    }
}

async fn annotate(api: &Arc<Api>, term: u64, service: &Object, exists: bool) -> Result<(), Status> {
    let services = api.registry.get("", "v1", "services").ok_or_else(Status::unknown_resource)?;
    let mut service = services.value(service)?;
    let annotations = &mut service["metadata"]["annotations"];
    if annotations.get(ANNOTATION).is_some() == exists {
        return Ok(());
    }
    if exists {
        annotations[ANNOTATION] = "true".into();
    } else if let Some(annotations) = annotations.as_object_mut() {
        annotations.remove(ANNOTATION);
    }
    let user = UserInfo::new("system:apiserver", [AUTHENTICATED]);
    Internal { api, user: &user, manager: "litek8s-apiserver", term }.update(&services, "", service).await
}
