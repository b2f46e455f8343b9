//! Chooses the context of the kubeconfig, and checks that its cluster answers.

use anyhow::{Context, Result, bail, ensure};
use kube::Client;
use kube::config::Kubeconfig;
use litek8s_client::transport;
use serde::{Deserialize, Serialize};

use crate::Options;
use crate::reply::{Cause, Failure};
use crate::upstream;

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

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    git_version: String,
}

pub(crate) async fn connect(options: &Options) -> Result<(Client, Target)> {
    let mut file = match &options.kubeconfig {
        Some(path) => {
            Kubeconfig::read_from(path).with_context(|| format!("failed to read {}", path.display()))?
        }
        None => {
            Kubeconfig::read().context("no usable kubeconfig: give --kubeconfig FILE or set KUBECONFIG")?
        }
    };
    let context = choose_context(&file, options.context.as_deref())?;
    file.current_context = Some(context.clone());
    let mut config = transport::from_kubeconfig(file)
        .await
        .with_context(|| format!("failed to use context {context:?}"))?;
    // The page repeats its requests itself, and shows a failure meanwhile.
    config.default_retry = false;
    let namespace = options.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
    ensure!(upstream::is_name(&namespace), "{namespace:?} is not the name of a namespace");
    let url = &config.cluster_url;
    let server = format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(443));
    let client = transport::client(config)?;
    let version = match upstream::get(&client, "/version").await {
        Ok(body) => serde_json::from_slice::<Version>(&body).unwrap_or_default().git_version,
        Err(Failure { cause: Cause::Forbidden, .. }) => String::new(),
        Err(Failure { message, .. }) => bail!("failed to reach {server} of context {context:?}: {message}"),
    };
    Ok((client, Target { context, server, version, namespace }))
}

fn choose_context(file: &Kubeconfig, wanted: Option<&str>) -> Result<String> {
    let names: Vec<&str> = file.contexts.iter().map(|context| context.name.as_str()).collect();
    match wanted.or(file.current_context.as_deref()).filter(|name| !name.is_empty()) {
        Some(name) if names.contains(&name) => Ok(name.to_owned()),
        Some(name) => bail!("the kubeconfig has no context {name:?}; give --context with one of {names:?}"),
        None => bail!("the kubeconfig has no current context; give --context with one of {names:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_that_does_not_exist_is_refused_with_those_that_do() {
        let mut file = Kubeconfig::from_yaml("current-context: a\ncontexts: [{name: a}, {name: b}]").unwrap();
        assert_eq!(choose_context(&file, None).unwrap(), "a");
        assert_eq!(choose_context(&file, Some("b")).unwrap(), "b");
        let error = choose_context(&file, Some("c")).unwrap_err().to_string();
        assert_eq!(error, r#"the kubeconfig has no context "c"; give --context with one of ["a", "b"]"#);
        file.current_context = None;
        assert!(choose_context(&file, None).unwrap_err().to_string().contains("no current context"));
    }
}
