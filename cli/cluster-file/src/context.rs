//! Adds the cluster to the owner's kubeconfig, at an address that answers from this computer.

use std::path::Path;

use anyhow::{Context, Result};
use litek8s_daemon::{errln, outln};

use crate::api::{self, Api};
use crate::survey::Survey;

/// `except` is a server that is leaving. With `select`, the context becomes the current one.
pub(crate) async fn merge(
    survey: &Survey<'_>,
    api: &Api,
    path: Option<&Path>,
    except: Option<usize>,
    select: bool,
) -> Result<()> {
    let port = api::local_address(&api.facts).port();
    let vip = api
        .facts
        .server_setting("api-vip")
        .and_then(|vips| vips.split(',').next())
        .filter(|it| *it != "none");
    let servers =
        survey.file.servers().filter(|&index| Some(index) != except && survey.facts[index].is_some());
    let mut working = None;
    for address in vip.into_iter().chain(servers.map(|index| survey.addresses[index].as_str())) {
        if api.answers_at(address, port).await {
            working = Some(address);
            break;
        }
    }
    let (name, url) = (&survey.file.name, api::url(working.unwrap_or(&survey.addresses[api.index]), port));
    let path = path.map_or_else(litek8s_command::contexts::default_path, |path| Ok(path.to_owned()))?;
    litek8s_command::contexts::merge_text(&api.kubeconfig, &url, &path, name, select).with_context(|| {
        format!("failed to add the context {name}; `name` in the cluster file chooses another")
    })?;
    outln!("The context {name} in {} points at {url}.", path.display());
    if working.is_none() {
        errln!(
            "warning: the API does not answer this computer at {url}, so kubectl will not work from here. Open TCP \
             port {port} on {}, or set its `address` to one that this computer reaches",
            api.host.name
        );
    }
    Ok(())
}
