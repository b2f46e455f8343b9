//! Follows a pod's connection to the Service `kubernetes` as a litek8s node judges it. Pure.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use litek8s_policy_compiler::api_service::{NAME, NAMESPACE, endpoints, frontends, is_redirected_by};
use litek8s_policy_compiler::model::{Connection, Model};

use super::flow::{Flow, Party, of_family};
use crate::inspect::objects::key;
use crate::inspect::snapshot::Snapshot;

/// The flows that decide: those to the endpoints that the pod may reach, or all of them if it may reach none.
/// `None` for another Service, another client or a node with a kubelet, where each endpoint is judged on its own.
pub(super) fn flows(
    snapshot: &Snapshot,
    model: &Model<'_>,
    service: &Service,
    sources: &[IpAddr],
) -> Option<Vec<Flow>> {
    if service.namespace()? != NAMESPACE || service.name_any() != NAME {
        return None;
    }
    // The node also reaches a server of the other family, so only that of the cluster IP matters.
    let source = frontends(service).into_iter().find_map(|(address, _)| of_family(sources, address))?;
    let node = Party::Pod(model.pod_at(source)?).node()?;
    snapshot.nodes.named("", &node).filter(|node| is_redirected_by(node))?;
    let flows =
        endpoints(snapshot.slices.named(NAMESPACE, NAME)?).into_iter().map(|(destination, port)| Flow {
            service: Some(key(service)),
            redirected_by: Some(node.clone()),
            ..Flow::direct(Connection { source, destination, port: Some(port) })
        });
    let (allowed, denied): (Vec<Flow>, Vec<Flow>) =
        flows.partition(|flow| model.judge(&flow.sent).egress.allowed);
    [allowed, denied].into_iter().find(|flows| !flows.is_empty())
}
