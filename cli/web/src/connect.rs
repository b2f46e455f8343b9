//! Chooses the context of the kubeconfig, and checks that its cluster answers.

use anyhow::{Result, ensure};
use kube::Client;
use litek8s_client::transport;
use litek8s_doctor::inspect::request;
use serde::Serialize;

use crate::Options;

/// What the page shows.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Target {
    pub(crate) context: String,
    /// The host and port of the API.
    pub(crate) server: String,
    /// The server's `gitVersion`; empty if the user may not read it.
    pub(crate) version: String,
    /// Where namespaced kinds are listed if they may not be listed everywhere.
    pub(crate) namespace: String,
}

pub(crate) async fn connect(options: &Options) -> Result<(Client, Target)> {
    let (context, mut config) = options.client.named_config().await?;
    // The page repeats its requests itself, and shows a failure meanwhile.
    config.default_retry = false;
    let namespace = options.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
    config.default_namespace.clone_from(&namespace);
    ensure!(litek8s_command::is_name(&namespace), "{namespace:?} is not the name of a namespace");
    let url = &config.cluster_url;
    let server = format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(443));
    let client = transport::command_client(config)?;
    let version = match request::version(&client).await {
        Ok(version) => version,
        Err(failure) if failure.code == Some(403) => String::new(),
        Err(failure) => {
            let message = format!("failed to reach {server} of context {context:?}: {failure}");
            return Err(litek8s_command::failure(failure.code, message));
        }
    };
    Ok((client, Target { context, server, version, namespace }))
}
