//! Finds a search domain of the host that has a wildcard record. With `ndots:5`, a pod tries each search domain before
//! the name itself, so nearly every outside name then leads to the wildcard's address. The host itself is not affected.

use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use litek8s_crds::ProbeFailure;
use tokio::time::timeout;

use super::{dns, exchange};

/// A name that nobody has (RFC 2606), so only a wildcard answers for it below a search domain.
const UNUSED_NAME: &str = "litek8s-probe.invalid";
/// A domain whose servers are silent has no wildcard, and must not delay the other probes for long.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the cluster's DNS at `server`.
pub(super) async fn find_wildcard(server: SocketAddr, domains: &[String]) -> Option<ProbeFailure> {
    let answers = join_all(domains.iter().map(|domain| async move {
        let name = format!("{UNUSED_NAME}.{domain}");
        timeout(TIMEOUT, exchange::ask(server, &name, dns::TYPE_A, None)).await == Ok(Ok(true))
    }));
    let (domain, _) = domains.iter().zip(answers.await).find(|(_, has_wildcard)| *has_wildcard)?;
    Some(ProbeFailure::Failed(format!(
        "the node's search domain {domain} has a wildcard record, so a pod that asks for www.example.org gets \
         the address of www.example.org.{domain}. Remove that search domain, or give the agent a \
         --resolv-conf without it"
    )))
}

#[cfg(test)]
mod tests {
    use tokio::net::UdpSocket;

    use super::*;

    #[tokio::test]
    async fn only_a_domain_with_records_for_any_name_is_reported() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let server = socket.local_addr().unwrap();
        // The first letter of the domain chooses the response: records, none, or NXDOMAIN.
        tokio::spawn(async move {
            let mut packet = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut packet).await {
                let letter = packet[14 + UNUSED_NAME.len()];
                (packet[3], packet[7]) = (if letter == b'n' { 3 } else { 0 }, (letter == b'w').into());
                socket.send_to(&packet[..length], client).await.unwrap();
            }
        });
        let domains = ["none.example", "empty.example", "wild.example"].map(str::to_owned);
        assert_eq!(find_wildcard(server, &domains[..2]).await, None);
        let failure = find_wildcard(server, &domains).await.unwrap().to_string();
        assert!(failure.starts_with("the node's search domain wild.example has"), "{failure}");
    }
}
