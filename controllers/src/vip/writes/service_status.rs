//! Decides which statuses of Services to write, and leaves a Service to another load balancer that keeps overwriting its
//! addresses. Pure.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, Service};
use kube::ResourceExt;
use litek8s_crds::other_load_balancer::IngressWrites;
use serde_json::{Value, json};

use super::status;
use crate::vip::inputs::{Objects, request};
use crate::vip::placement::report::{self, ServiceReport};

/// A server-side apply of a Service's status.
pub(super) struct Write<'a> {
    pub(super) service: &'a Service,
    pub(super) metadata: Value,
    pub(super) status: Value,
    /// The addresses, if it changes them. They are to be recorded when it succeeds.
    pub(super) ingress: Option<Vec<LoadBalancerIngress>>,
}

/// The writes for the Services whose status is outdated.
pub(super) fn writes<'a>(
    reports: &[ServiceReport],
    objects: &'a Objects,
    earlier: &mut IngressWrites,
    now: Timestamp,
) -> Vec<Write<'a>> {
    earlier.expire(now);
    let reports: BTreeMap<&str, &ServiceReport> =
        reports.iter().map(|report| (report.uid.as_str(), report)).collect();
    let write = |service: &'a Service| {
        let (uid, request) = (service.metadata.uid.as_deref()?, objects.request(service));
        if request.is_none() {
            earlier.forget(uid);
        }
        if !objects.asks(service) {
            return request::has_condition(service).then(|| Write::new(service, json!({})));
        }
        let report = *reports.get(uid)?;
        let mut write = Write::new(service, status::service(report, service, request.as_ref(), now)?);
        let ingress = request.map(|request| status::ingress(report, service, &request));
        let Some(ingress) = ingress.filter(|ingress| !status::has_ingress(service, ingress)) else {
            return Some(write);
        };
        let has_class = service.spec.as_ref().is_some_and(|spec| spec.load_balancer_class.is_some());
        let is_default = objects.config().is_some_and(|config| config.spec.default_load_balancer);
        if earlier.count(service, &ingress, now) > 0 || !(has_class || is_default) {
            // A cache that lags behind our write must not look like another writer, and one that lags behind another
            // load balancer's must not take a Service from it.
            write.metadata["resourceVersion"] = json!(service.resource_version());
        }
        if earlier.is_opposed(service, &ingress, now) {
            let yielded = ServiceReport { verdict: report::yielded(&report.key), ..report.clone() };
            return Some(Write { status: status::service(&yielded, service, None, now)?, ..write });
        }
        Some(Write { ingress: Some(ingress), ..write })
    };
    objects.services.iter().map(|service| &**service).filter_map(write).collect()
}

impl<'a> Write<'a> {
    fn new(service: &'a Service, status: Value) -> Self {
        let metadata = json!({ "namespace": service.namespace(), "uid": service.uid() });
        Self { service, metadata, status, ingress: None }
    }
}
