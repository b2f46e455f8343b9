//! Keeps the report of the ports on the Node. It says only what the proxy has put into the kernel.

use std::sync::Arc;

use litek8s_client::Client;
use litek8s_crds::names::ANNOTATION_SERVICE_PORTS;
use tokio::sync::watch;

use super::decide::Decision;
use crate::inputs::HostPorts;
use crate::node_annotation::NodeAnnotation;

/// Reports each decision once it is applied. A node that offers `load_balancers` says so even with an empty report.
pub(super) async fn run(
    client: &Client,
    load_balancers: bool,
    mut decided: watch::Receiver<Option<Decision>>,
    mut applied: watch::Receiver<Option<Arc<HostPorts>>>,
) {
    let (mut node, mut annotation) = (client.node(), NodeAnnotation::new(client, ANNOTATION_SERVICE_PORTS));
    loop {
        let (decision, ports) = (decided.borrow_and_update().clone(), applied.borrow_and_update().clone());
        let observed = node.borrow_and_update().clone();
        if let Some(decision) = decision.filter(|decision| ports.as_ref() == Some(&decision.ports))
            && let Some(observed) = observed
        {
            let reports = decision.reports();
            let text = (load_balancers || !reports.0.is_empty()).then(|| reports.to_annotation());
            if !annotation.write(&observed, text.as_ref()).await {
                continue;
            }
        }
        tokio::select! {
            Ok(()) = decided.changed() => {}
            Ok(()) = applied.changed() => {}
            Ok(()) = node.changed() => {}
            else => return,
        }
    }
}
