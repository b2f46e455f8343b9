//! Finds servers whose addresses have changed. The mesh follows a machine that moves, so a server that is also a node
//! can still be asked for the list of servers at its address in the mesh.
//!
//! Nothing else is sent there: the agent's connection to the API must not depend on the mesh that it configures.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use litek8s_daemon::servers::{ServerUrl, Told};

use super::{Credentials, list_within};
use crate::servers::LOST;
use crate::transport;

/// A name in the certificate of every server. Its address in the mesh is usually not in there.
const SERVER_NAME: &str = "kubernetes.default.svc";

impl Credentials {
    /// Adds the servers that the first answer in the mesh lists to the known ones.
    pub(super) async fn look_up_servers(&self) {
        let asked = self.servers.lookup_urls().into_iter().map(|url| self.ask_in_mesh(url));
        let mut answers = asked.collect::<FuturesUnordered<_>>();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(told) if self.servers.is_former(&told) => {}
                Ok(told) => {
                    if self.servers.learn(told) {
                        tracing::info!("learned the servers' present addresses through the mesh");
                    }
                    return;
                }
                Err(error) => tracing::debug!(error = format!("{error:#}"), "no list of servers in the mesh"),
            }
        }
    }

    /// The request has no client certificate, because that may have expired.
    async fn ask_in_mesh(&self, url: ServerUrl) -> anyhow::Result<Told> {
        let mut config = self.anonymous(&url)?;
        config.tls_server_name = Some(SERVER_NAME.to_owned());
        let client = transport::client(config)?;
        Ok(list_within(&client, self.servers.latency.limit(false, LOST)).await?.0)
    }
}
