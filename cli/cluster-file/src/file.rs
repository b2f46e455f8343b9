//! Reads and validates the cluster file. It opens none of the files and secrets that the cluster file refers to.

mod machine;
mod reference;
mod registries;
mod secret;
mod settings;
mod syntax;
mod taint;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use litek8s_daemon::text;
use litek8s_daemon::yaml::{self, null_as_default};
use litek8s_manifests::shorten;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::signature::ReleaseKey;
use machine::WrittenMachine;
pub(crate) use machine::{Machine, NODE_LABEL, NODE_TAINT};
pub(crate) use registries::{Registries, RegistryFiles};
use secret::{Secret, WrittenSecret};
use settings::WrittenSettings;
pub(crate) use settings::{Settings, items, values};
pub(crate) use syntax::{check_destination, is_node_name};
use syntax::{locate, refuse_ambiguous_numbers};
pub(crate) use taint::Taint;

pub(crate) const DEFAULT_PATH: &str = "litek8s-cluster.yaml";
const MAX_MACHINES: usize = 100;
const MAX_ERROR_BYTES: usize = 800;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Server,
    Witness,
    Agent,
}

impl Role {
    pub(crate) const ALL: [Self; 3] = [Self::Server, Self::Witness, Self::Agent];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Witness => "witness",
            Self::Agent => "agent",
        }
    }

    pub(crate) fn with_article(self) -> String {
        format!("{} {self}", if self == Self::Agent { "an" } else { "a" })
    }

    /// Whether it is a member of the Raft cluster.
    pub(crate) fn votes(self) -> bool {
        self != Self::Agent
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ClusterFile {
    pub(crate) name: String,
    /// An `https://` URL or a directory. Without one, the running program is installed.
    pub(crate) release: Option<String>,
    pub(crate) release_key: Option<ReleaseKey>,
    pub(crate) ssh_config: Option<PathBuf>,
    pub(crate) machines: Vec<Machine>,
    pub(crate) registries: Option<Registries>,
    pub(crate) secrets: Vec<Secret>,
    /// A directory.
    pub(crate) manifests: Option<PathBuf>,
    /// The roles that have settings, but no machine yet.
    pub(crate) unused_roles: Vec<Role>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct WrittenFile {
    name: String,
    release: Option<String>,
    release_key: Option<String>,
    ssh_config: Option<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    settings: BTreeMap<Role, Option<WrittenSettings>>,
    #[serde(default, deserialize_with = "null_as_default")]
    machines: Vec<WrittenMachine>,
    /// Untyped, because the parser's messages could quote a password.
    registries: Option<Value>,
    #[serde(default, deserialize_with = "null_as_default")]
    secrets: Vec<WrittenSecret>,
    manifests: Option<String>,
}

impl ClusterFile {
    pub(crate) fn read(path: &Path) -> Result<Self> {
        ensure!(
            path.exists(),
            "there is no {}: write one with `litek8s cluster init`, or name yours with --file",
            path.display()
        );
        let directory = path.parent().unwrap_or(Path::new(""));
        let file = text::read(path).map_err(anyhow::Error::from).and_then(|it| Self::parse(&it, directory));
        file.map_err(|error| {
            anyhow!("{}: {}", path.display(), shorten(&format!("{error:#}"), MAX_ERROR_BYTES))
        })
    }

    /// Paths in the file are relative to `directory`.
    pub(crate) fn parse(text: &str, directory: &Path) -> Result<Self> {
        refuse_ambiguous_numbers(text)?;
        let written: WrittenFile =
            yaml::parse(text)?.context("it is empty: write one with `litek8s cluster init`")?;
        ensure!(!written.name.trim().is_empty(), "`name` is empty: it names the kubectl context");
        let machines = written.machines.into_iter().map(|machine| {
            let (name, shared) = (machine.name.clone(), written.settings.get(&machine.role));
            Machine::new(machine, shared.and_then(Option::as_ref)).with_context(|| format!("machine {name}"))
        });
        let machines = machines.collect::<Result<Vec<_>>>()?;
        check_together(&machines)?;
        let path = |written: Option<String>| written.map(|it| locate(&it, directory)).transpose();
        let release = match written.release {
            Some(url) if url.contains("://") => Some(url),
            other => path(other)?.map(|it| it.display().to_string()),
        };
        let release_key = written.release_key.map(|key| match key.starts_with('~') {
            true => locate(&key, directory).map(ReleaseKey::File),
            false => ReleaseKey::new(&key, directory),
        });
        let registries = written.registries.map(|it| Registries::new(it, directory));
        let secrets = written.secrets.into_iter().map(|it| Secret::new(it, directory));
        let file = Self {
            name: written.name,
            release,
            release_key: release_key.transpose().context("releaseKey")?,
            ssh_config: path(written.ssh_config)?,
            machines,
            registries: registries.transpose()?,
            secrets: secrets.collect::<Result<_>>()?,
            manifests: path(written.manifests)?,
            unused_roles: Vec::new(),
        };
        file.check_effects()?;
        let roles = written.settings.iter().filter(|(_, it)| it.as_ref().is_some_and(|it| !it.is_empty()));
        let unused =
            roles.map(|(role, _)| *role).filter(|role| file.machines.iter().all(|it| it.role != *role));
        Ok(Self { unused_roles: unused.collect(), ..file })
    }

    /// Refuses keys that the rest of the file leaves without an effect.
    fn check_effects(&self) -> Result<()> {
        ensure!(
            self.release_key.is_none() || self.release.as_ref().is_some_and(|it| it.contains("://")),
            "`releaseKey` has no effect, because only a `release` at a URL is checked against it: remove it"
        );
        let overriding = self.machines.iter().find(|it| it.setting("private-registry").is_some());
        if let Some(machine) = overriding.filter(|_| self.registries.is_some()) {
            bail!(
                "`registries` has no effect on {}, whose setting `private-registry` names another file: remove one \
                 of the two",
                machine.name
            );
        }
        Ok(())
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.machines.iter().position(|machine| machine.name == name)
    }

    /// The indexes of the machines that are to be servers. There is at least one.
    pub(crate) fn servers(&self) -> impl Iterator<Item = usize> {
        (0..self.machines.len()).filter(|&index| self.machines[index].role == Role::Server)
    }

    pub(crate) fn voters(&self) -> usize {
        self.machines.iter().filter(|machine| machine.role.votes()).count()
    }
}

fn check_together(machines: &[Machine]) -> Result<()> {
    ensure!(machines.len() <= MAX_MACHINES, "it has more than {MAX_MACHINES} machines");
    let servers = machines.iter().filter(|machine| machine.role == Role::Server).count();
    ensure!(servers > 0, "no machine has `role: server`, and a cluster needs one");
    ensure!(
        servers > 1 || machines.iter().all(|machine| machine.role != Role::Witness),
        "a witness is the third vote for two servers: add a second server, or remove the witness"
    );
    let (mut names, mut destinations) = (BTreeSet::new(), BTreeMap::new());
    for Machine { name, ssh, jump, .. } in machines {
        ensure!(names.insert(name), "two machines are named {name}");
        if let Some(other) = destinations.insert((ssh, jump), name) {
            bail!("{other} and {name} are the same machine, {ssh}: keep one of the entries");
        }
    }
    Ok(())
}
