//! Chooses the context of the kubeconfig, and checks that its cluster answers.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use kube::Client;
use kube::config::Kubeconfig;
use litek8s_client::transport;
use litek8s_command::ClientArgs;
use litek8s_doctor::inspect::request;
use serde::Serialize;

use crate::Options;

/// What the page shows.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Target {
    pub(crate) context: String,
    /// The files that a command in another terminal must be given to find the context: none for `~/.kube/config`.
    /// `None` if there is no such context, because this runs as a pod's ServiceAccount.
    pub(crate) kubeconfigs: Option<Vec<String>>,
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
    let kubeconfigs = kubeconfigs(&options.client, &context);
    Ok((client, Target { context, kubeconfigs, server, version, namespace }))
}

fn kubeconfigs(args: &ClientArgs, context: &str) -> Option<Vec<String>> {
    let has_context = |path: &PathBuf| {
        Kubeconfig::read_from(path).is_ok_and(|file| file.contexts.iter().any(|one| one.name == context))
    };
    let own = std::env::home_dir().map(|home| home.join(".kube").join("config"));
    let files = match (&args.kubeconfig, std::env::var_os("KUBECONFIG").filter(|paths| !paths.is_empty())) {
        // It may be a pipe, which cannot be read again.
        (Some(file), _) => vec![file.clone()],
        (None, Some(paths)) => {
            let files = Vec::from_iter(std::env::split_paths(&paths).filter(|path| path.exists()));
            files.iter().any(has_context).then_some(files)?
        }
        (None, None) if own.as_ref().is_some_and(has_context) => Vec::new(),
        (None, None) => {
            vec![ClientArgs::of_own_server().into_iter().filter_map(|it| it.kubeconfig).find(has_context)?]
        }
    };
    let absolute = |file: PathBuf| std::path::absolute(&file).unwrap_or(file).to_string_lossy().into_owned();
    Some(files.into_iter().map(absolute).collect())
}
