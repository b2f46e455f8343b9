//! The agent's flags that concern DNS.

use std::path::PathBuf;

use crate::name;

const DOMAIN: &str = "cluster.local";
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// What the 253 characters of a name leave beside `SERVICE.NAMESPACE.svc.` with labels of 63 characters.
const MAX_DOMAIN: usize = 121;

/// How this node answers the DNS queries of its pods.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "DNS (not with --in-cluster)")]
pub struct DnsOptions {
    /// Whether this node answers its pods' DNS queries at the address of the Service kube-system/kube-dns
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub dns: bool,
    /// The DNS domain of Services and pods. Use the same value on all nodes
    #[arg(long, value_name = "DOMAIN", default_value = DOMAIN, value_parser = domain)]
    pub cluster_domain: String,
    /// The resolv.conf file with the upstream DNS servers and the search domains that pods inherit;
    /// /dev/null for none
    #[arg(long, env = "LITEK8S_RESOLV_CONF", value_name = "FILE", default_value = RESOLV_CONF)]
    pub resolv_conf: PathBuf,
}

impl Default for DnsOptions {
    fn default() -> Self {
        Self { dns: true, cluster_domain: DOMAIN.to_owned(), resolv_conf: RESOLV_CONF.into() }
    }
}

fn domain(text: &str) -> Result<String, String> {
    let domain = name::normalize(text).filter(|domain| domain.len() <= MAX_DOMAIN);
    domain.ok_or_else(|| format!("give a domain name of at most {MAX_DOMAIN} characters, such as {DOMAIN}"))
}
