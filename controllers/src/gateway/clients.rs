//! What holds for the clients of a gateway, from the agents' reports. Pure.
//!
//! # Reasons: VipGateway
//!
//! - `FromFirstPacket`: No client starts before its rules are in place, even after a boot without a server.
//! - `AfterAgentStart`: The chart's agents enforce the gateway from the moment they start.
//! - `Bypassed`: Some traffic can avoid the gateway, such as that of a client with `hostNetwork`.
//! - `AgentOutdated`: A node's agent is too old, and ignores `clients`.
//! - `NamespaceMissing`: A namespace in `clients` does not exist.
//! - `SelectsItself`: `clients` matches a gateway pod, which is not treated as a client.
//! - `ClientsImpaired`: Something has failed for the clients, but no traffic leaks.

use litek8s_crds::{ClientsOnNode, GatewayOnNode};

use super::inputs::{Gateway, Inputs};
use crate::runtime::{Verdict, few};

impl Inputs {
    /// How many pods the nodes count as clients.
    pub(super) fn count(&self, gateway: &str) -> usize {
        self.on_nodes(gateway).fold(0, |sum, (_, clients)| sum.saturating_add(clients.count))
    }

    /// The condition `Enforced`; `None` for a gateway without clients.
    pub(super) fn enforced(&self, gateway: &str) -> Option<Verdict> {
        let Gateway { spec, generation, .. } = self.gateways.iter().find(|one| one.name == gateway)?;
        spec.clients.as_ref()?;
        let nodes = |test: &dyn Fn(Option<&GatewayOnNode>) -> bool| -> Vec<String> {
            self.reports(gateway).filter(|(_, report)| test(*report)).map(|(node, _)| node.clone()).collect()
        };
        let bypassed = self.texts(gateway, |clients| clients.bypass.as_ref());
        let outdated = nodes(&|report| report.is_some_and(|report| report.clients.is_none()));
        let pending = nodes(&|report| {
            report
                .and_then(|report| report.clients.as_ref())
                .is_none_or(|clients| clients.generation != *generation)
        });
        let holds = format!(
            "the selected pods ({}) can reach the destination only through the gateway",
            self.count(gateway)
        );
        Some(if let Some(verdict) = &self.bypassed {
            verdict.clone()
        } else if !bypassed.is_empty() {
            Verdict::new(false, "Bypassed", few(&bypassed))
        } else if !outdated.is_empty() {
            let message = format!("the agents on {} ignore spec.clients; upgrade them", few(&outdated));
            Verdict::new(false, "AgentOutdated", message)
        } else if !pending.is_empty() {
            let message = format!(
                "spec.clients may not be enforced yet on {}, because no agent has confirmed it; check \
                 that the litek8s agent is running on each of these nodes",
                few(&pending)
            );
            Verdict::new(false, "Pending", message)
        } else if self.on_nodes(gateway).any(|(_, clients)| clients.beside_kubelet) {
            let message = format!(
                "{holds}, from their first packet. On a new or rebooted node, a kubelet can start a pod before the \
                 agent knows its address, unless an init container waits for the DNS name vipgateway"
            );
            Verdict::new(true, "AfterAgentStart", message)
        } else {
            Verdict::new(
                true,
                "FromFirstPacket",
                format!("{holds}, from their first packet and after a boot"),
            )
        })
    }

    /// The condition `Degraded`, if something about the clients makes it True.
    pub(super) fn degraded(&self, gateway: &Gateway) -> Option<Verdict> {
        let spec = &gateway.spec;
        let clients = spec.clients.as_ref()?;
        let mut missing = clients.namespaces.clone();
        missing.retain(|name| self.namespaces.as_ref().is_some_and(|all| !all.contains(name)));
        if !missing.is_empty() {
            let message = format!(
                "spec.clients names namespaces that do not exist ({}), so the intended pods may bypass \
                 the gateway; correct the names, or create the namespaces",
                few(&missing)
            );
            return Some(Verdict::new(true, "NamespaceMissing", message));
        }
        let own = self.pods.iter().find(|pod| {
            spec.is_gateway_pod(&pod.namespace, &pod.labels) && clients.selects(&pod.namespace, &pod.labels)
        });
        if let Some(pod) = own {
            let message = format!(
                "spec.clients selects the gateway's own pod {}/{}, which is ignored as a client; narrow \
                 the selector",
                pod.namespace, pod.name
            );
            return Some(Verdict::new(true, "SelectsItself", message));
        }
        let impaired = self.texts(&gateway.name, |clients| clients.impaired.as_ref());
        (!impaired.is_empty()).then(|| Verdict::new(true, "ClientsImpaired", few(&impaired)))
    }

    /// What each Node's agent reports about a gateway.
    fn reports<'a>(
        &'a self,
        gateway: &'a str,
    ) -> impl Iterator<Item = (&'a String, Option<&'a GatewayOnNode>)> {
        self.nodes
            .iter()
            .map(move |node| (node, self.agent(node).and_then(|agent| agent.gateways.get(gateway))))
    }

    fn on_nodes<'a>(&'a self, gateway: &'a str) -> impl Iterator<Item = (&'a String, &'a ClientsOnNode)> {
        self.reports(gateway).filter_map(|(node, report)| Some((node, report?.clients.as_ref()?)))
    }

    fn texts(&self, gateway: &str, text: fn(&ClientsOnNode) -> Option<&String>) -> Vec<String> {
        self.on_nodes(gateway)
            .filter_map(|(node, clients)| Some(format!("{node}: {}", text(clients)?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::gateway::inputs::Objects;

    #[test]
    fn the_weakest_node_decides_what_is_claimed() {
        let spec = json!({"destinationCIDR": "0.0.0.0/0", "routeTable": 200, "routingPriority": 100,
            "podSelector": {"matchLabels": {"app": "vpn"}}, "clients": {"namespaces": ["media"]}});
        let good = json!({"g": {"clients": {"generation": 2}}});
        for (report, holds, reason) in [
            (good.clone(), true, "FromFirstPacket"),
            (json!({"g": {"clients": {"generation": 2, "besideKubelet": true}}}), true, "AfterAgentStart"),
            (json!({"g": {"clients": {"generation": 1}}}), false, "Pending"),
            (json!({}), false, "Pending"),
            (json!({"g": {"refused": "overlaps lo 127.0.0.1/8"}}), false, "AgentOutdated"),
            (json!({"g": {"clients": {"generation": 2, "bypass": "why"}}}), false, "Bypassed"),
        ] {
            let gateway = json!({"metadata": {"name": "g", "generation": 2}, "spec": spec});
            let objects = Objects {
                gateways: vec![from_value(gateway).unwrap()],
                nodes: vec!["n1".into(), "n2".into()],
                reports: from_value(json!({"n1": good, "n2": report})).unwrap(),
                ..Objects::default()
            };
            let verdict = Inputs::read(&objects, "us", &Default::default()).enforced("g").unwrap();
            assert_eq!((verdict.good, &*verdict.reason), (holds, reason));
            assert!(holds || verdict.message.contains("n2"), "{verdict}");
        }
    }
}
