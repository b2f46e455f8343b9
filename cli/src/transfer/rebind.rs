//! `litek8s volume rebind`: gives a claim's volume another directory or node. It copies and deletes no file.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use kube::Client;
use litek8s_client::local_volumes::UNMEASURED_PATH;
use litek8s_daemon::{errln, outln};
use litek8s_protocol::local_path::transfer::Location;

use super::pods;
use super::volume::Volume;
use crate::agent;
use crate::bind::{self, Claim};
use crate::interrupt::Interrupt;
use crate::inventory::{self, Data};

#[derive(Debug, clap::Args)]
pub(crate) struct Rebind {
    /// The PVC to rebind
    #[arg(value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse)]
    claim: Claim,
    /// The node that has the directory; by default the node with the volume's newest copy
    #[arg(long, value_name = "NAME", value_parser = litek8s_command::name_of("Node"))]
    node: Option<String>,
    /// The absolute path of a directory with the complete data; by default the volume's directory
    /// on that node
    #[arg(long, value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Evict the PVC's pods, so that their replacements use the new directory
    #[arg(long)]
    evict: bool,
}

impl Rebind {
    pub(crate) async fn run(self, client: &Client, interrupt: &Interrupt) -> Result<()> {
        let claim = self.claim.resolve(client).await?;
        let (nodes, reports) = inventory::reports(client, UNMEASURED_PATH).await?;
        let silent = inventory::silent(&nodes, &reports);
        let all = inventory::from_reports(client, &nodes, reports).await?;
        let mut volume = Volume::of_claim(client, &claim).await?;
        let before = volume.clone();
        let newer = before.newer_copy(inventory::newest(&all, &before.name));
        // The present copy would get the highest generation, and the silent node's would count as older.
        ensure!(
            newer.is_some() || silent.is_empty() || self.node.is_some() || self.directory.is_some(),
            "newer data of {claim} may be on {}: run this again when all nodes answer, or pass \
             --node {} to keep the current copy",
            silent.join(" or "),
            before.location().node
        );
        let newest = newer.unwrap_or(before.location());
        let node = bind::node(client, self.node.as_deref().unwrap_or(newest.node)).await?;
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let on_node = Vec::from_iter(all.iter().filter(|it| it.node == name));
        let path = self.path(&before.name, newest, &on_node)?;
        let target = Location::new(name, &path);
        check(client, &before, target, &on_node).await?;

        let is_elsewhere = target != before.location();
        if is_elsewhere {
            pods::check_fit(client, &claim, &node).await?;
            pods::check(client, &claim, self.evict).await?;
        }
        let _deferred = interrupt.defer().await;
        // A move to where it is: that holds new pods, and leaves no copy to delete if it is cancelled.
        volume.begin(before.location()).await?;
        let switched = async {
            if is_elsewhere && self.evict {
                pods::evict(client, &claim).await?;
            }
            volume.switch(target, None).await
        }
        .await;
        if let Err(error) = switched {
            return Err(super::undo(client, &mut volume, &claim, error).await);
        }
        outln!("{claim} is at {target}");
        if is_elsewhere {
            outln!("nothing was deleted at {}", before.location());
        }
        if before.is_provisioned() && !volume.is_provisioned() {
            outln!("the volume's reclaim policy is now Retain: this directory is never deleted");
        }
        Ok(())
    }

    /// The volume's new entry, given the volumes `on_node`.
    fn path(&self, volume: &str, newest: Location<'_>, on_node: &[&inventory::Volume]) -> Result<String> {
        if let Some(directory) = &self.directory {
            bind::check_path(directory)?;
            // Not by `Path::components`: the path is a node's, and keeps its slashes on Windows.
            let text = directory.to_string_lossy();
            return Ok(text
                .split('/')
                .filter(|part| !matches!(*part, "" | "."))
                .flat_map(|part| ["/", part])
                .collect());
        }
        let copies = on_node.iter().filter(|it| matches!(it.data, Data::Present | Data::Trash));
        // Nodes have the same folders, so an older copy can have the newest one's path.
        let is_older = |it: &inventory::Volume| it.name == volume && it.superseded;
        let has_newest = self.node.as_ref().is_none_or(|node| node == newest.node)
            || copies.clone().any(|it| it.path == Path::new(newest.path) && !is_older(it));
        match &Vec::from_iter(copies.filter(|it| !has_newest && it.name == volume))[..] {
            [] => Ok(newest.path.to_owned()),
            [only] => Ok(only.path.display().to_string()),
            several => {
                let paths =
                    Vec::from_iter(several.iter().map(|it| format!("{}{}", it.path.display(), it.remark())));
                bail!(
                    "that node has several copies of {volume}; pass --directory with one of: {}",
                    paths.join(", ")
                )
            }
        }
    }
}

/// Fails unless `target` exists, and shares no files with another volume or copy.
async fn check(
    client: &Client,
    volume: &Volume,
    target: Location<'_>,
    on_node: &[&inventory::Volume],
) -> Result<()> {
    let path = Path::new(target.path);
    let is_target = |it: &inventory::Volume| {
        it.paths().any(|own| own == path) && (it.name == volume.name || it.phase.is_none())
    };
    if let Some(other) = on_node.iter().find(|it| it.overlaps(path) && !is_target(it)) {
        bail!("{target} contains files of the volume {}: see `litek8s volume list`", other.name);
    }
    let listed = on_node.iter().find(|it| it.path == path);
    if let Some(copy) = listed.filter(|it| matches!(it.data, Data::Present | Data::Trash)) {
        if copy.data == Data::Trash && copy.name != volume.name {
            errln!("warning: {target} stays in the trash, and can expire, until a pod mounts the PVC");
        }
        if copy.superseded {
            errln!("warning: {target} is an older copy, without what was written after the volume left it");
        }
        return Ok(());
    }
    let directory = volume.directory_at(target.path);
    let found = agent::stat(client, target.node, &directory, false).await?;
    ensure!(found.is_directory, "{} has no directory {directory}: see `litek8s volume list`", target.node);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_several_older_copies_none_is_chosen_for_having_the_newest_ones_path() {
        let claim = Claim::parse("ns/data").unwrap();
        let rebind = Rebind { claim, node: Some("n1".to_owned()), directory: None, evict: true };
        let newest = Location::new("n2", "/s/pvc-1_ns_data");
        let copy = |path: &str, data, superseded| inventory::Volume {
            data,
            superseded,
            ..inventory::Volume::new("pvc-1".to_owned(), "n1", path.into(), None)
        };
        let replaced = copy(newest.path, Data::Present, true);
        let moved = copy("/s/pvc-1_ns_data_restored-a-0", Data::Trash, true);

        let refusal = rebind.path("pvc-1", newest, &[&replaced, &moved]).unwrap_err().to_string();
        assert!(
            refusal.ends_with("/s/pvc-1_ns_data, /s/pvc-1_ns_data_restored-a-0 (in the trash)"),
            "{refusal}"
        );
        assert_eq!(rebind.path("pvc-1", newest, &[&replaced]).unwrap(), newest.path);
        let renamed = copy(newest.path, Data::Present, false);
        assert_eq!(rebind.path("pvc-1", newest, &[&renamed, &moved]).unwrap(), newest.path);
    }
}
