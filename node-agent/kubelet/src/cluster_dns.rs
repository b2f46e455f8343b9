//! Where the cluster's DNS is, which a container must know before it starts.

use std::net::IpAddr;
use std::path::PathBuf;

use tokio::sync::watch;

use crate::objects::{FetchError, REQUEST_TIMEOUT};

/// What goes into the `resolv.conf` of pods.
#[derive(Debug, Clone)]
pub struct ClusterDns {
    /// The cluster's zone, such as `cluster.local`.
    pub domain: String,
    /// At most one of each family. `None` until they are known; empty if the cluster has no DNS.
    pub name_servers: watch::Receiver<Option<Vec<IpAddr>>>,
    /// The host's `resolv.conf`.
    pub resolv_conf: PathBuf,
}

impl ClusterDns {
    /// The name server of a pod with these addresses. It gets only one: all lead to the same place, and musl asks all.
    pub(crate) async fn name_server(&self, pod_ips: &[IpAddr]) -> Result<Option<IpAddr>, FetchError> {
        let mut receiver = self.name_servers.clone();
        let known = async { receiver.wait_for(Option::is_some).await.ok()?.clone() };
        let servers = tokio::time::timeout(REQUEST_TIMEOUT, known).await.ok().flatten();
        let servers = servers.ok_or_else(|| FetchError::timeout("service \"kube-dns\""))?;
        let reachable = |server: &&IpAddr| pod_ips.iter().any(|own| own.is_ipv4() == server.is_ipv4());
        Ok(servers.iter().find(reachable).or(servers.first()).copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_container_waits_for_the_name_server_of_its_family_but_not_for_ever() {
        let (sender, name_servers) = watch::channel(None);
        let dns = ClusterDns { domain: String::new(), name_servers, resolv_conf: PathBuf::new() };
        let [pod, six, four] =
            ["10.42.0.2", "fd00::a", "10.43.0.10"].map(|text| text.parse::<IpAddr>().unwrap());
        let pod = [pod];
        assert!(dns.name_server(&pod).await.unwrap_err().to_string().contains("kube-dns"));
        let later = async {
            tokio::time::sleep(REQUEST_TIMEOUT / 2).await;
            sender.send_replace(Some(vec![six, four]));
        };
        assert_eq!(tokio::join!(dns.name_server(&pod), later).0, Ok(Some(four)));
        sender.send_replace(Some(Vec::new()));
        assert_eq!(dns.name_server(&pod).await, Ok(None));
    }
}
