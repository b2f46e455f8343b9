//! Says what the restore of a snapshot would do, and what is left to do afterwards. It changes nothing.

use std::path::Path;

use jiff::Timestamp;
use litek8s_store::GroupResource;

use super::source::{Destination, Source, has_server};
use super::{backup_settings, former_flags, lost};
use crate::encryption::REPLACED;
use crate::membership::Wanted;
use crate::shared::{AGENT_TOKEN, SERVER_TOKEN};

/// A restore, in sentences for the owner.
#[derive(Debug, Default)]
pub struct Plan {
    /// What the restore does.
    pub steps: Vec<String>,
    /// Whether the directory has a server, which needs [`Destination::replace`].
    pub replaces_server: bool,
    /// What it would undo.
    pub warnings: Vec<String>,
    /// What the owner has to do afterwards, in order.
    pub next: Vec<String>,
}

impl Source {
    /// What [`Self::restore`] would do.
    ///
    /// # Errors
    /// When a lost node is not in the snapshot.
    pub fn plan(&self, destination: &Destination) -> anyhow::Result<Plan> {
        let (view, directory, mut plan) = (&self.view, &destination.data_dir, Plan::default());
        let name = crate::options::server_name(destination.node_name.as_deref());
        let count = |plural| view.count(&GroupResource::new("", plural));
        plan.steps.push(format!(
            "This machine becomes the only server, named {name}, with its data in {}.",
            directory.display()
        ));
        plan.steps.push(format!(
            "It gets the cluster's keys and objects (namespaces: {}, PVCs: {}). No volume is changed.",
            count("namespaces"),
            count("persistentvolumeclaims")
        ));
        plan.replaces_server = has_server(directory);
        if plan.replaces_server {
            let to = directory.join(REPLACED);
            plan.steps.push(format!("The files of the server that is there now move to {}.", to.display()));
            plan.warnings.extend(self.newer_store(directory).into_iter().chain(self.newer_keys(directory)));
        }
        let lost = destination.lost.names(view)?;
        let kept = Vec::from_iter(lost::nodes(view).into_iter().filter(|node| !lost.contains(node)));
        if !lost.is_empty() {
            plan.steps.push(format!("New machines can join under these node names: {}.", lost.join(", ")));
        }
        if !kept.is_empty() {
            plan.steps.push(format!(
                "These nodes reconnect if they still have their disks (otherwise name them with --lost): {}.",
                kept.join(", ")
            ));
        }
        if !backup_settings::update_secrets(view, &destination.backup_secrets).is_empty() {
            plan.steps.push("The backup Secret gets the values of the recovery file.".to_owned());
        }
        plan.next = self.next_steps(&name, destination);
        Ok(plan)
    }

    fn newer_store(&self, directory: &Path) -> Option<String> {
        let files = directory.join("raft").read_dir().ok()?;
        let written = files.filter_map(|file| file.ok()?.metadata().ok()?.modified().ok()).max()?;
        let written = Timestamp::try_from(written).ok()?;
        self.time().is_none_or(|taken| taken < written).then(|| {
            format!(
                "the server in {} last wrote at {written:.0}, so it may have newer objects",
                directory.display()
            )
        })
    }

    fn newer_keys(&self, directory: &Path) -> Option<String> {
        let differs = |name: &&str| {
            let present = litek8s_daemon::text::read(&directory.join(name)).ok();
            present.zip(self.backup.files.get(*name)).is_some_and(|(a, b)| a.trim() != b.trim())
        };
        let names = ["pki/ca.key", "pki/service-account.key", SERVER_TOKEN, AGENT_TOKEN];
        let replaced = Vec::from_iter(names.into_iter().filter(differs));
        (!replaced.is_empty()).then(|| {
            format!(
                "the snapshot has other keys than this server ({}). If you rotated them or revoked a machine \
                 after the snapshot, the old keys will work again: see \"Restoring a snapshot from before the \
                 revocation\" in docs/security/lost-machine.md",
                replaced.join(", ")
            )
        })
    }

    fn next_steps(&self, own: &String, destination: &Destination) -> Vec<String> {
        let members = Wanted::read(&self.view).ok().flatten().unwrap_or_default().0;
        let has_several = members.len() > 1;
        let others = Vec::from_iter(members.into_keys().filter(|name| name != own));
        let install = match former_flags::of_server(&self.view, own) {
            Some(flags) => format!(
                "install it with the flags that it had. First correct any address that has changed, and put back \
                 any file that they name:\n       {}",
                former_flags::install_command(
                    &flags,
                    &destination.data_dir,
                    destination.node_name.as_deref()
                )
            ),
            // A server of 0.4.0 has recorded no flags.
            None => "`litek8s install server` with the flags that it had.".to_owned(),
        };
        let mut steps = vec![format!(
            "Start this server: `systemctl start litek8s-server`, or on a new machine {install}"
        )];
        // A single server that gets a new name has no others.
        if has_several {
            steps.insert(0, format!("Stop the other servers and witnesses: {}.", others.join(", ")));
            steps.push(
                "To get them back, give this server --cluster-init, run `litek8s server reset` on each of them, \
                 and let them join."
                    .to_owned(),
            );
        }
        let has_backups = backup_settings::config(&self.view).is_some();
        if has_backups {
            steps.push(
                "When all nodes have joined, run `litek8s restore claim --missing` to get lost volumes back."
                    .to_owned(),
            );
        }
        steps.push(
            "For each application created after the snapshot, run `litek8s restore claim NAMESPACE/CLAIM` \
             before you apply it again, or it may start empty."
                .to_owned(),
        );
        if has_backups {
            steps.push(
                "When everything works, run `litek8s restore confirm`. The cluster takes NO BACKUPS until then."
                    .to_owned(),
            );
        }
        steps
    }
}

impl Plan {
    /// The text to print after the restore.
    pub fn next_steps(&self) -> String {
        let lines = self.next.iter().zip(1..).map(|(step, number)| format!("  {number}. {step}\n"));
        std::iter::once("\nNext steps:\n".to_owned()).chain(lines).collect()
    }
}
