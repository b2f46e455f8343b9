//! The controllers that run on the leader. One executor follows the store's history for all of them; each has a work
//! queue and slots of its own, so that none waits for another. A new controller is one entry of [`controllers`], or of
//! one of the two tables that it names.

mod controller;
mod executor;
mod stall;
mod throttle;
mod work_queue;

mod attach_detach;
mod attributes_class;
mod autoscaler;
mod certificates;
mod cluster_dns;
mod fencing;
mod flow_control;
mod lifecycle;
mod load_balancer;
mod server_nodes;
mod workloads;

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::api::Api;
use controller::Controller;

/// Runs all controllers until `over`. Every write is bound to `term`.
pub(crate) async fn run(api: Arc<Api>, term: u64, over: CancellationToken) {
    executor::run(api.clone(), term, controllers(&api, term), over).await;
}

fn controllers(api: &Arc<Api>, term: u64) -> Vec<Box<dyn Controller>> {
    let mut all: Vec<Box<dyn Controller>> = vec![
        Box::<attach_detach::Attachments>::default(),
        Box::new(attributes_class::Protection),
        Box::new(autoscaler::Autoscalers::new(api.clone(), term)),
        Box::new(certificates::Certificates),
        Box::new(fencing::Fencing::new(litek8s_protocol::fence::RELEASE_DELAY)),
        Box::new(flow_control::FlowControl::new()),
        Box::new(load_balancer::LoadBalancers::new()),
        Box::new(server_nodes::ServerNodes::new()),
        Box::new(cluster_dns::ClusterDns::new()),
    ];
    all.extend(lifecycle::controllers());
    all.extend(workloads::controllers());
    all
}

#[cfg(test)]
mod tests;
