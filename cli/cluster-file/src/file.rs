//! Reads and validates the cluster file.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use litek8s_daemon::text;
use litek8s_daemon::yaml::{self, null_as_default};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::signature::ReleaseKey;

pub(crate) const DEFAULT_PATH: &str = "litek8s-cluster.yaml";
const MAX_MACHINES: usize = 100;
const MAX_VALUE_BYTES: usize = 4096;

/// Settings that the file cannot have, and why.
const RESERVED: [(&str, &str); 4] = [
    (
        "token agent-token token-file",
        "the file holds no secrets, and machines get their tokens automatically",
    ),
    ("server join cluster-init", "machines are joined to the file's servers automatically"),
    ("node-name", "use the machine's `name`"),
    (
        "config dry-run unset skip-check timeout change-role help",
        "it is not a setting of a server, witness or agent",
    ),
];

/// A daemon's flags by name. A flag that can be repeated has several values.
pub(crate) type Settings = BTreeMap<String, Vec<String>>;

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
    /// An `https://` URL or a directory.
    pub(crate) release: String,
    pub(crate) release_key: Option<ReleaseKey>,
    pub(crate) ssh_config: Option<PathBuf>,
    pub(crate) machines: Vec<Machine>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Machine {
    pub(crate) name: String,
    pub(crate) ssh: String,
    pub(crate) jump: Option<String>,
    pub(crate) role: Role,
    pub(crate) address: Option<String>,
    pub(crate) labels: BTreeMap<String, String>,
    /// Its role's settings, overridden by its own.
    pub(crate) settings: Settings,
    pub(crate) skip_checks: Vec<String>,
}

type WrittenSettings = BTreeMap<String, Value>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct WrittenFile {
    name: String,
    release: String,
    release_key: Option<String>,
    ssh_config: Option<PathBuf>,
    #[serde(default, deserialize_with = "null_as_default")]
    settings: BTreeMap<Role, Option<WrittenSettings>>,
    #[serde(default, deserialize_with = "null_as_default")]
    machines: Vec<WrittenMachine>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct WrittenMachine {
    name: String,
    ssh: String,
    jump: Option<String>,
    role: Role,
    address: Option<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    labels: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "null_as_default")]
    settings: WrittenSettings,
    #[serde(default, deserialize_with = "null_as_default")]
    skip_checks: Vec<String>,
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
        file.with_context(|| format!("{}", path.display()))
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
        let release = match written.release.contains("://") {
            true => written.release,
            false => directory.join(written.release).display().to_string(),
        };
        let release_key = written.release_key.map(|key| ReleaseKey::new(&key, directory));
        let release_key = release_key.transpose().context("releaseKey")?;
        let ssh_config = written.ssh_config.map(|path| directory.join(path));
        Ok(Self { name: written.name, release, release_key, ssh_config, machines })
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

impl Machine {
    fn new(written: WrittenMachine, shared: Option<&WrittenSettings>) -> Result<Self> {
        ensure!(
            is_node_name(&written.name),
            "a name has at most 63 lowercase letters, digits, `-` and `.`, and begins and ends with a letter or digit"
        );
        check_destination(&written.ssh).context("ssh")?;
        for hop in written.jump.iter().flat_map(|jump| jump.split(',')) {
            check_destination(hop).context("jump")?;
        }
        if let Some(address) = &written.address {
            ensure!(written.role == Role::Server, "only a server has an `address`");
            ensure!(
                address.parse::<IpAddr>().is_ok() || litek8s_command::is_name(&address.to_lowercase()),
                "address: expected an IP address or a DNS name, without a port"
            );
        }
        for (key, value) in &written.labels {
            ensure!(is_label(key, value), "`{key}: {value}` is not a valid Kubernetes label");
        }
        let mut settings = Settings::new();
        for (key, value) in shared.into_iter().flatten().chain(&written.settings) {
            settings.insert(key.clone(), setting(key, value).with_context(|| format!("settings: {key}"))?);
        }
        settings.retain(|_, values| !values.is_empty());
        let WrittenMachine { name, ssh, jump, role, address, labels, mut skip_checks, .. } = written;
        skip_checks.sort();
        let machine = Self { name, ssh, jump, role, address, labels, settings, skip_checks };
        ensure!(
            machine.labels.is_empty() || machine.is_node(),
            "only a node has labels, and this machine runs no pods"
        );
        Ok(machine)
    }

