//! The variables by which a container finds Services without DNS.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Service, ServicePort};

use crate::pod::{Variables, namespace, pod_spec};

/// The variables of `default/kubernetes`, and with `enableServiceLinks` those of the pod's namespace.
pub(super) fn variables(pod: &Pod, services: &[Arc<Service>]) -> Variables {
    let links = pod_spec(pod).enable_service_links.unwrap_or(true);
    let mut chosen = BTreeMap::new();
    for service in services {
        let (Some(name), Some(spec)) = (service.metadata.name.as_deref(), &service.spec) else { continue };
        let Some(address) = spec.cluster_ip.as_ref().and_then(|ip| ip.parse().ok()) else { continue };
        let link = (address, spec.ports.as_deref().unwrap_or_default());
        let home = service.metadata.namespace.as_deref();
        if links && home == Some(namespace(pod)) {
            chosen.insert(name, link);
        } else if (home, name) == (Some("default"), "kubernetes") {
            chosen.entry(name).or_insert(link);
        }
    }
    let mut variables = Variables::new();
    for (name, (address, ports)) in chosen {
        add_service(&mut variables, name, address, ports);
    }
    variables
}

fn add_service(variables: &mut Variables, name: &str, address: IpAddr, ports: &[ServicePort]) {
    let mut set = |suffix: &str, value: String| {
        variables.insert(format!("{name}_{suffix}").replace('-', "_").to_uppercase(), value);
    };
    let host = if address.is_ipv6() { format!("[{address}]") } else { address.to_string() };
    set("SERVICE_HOST", address.to_string());
    for (index, port) in ports.iter().enumerate() {
        let (number, protocol) = (port.port, port.protocol.as_deref().unwrap_or("TCP").to_lowercase());
        let url = format!("{protocol}://{host}:{number}");
        if index == 0 {
            set("SERVICE_PORT", number.to_string());
            set("PORT", url.clone());
        }
        if let Some(name) = port.name.as_deref().filter(|name| !name.is_empty()) {
            set(&format!("SERVICE_PORT_{name}"), number.to_string());
        }
        let prefix = format!("PORT_{number}_{protocol}");
        set(&prefix, url);
        set(&format!("{prefix}_PORT"), number.to_string());
        set(&format!("{prefix}_ADDR"), address.to_string());
        set(&format!("{prefix}_PROTO"), protocol);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::{parse, pod};

    fn services() -> Vec<Arc<Service>> {
        let all = [
            ("default", "kubernetes", "10.43.0.1"),
            ("ns", "foo-db", "fd00::5"),
            ("ns", "headless", "None"),
            ("other", "far", "10.43.0.7"),
        ];
        let service = |(namespace, name, ip)| {
            let spec = json!({"clusterIP": ip, "ports": [{"port": 443, "name": "a-b"}]});
            Arc::new(parse(json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec})))
        };
        all.map(service).into()
    }

    #[test]
    fn without_links_only_the_api_is_named() {
        let found = variables(&pod(json!({"enableServiceLinks": false})), &services());
        let lines: Vec<_> = found.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let expected = [
            "KUBERNETES_PORT=tcp://10.43.0.1:443",
            "KUBERNETES_PORT_443_TCP=tcp://10.43.0.1:443",
            "KUBERNETES_PORT_443_TCP_ADDR=10.43.0.1",
            "KUBERNETES_PORT_443_TCP_PORT=443",
            "KUBERNETES_PORT_443_TCP_PROTO=tcp",
            "KUBERNETES_SERVICE_HOST=10.43.0.1",
            "KUBERNETES_SERVICE_PORT=443",
            "KUBERNETES_SERVICE_PORT_A_B=443",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn links_are_the_services_of_the_namespace_that_have_an_address() {
        let found = variables(&pod(json!({})), &services());
        let hosts: Vec<_> = found.keys().filter(|name| name.ends_with("_HOST")).collect();
        assert_eq!(hosts, ["FOO_DB_SERVICE_HOST", "KUBERNETES_SERVICE_HOST"]);
        assert_eq!(found["FOO_DB_PORT"], "tcp://[fd00::5]:443");
    }
}
