//! Adds interfaces to one sandbox, checks the plugins' work in the kernel, and removes them.

use litek8s_kernel::{KernelError, Links, Netns};
use serde_json::{Value, json};

use crate::attachment::{Attachment, PLUGIN_DATA};
use crate::error::{AttachmentError, Result};
use crate::plugin::Plugins;
use crate::selection::{address, mac_text};
use crate::{definition, dhcp};

pub(crate) fn links(plugins: &Plugins) -> Result<Links> {
    Ok(Links::open(&Netns::at(&plugins.netns_path())?)?)
}

/// Finds what the node lacks, before anything is changed.
pub(crate) async fn check_node(plugins: &Plugins, attachment: &Attachment) -> Result<()> {
    definition::types(&attachment.plugins).iter().try_for_each(|name| plugins.command(name).map(drop))?;
    let Some(parent) = attachment.parent() else { return Ok(()) };
    let links = Links::open(&Netns::current()?)?;
    match links.get(parent).await {
        Ok(_) => Ok(()),
        Err(KernelError::NoLink(name)) => Err(AttachmentError::NoParent(name)),
        Err(error) => Err(error.into()),
    }
}

pub(crate) async fn add(plugins: &Plugins, attachment: &mut Attachment) -> Result<()> {
    let mut result = Value::Null;
    for plugin in &attachment.plugins {
        let input = attachment.input(plugin, &result);
        result = match plugins.add(plugin["type"].as_str().unwrap_or_default(), attachment, &input).await {
            Err(error) if plugin["ipam"]["type"] == "dhcp" && dhcp::is_unanswered(&error) => {
                return Err(AttachmentError::NoLease(Box::new(error)));
            }
            other => other?,
        };
    }
    let links = links(plugins)?;
    let (link, present) =
        (links.get(&attachment.interface).await?, links.addresses(&attachment.interface).await?);
    for wanted in &attachment.ips {
        if present.iter().all(|one| Some(one.addr()) != address(wanted)) {
            return Err(AttachmentError::NotAssigned(format!("the address {wanted}")));
        }
    }
    if !attachment.mac.is_empty() && mac_text(&link.mac.unwrap_or_default()) != attachment.mac {
        return Err(AttachmentError::NotAssigned(format!("the MAC {}", attachment.mac)));
    }
    // Plugins put a default route, such as that of a DHCP server, before the one that leads to Services.
    if links.addresses("eth0").await?.iter().any(|address| address.addr().is_ipv4()) {
        links.delete_default_routes(&link).await?;
    }
    (attachment.index, attachment.result) = (Some(link.index), result);
    Ok(())
}

/// Releases no DHCP lease. It goes on after a plugin's failure, which would otherwise keep the pod for ever.
pub(crate) async fn remove(plugins: &Plugins, all: &[Attachment]) {
    dhcp::stop(plugins).await;
    for attachment in all.iter().rev() {
        for plugin in attachment.plugins.iter().rev() {
            let mut input = attachment.input(plugin, &attachment.result);
            if plugin["ipam"]["type"] == "dhcp" {
                // Without its daemon it would fail. This one has nothing to release.
                input["ipam"] = json!({"type": "static"});
            }
            let deleted =
                plugins.delete(plugin["type"].as_str().unwrap_or_default(), attachment, &input).await;
            // Some plugins fail when there is nothing to remove.
            if let Err(error) = deleted
                && plugins.netns.is_some()
                && attachment.index.is_some()
            {
                tracing::warn!(network = attachment.network, %error, "failed to detach a pod, deleting its interface");
            }
        }
    }
    // Failing that, they go with the namespace.
    let _ = delete_links(plugins, all).await;
    let _ = tokio::fs::remove_dir_all(plugins.directory.join(PLUGIN_DATA)).await;
}

/// Also deletes an interface that the pod has renamed.
pub(crate) async fn delete_links(plugins: &Plugins, all: &[Attachment]) -> Result<()> {
    let (links, mut result) = (links(plugins)?, Ok(()));
    for link in links.list().await? {
        if all.iter().any(|one| one.index == Some(link.index) || one.interface == link.name) {
            result = result.and(links.delete(&link.name).await);
        }
    }
    Ok(result?)
}