    /// Whether a new installation makes it a node.
    pub(crate) fn is_node(&self) -> bool {
        self.role != Role::Witness && self.setting("no-node") != Some("true")
    }

    pub(crate) fn setting(&self, key: &str) -> Option<&str> {
        self.settings.get(key)?.first().map(String::as_str)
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

/// The values of a setting. There are none if it is empty, which overrides a setting of the role.
fn setting(key: &str, value: &Value) -> Result<Vec<String>> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    ensure!(
        key.len() > 1 && !key.starts_with('-') && key.bytes().all(is_plain),
        "write the name of a flag without its dashes, such as `node-ip`"
    );
    if let Some((_, reason)) = RESERVED.iter().find(|(keys, _)| keys.split(' ').any(|it| it == key)) {
        bail!("remove it, because {reason}");
    }
    let values = values(value).context("expected a value or a list of values")?;
    ensure!(
        values.iter().all(|it| it.len() <= MAX_VALUE_BYTES && !it.contains(char::is_control)),
        "a value is one line of at most {MAX_VALUE_BYTES} bytes"
    );
    Ok(values)
}

/// A scalar or a list of scalars as text.
pub(crate) fn values(value: &Value) -> Option<Vec<String>> {
    let scalar = |value: &Value| match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    match value.as_array() {
        Some(items) => items.iter().map(scalar).collect(),
        None if value.is_null() => Some(Vec::new()),
        None => Some(vec![scalar(value)?]),
    }
}

/// YAML would turn the file mode `0644` into another number.
fn refuse_ambiguous_numbers(text: &str) -> Result<()> {
    for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with('#')) {
        let code = line.split(" #").next().unwrap_or(line);
        for value in code.split(": ").skip(1).filter_map(|rest| rest.split([',', '}']).next()).map(str::trim)
        {
            let is_padded = value.len() > 1 && value.starts_with('0');
            if is_padded && value.bytes().all(|byte| byte.is_ascii_digit()) {
                bail!("line {number}: write \"{value}\" in quotes, so that it keeps its leading zero");
            }
        }
    }
    Ok(())
}

pub(crate) fn is_node_name(name: &str) -> bool {
    name.len() <= 63 && is_label_part(name) && !name.contains(|it: char| it == '_' || it.is_uppercase())
}

fn is_label_part(text: &str) -> bool {
    let is_edge = |character: char| character.is_ascii_alphanumeric();
    text.starts_with(is_edge)
        && text.ends_with(is_edge)
        && text.chars().all(|character| is_edge(character) || "-_.".contains(character))
}

fn is_label(key: &str, value: &str) -> bool {
    let (prefix, name) = key.split_once('/').map_or((None, key), |(prefix, name)| (Some(prefix), name));
    let is_short = |part: &str| part.len() <= 63 && is_label_part(part);
    prefix.is_none_or(litek8s_command::is_name) && is_short(name) && (value.is_empty() || is_short(value))
}

/// ssh hands destinations to a shell for `ProxyJump` and `ProxyCommand`, and takes a leading dash for an option.
pub(crate) fn check_destination(destination: &str) -> Result<()> {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "._-@:/[]".contains(character);
    let rest = destination.strip_prefix("ssh://").unwrap_or(destination);
    ensure!(
        (1..=255).contains(&rest.len())
            && rest.chars().all(is_plain)
            && rest.split('@').all(|part| !part.is_empty() && !part.starts_with('-')),
        "expected HOST, USER@HOST or ssh://USER@HOST:PORT; put other options into your ssh configuration"
    );
    Ok(())
}
