//! One further interface of one pod: a definition's plugins with the pod's choices. Pure.

use std::net::IpAddr;

use aws_lc_rs::digest::{SHA256, digest};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::DynamicObject;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::definition;
use crate::error::{AttachmentError, Result};
use crate::selection::{Selection, mac_text};

/// Relative to the pod's directory, in which plugins run. An absolute path could be too long for a socket.
pub(crate) const DHCP_SOCKET: &str = "dhcp.sock";
/// For the files of host-local and tuning, which last as long as one sandbox.
pub(crate) const PLUGIN_DATA: &str = "plugins";

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Attachment {
    /// The definition, as `NAMESPACE/NAME`.
    pub(crate) network: String,
    pub(crate) interface: String,
    pub(crate) container_id: String,
    /// `CNI_ARGS`
    pub(crate) arguments: String,
    pub(crate) plugins: Vec<Value>,
    /// What the interface must get: the pod's choice, or that of host-local.
    pub(crate) ips: Vec<String>,
    /// The pod's choice, or empty.
    pub(crate) mac: String,
    /// Of the last sandbox that got the interface: its index there, and the plugins' result.
    pub(crate) index: Option<u32>,
    pub(crate) result: Value,
}

impl Attachment {
    pub(crate) fn new(pod: &Pod, selection: Selection, definition: &DynamicObject) -> Result<Self> {
        let (namespace, name) = (pod.namespace().unwrap_or_default(), pod.name_any());
        let (uid, network) = (pod.uid().unwrap_or_default(), selection.network());
        definition::check_grant(definition, &namespace)?;
        let mut plugins = definition::plugins(definition).map_err(AttachmentError::Config)?;
        let Selection { interface, ips, mac, .. } = selection;
        // The definition's UID tells apart two clusters on one LAN.
        let seed = format!("{}/{namespace}/{name}/{interface}", definition.uid().unwrap_or_default());
        let derived = format!("02:{}", mac_text(&digest(&SHA256, seed.as_bytes()).as_ref()[..5]));
        let configured = plugins.iter().rev().find_map(|plugin| plugin["mac"].as_str()).unwrap_or_default();
        let stable = [mac.as_str(), configured].into_iter().find(|one| !one.is_empty());
        let stable = stable.map_or(derived, str::to_owned);
        for plugin in &mut plugins {
            // In the mode passthru, a new address would also be the parent's.
            let shares_mac = plugin["type"] == "ipvlan" || plugin["mode"] == "passthru";
            if shares_mac && !mac.is_empty() {
                return Err(AttachmentError::NotSelectable(
                    "mac: the interface shares the MAC address of its parent interface",
                ));
            }
            let creates = plugin["type"] == "macvlan" || plugin["type"] == "bridge";
            let can_set = plugin["type"] == "tuning" || plugin["capabilities"]["mac"] == true;
            if (creates && !shares_mac) || (can_set && !mac.is_empty()) {
                plugin["runtimeConfig"]["mac"] = json!(stable);
            }
            use_pod_directory(plugin);
        }
        let uses_dhcp = plugins.iter().any(|plugin| plugin["ipam"]["type"] == "dhcp");
        if uses_dhcp && !ips.is_empty() {
            return Err(AttachmentError::NotSelectable(
                "ips with DHCP: reserve an address for its MAC address on the DHCP server",
            ));
        }
        let arguments =
            format!("IgnoreUnknown=true;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name};K8S_POD_UID={uid}");
        // DHCP's client identifier is made of it, so a pod with its predecessor's MAC is the same client.
        let container_id = if uses_dhcp { stable.replace(':', "") } else { uid };
        Ok(Self {
            network,
            interface,
            container_id,
            arguments,
            plugins,
            ips,
            mac,
            index: None,
            result: Value::Null,
        })
    }

