//! A dry run of [`PolicyRouting::sync`], in the syntax of `ip`. It changes nothing.

use litek8s_plan::{Family, RouteKey};

use super::{Found, PolicyAction, PolicyRoute, PolicyRouting, PolicyRule, Routing, UdpPorts};
use crate::KernelError;

impl PolicyRouting {
    /// The changes of rules and routes that [`sync`](Self::sync) would make. The VXLAN link is not compared.
    ///
    /// # Errors
    /// When the rules or routes cannot be read.
    pub async fn pending(&self, desired: &Routing) -> Result<Vec<String>, KernelError> {
        let Found { routes, rules, .. } = self.read().await?;
        let protocol = u8::from(self.protocol);
        let route_line = |verb: &str, key: &RouteKey, route: Option<&PolicyRoute>| {
            let (ip, RouteKey { table, metric, .. }) = (command(key.family()), key);
            let route = route.map_or_else(|| key.to_string(), |route| route_text(key, route, self.link));
            format!("{ip} route {verb} {route} table {table} proto {protocol} metric {metric}")
        };
        let rule_line = |verb: &str, rule: &PolicyRule| {
            format!("{} rule {verb} {} protocol {protocol}", command(rule.family), rule_text(rule))
        };
        let differing = desired.routes.iter().filter_map(|(key, route)| match routes.get(key) {
            Some(Some(found)) if found == route => None,
            Some(_) => Some(route_line("replace", key, Some(route))),
            None => Some(route_line("add", key, Some(route))),
        });
        let left_over = routes.keys().filter(|key| !desired.routes.contains_key(key));
        Ok(differing
            .chain(desired.rules.difference(&rules).map(|rule| rule_line("add", rule)))
            .chain(rules.difference(&desired.rules).map(|rule| rule_line("del", rule)))
            .chain(left_over.map(|key| route_line("del", key, None)))
            .collect())
    }
}

fn command(family: Family) -> &'static str {
    if family == Family::V4 { "ip" } else { "ip -6" }
}

fn route_text(key: &RouteKey, route: &PolicyRoute, vxlan: &str) -> String {
    match route {
        PolicyRoute::Throw => format!("throw {key}"),
        PolicyRoute::Unreachable => format!("unreachable {key}"),
        PolicyRoute::Discard => format!("{key} dev {vxlan}"),
        PolicyRoute::Link(interface) => format!("{key} dev {interface}"),
        PolicyRoute::Via(router, interface) => format!("{key} via {router} dev {interface}"),
        PolicyRoute::ViaWithMtu(router, interface, mtu) => {
            format!("{key} via {router} dev {interface} mtu {mtu}")
        }
        PolicyRoute::Tunnel { vni, remote, .. } => {
            format!("{key} encap ip id {vni} dst {remote} dev {vxlan}")
        }
        PolicyRoute::OnLink(router, interfaces) => {
            let hops = interfaces.iter().map(|name| format!(" nexthop via {router} dev {name} onlink"));
            format!("{key}{}", hops.collect::<String>())
        }
    }
}

fn rule_text(rule: &PolicyRule) -> String {
    let action = match rule.action {
        PolicyAction::Lookup(table) => format!("table {table}"),
        PolicyAction::Goto(priority) => format!("goto {priority}"),
        PolicyAction::Nop => "nop".to_owned(),
        PolicyAction::Blackhole => "blackhole".to_owned(),
    };
    let words = [
        rule.from.map(|from| format!("from {from}")),
        rule.to.map(|to| format!("to {to}")),
        rule.input.as_ref().map(|input| format!("iif {input}")),
        (rule.mask != 0).then(|| format!("fwmark {:#x}/{:#x}", rule.mark, rule.mask)),
        rule.vni.map(|vni| format!("tun_id {vni}")),
        rule.udp.map(|ports| match ports {
            UdpPorts::Source(first, last) => format!("ipproto udp sport {first}-{last}"),
            UdpPorts::Destination(first, last) => format!("ipproto udp dport {first}-{last}"),
        }),
        rule.ignores_default.then(|| "suppress_prefixlength 0".to_owned()),
        Some(format!("{action} priority {}", rule.priority)),
    ];
    words.into_iter().flatten().collect::<Vec<_>>().join(" ")
}
