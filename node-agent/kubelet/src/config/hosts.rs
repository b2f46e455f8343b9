//! A pod's host name and its `/etc/hosts`.

use k8s_openapi::api::core::v1::Pod;

use super::{PodContext, namespace, pod_spec};

/// The longest DNS label.
const MAX_LABEL: usize = 63;
/// `HOST_NAME_MAX`.
const MAX_HOSTNAME: usize = 64;

const LOCALHOST: &str = "\
127.0.0.1\tlocalhost
::1\tlocalhost ip6-localhost ip6-loopback
fe00::0\tip6-localnet
fe00::0\tip6-mcastprefix
fe00::1\tip6-allnodes
fe00::2\tip6-allrouters
";

/// The pod's short name, and its full one if it has a `subdomain`.
fn names(pod: &Pod, context: &PodContext) -> (String, Option<String>) {
    let spec = pod_spec(pod);
    let given = |name: &Option<String>| name.clone().filter(|name| !name.is_empty());
    if let Some(name) = given(&spec.hostname_override) {
        return (name, None);
    }
    let name = given(&spec.hostname).or_else(|| given(&pod.metadata.name)).unwrap_or_default();
    let name = name[..name.floor_char_boundary(MAX_LABEL)].trim_end_matches(['-', '.']).to_owned();
    let full = given(&spec.subdomain)
        .map(|subdomain| format!("{name}.{subdomain}.{}.svc.{}", namespace(pod), context.cluster_domain));
    (name, full)
}

/// What `hostname` prints in the pod. With `hostNetwork` that is the host's.
pub(super) fn kernel_hostname(pod: &Pod, context: &PodContext) -> Result<String, String> {
    let spec = pod_spec(pod);
    if spec.host_network == Some(true) {
        return Ok(rustix::system::uname().nodename().to_string_lossy().into_owned());
    }
    let (short, full) = names(pod, context);
    match full.filter(|_| spec.set_hostname_as_fqdn == Some(true)) {
        Some(full) if full.len() > MAX_HOSTNAME => Err(format!(
            "failed to construct FQDN from pod hostname and cluster domain, FQDN {full} is too long \
             ({MAX_HOSTNAME} characters is the max, {} characters requested)",
            full.len()
        )),
        full => Ok(full.unwrap_or(short)),
    }
}

/// The pod's `/etc/hosts`. That of the host, `of_host`, is the start of it with `hostNetwork`.
pub(super) fn hosts_file(pod: &Pod, context: &PodContext, of_host: &str) -> String {
    let spec = pod_spec(pod);
    let mut text = if spec.host_network == Some(true) {
        format!("# Kubernetes-managed hosts file (host network).\n{of_host}")
    } else {
        let (short, full) = names(pod, context);
        let names = full.map_or(short.clone(), |full| format!("{full}\t{short}"));
        let own: String = context.pod_ips.iter().map(|address| format!("{address}\t{names}\n")).collect();
        format!("# Kubernetes-managed hosts file.\n{LOCALHOST}{own}")
    };
    for (index, alias) in spec.host_aliases.iter().flatten().enumerate() {
        if index == 0 {
            text += "\n# Entries added by HostAliases.\n";
        }
        text += &format!("{}\t{}\n", alias.ip, alias.hostnames.as_deref().unwrap_or_default().join("\t"));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::{context, pod};

    #[test]
    fn the_host_name_is_a_label_unless_the_pod_asks_for_more() {
        let long = format!("{}-tail", "a".repeat(62));
        let cases = [
            (json!({"hostname": "db-0", "subdomain": "db"}), "db-0"),
            (json!({"subdomain": "db", "setHostnameAsFQDN": true}), "web.db.ns.svc.cluster.local"),
            (json!({"hostname": "a", "hostnameOverride": "mail.example.org"}), "mail.example.org"),
            (json!({"hostname": long}), &long[..62]),
        ];
        for (spec, name) in cases {
            assert_eq!(kernel_hostname(&pod(spec), &context()).unwrap(), name);
        }
        let too_long = pod(json!({"hostname": long, "subdomain": "db", "setHostnameAsFQDN": true}));
        assert!(kernel_hostname(&too_long, &context()).unwrap_err().contains("64 characters is the max"));
    }

    #[test]
    fn the_hosts_file_has_every_address_and_the_aliases() {
        let aliases = json!([{"ip": "192.0.2.9", "hostnames": ["foo", "bar"]}]);
        let text = hosts_file(&pod(json!({"subdomain": "db", "hostAliases": aliases})), &context(), "unused");
        let own = "10.42.0.2\tweb.db.ns.svc.cluster.local\tweb\nfd00::2\tweb.db.ns.svc.cluster.local\tweb\n";
        let added = "\n# Entries added by HostAliases.\n192.0.2.9\tfoo\tbar\n";
        assert_eq!(text, format!("# Kubernetes-managed hosts file.\n{LOCALHOST}{own}{added}"));

        let text =
            hosts_file(&pod(json!({"hostNetwork": true, "hostAliases": aliases})), &context(), "::1 me");
        assert_eq!(text, format!("# Kubernetes-managed hosts file (host network).\n::1 me{added}"));
    }
}