    /// Takes over what the pod had from the same addressing.
    pub(crate) fn inherit(&mut self, earlier: &Self) {
        let addressing = |one: &Self| -> Vec<Value> {
            one.plugins.iter().map(|it| it["ipam"].clone()).filter(Value::is_object).collect()
        };
        if (&self.network, &self.interface) == (&earlier.network, &earlier.interface)
            && addressing(self) == addressing(earlier)
        {
            self.ips.clone_from(&earlier.ips);
            self.result.clone_from(&earlier.result);
        }
    }

    /// The plugin that gets its addresses from this IPAM plugin.
    pub(crate) fn with_ipam(&self, name: &str) -> Option<&Value> {
        self.plugins.iter().find(|plugin| plugin["ipam"]["type"] == name)
    }

    pub(crate) fn has_plugin(&self, name: &str) -> bool {
        self.plugins.iter().any(|plugin| plugin["type"] == name)
    }

    /// The destinations of the routes that the plugins have added, except for default routes.
    pub(crate) fn routed_networks(&self) -> impl Iterator<Item = IpNet> {
        let all = items(&self.result["routes"]).filter_map(|route| network(&route["dst"]));
        all.filter(|destination| destination.prefix_len() > 0)
    }

    /// The routers that the plugins have reported: first those of default routes, then those of addresses.
    pub(crate) fn routers(&self) -> impl Iterator<Item = IpAddr> {
        let is_default = |route: &&Value| network(&route["dst"]).is_some_and(|all| all.prefix_len() == 0);
        let of_routes = items(&self.result["routes"]).filter(is_default).map(|route| &route["gw"]);
        let of_addresses = items(&self.result["ips"]).map(|ip| &ip["gateway"]);
        of_routes.chain(of_addresses).filter_map(|router| router.as_str()?.parse().ok())
    }

    /// The node's interface that the first plugin needs.
    pub(crate) fn parent(&self) -> Option<&str> {
        let first = self.plugins.first()?;
        match first["type"].as_str()? {
            // The plugin would create a missing bridge, which leads nowhere and which nobody removes.
            "bridge" => Some(first["bridge"].as_str().unwrap_or("cni0")),
            _ if first["linkInContainer"] == true => None,
            _ => first["master"].as_str().filter(|master| !master.is_empty()),
        }
    }

    /// What one of the plugins reads on its standard input.
    pub(crate) fn input(&self, plugin: &Value, previous: &Value) -> Value {
        let mut input = plugin.clone();
        if !self.ips.is_empty() && (plugin["ipam"].is_object() || plugin["capabilities"]["ips"] == true) {
            input["runtimeConfig"]["ips"] = json!(self.ips);
        }
        if !previous.is_null() {
            input["prevResult"] = previous.clone();
        }
        input
    }

    /// For a pod with IPv6 on `eth0`. The kernel would spread its traffic over both default routes, also that to
    /// Services, and sbr would not move the second.
    pub(crate) fn remove_ipv6_default_route(&mut self) {
        let lists = self.plugins.iter_mut().filter_map(|one| one.pointer_mut("/ipam/routes")?.as_array_mut());
        for routes in lists {
            routes.retain(
                |route| !matches!(network(&route["dst"]), Some(IpNet::V6(all)) if all.prefix_len() == 0),
            );
        }
    }
}

fn use_pod_directory(plugin: &mut Value) {
    if plugin["type"] == "tuning" {
        plugin["dataDir"] = json!(PLUGIN_DATA);
    }
    if plugin["ipam"]["type"] == "host-local" {
        plugin["ipam"]["dataDir"] = json!(PLUGIN_DATA);
    }
    if plugin["ipam"]["type"] == "dhcp" {
        plugin["ipam"]["daemonSocketPath"] = json!(DHCP_SOCKET);
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn network(value: &Value) -> Option<IpNet> {
    value.as_str()?.parse().ok()
}

/// The addresses in a plugin's result.
pub(crate) fn addresses(result: &Value) -> Vec<IpNet> {
    items(&result["ips"]).filter_map(|ip| network(&ip["address"])).collect()
}
