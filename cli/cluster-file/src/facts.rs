//! What is installed on a machine, read from its files. No litek8s needs to be installed or running for this.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Result, bail, ensure};
use ipnet::Ipv4Net;
use litek8s_daemon::{pki, yaml};
use serde_json::Value;

use crate::file::{self, Machine, Role, Settings};
use crate::host::{Host, parse_facts};
use crate::record::{Progress, Record};

pub(crate) const DEFAULT_PORT: u16 = 6443;

#[derive(Debug, Clone, Default)]
pub(crate) struct Facts {
    /// As in the names of the archives.
    pub(crate) architecture: &'static str,
    pub(crate) machine_id: String,
    /// The IPv4 addresses on its interfaces.
    pub(crate) addresses: Vec<String>,
    /// The source address of its default route, which a node takes as its own.
    pub(crate) default_source: Option<Ipv4Addr>,
    /// Its addresses on Ethernet and Wi-Fi.
    pub(crate) lans: Vec<Ipv4Net>,
    pub(crate) registries: RegistriesFile,
    pub(crate) has_runtime: bool,
    pub(crate) has_restic: bool,
    pub(crate) is_packaged: bool,
    /// That of the installed binary; empty without one.
    pub(crate) version: String,
    pub(crate) services: BTreeMap<Role, Service>,
    pub(crate) record: Option<(Record, Progress)>,
    /// The roles for which it has a member's data, whether or not they are installed.
    pub(crate) data: BTreeSet<Role>,
    /// Where a server or witness keeps that data.
    pub(crate) directories: BTreeMap<Role, String>,
    /// The name under which it has joined a cluster.
    pub(crate) name: Option<String>,
    /// The CA certificates that it trusts, which identify its cluster.
    pub(crate) authorities: BTreeSet<String>,
}

/// A machine's `/etc/litek8s/registries.yaml`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum RegistriesFile {
    #[default]
    Missing,
    ByHand,
    /// Written from the cluster file, with this checksum.
    Ours(String),
}

/// An installed unit.
#[derive(Debug, Clone, Default)]
pub(crate) struct Service {
    pub(crate) is_active: bool,
    pub(crate) flags: Settings,
    /// What its configuration file has.
    pub(crate) config: Settings,
}

impl Service {
    pub(crate) fn values(&self, key: &str) -> Option<&Vec<String>> {
        self.flags.get(key).or_else(|| self.config.get(key))
    }

    pub(crate) fn value(&self, key: &str) -> Option<&str> {
        self.values(key)?.first().map(String::as_str)
    }
}

impl Facts {
    pub(crate) async fn gather(host: &Host, machine: &Machine) -> Result<Self> {
        let described = BTreeMap::from_iter(parse_facts(&host.call(&["describe"]).await?));
        let raw = |key: &str| described.get(key).map_or("", String::as_str);
        let fact = |key: &str| raw(key).trim();
        let architecture = match fact("system") {
            "Linux x86_64" => "amd64",
            "Linux aarch64" => "arm64",
            other => bail!("it runs {other}, and litek8s needs 64-bit Linux on x86-64 or arm64"),
        };
        ensure!(!fact("systemd").is_empty(), "it does not run systemd, which the installer needs");
        let service = |role: Role| {
            let service = Service {
                is_active: fact(&format!("{role}-state")) == "active",
                flags: unit_flags(described.get(&format!("{role}-unit"))?),
                config: configuration(raw(&format!("{role}-config"))),
            };
            Some((role, service))
        };
        let mut facts = Self {
            architecture,
            machine_id: fact("machine-id").to_owned(),
            addresses: fact("addresses").lines().map(str::to_owned).collect(),
            default_source: fact("default-source").parse().ok(),
            lans: fact("lans").lines().filter_map(|line| line.parse().ok()).collect(),
            registries: match fact("registries") {
                "" => RegistriesFile::Missing,
                "by-hand" => RegistriesFile::ByHand,
                sum => RegistriesFile::Ours(sum.to_owned()),
            },
            has_runtime: !fact("runtime").is_empty(),
            has_restic: !fact("restic").is_empty(),
            is_packaged: fact("binary") == "/usr/bin/litek8s",
            version: fact("version").split(' ').nth(1).unwrap_or_default().to_owned(),
            services: Role::ALL.into_iter().filter_map(service).collect(),
            record: Record::parse(raw("record"), |role| raw(&format!("{role}-unit"))),
            ..Self::default()
        };
        facts.read_data(host, machine, fact("hostname")).await?;
        Ok(facts)
    }

    async fn read_data(&mut self, host: &Host, machine: &Machine, hostname: &str) -> Result<()> {
        let directory = |roles: &[Role], keys: &[&str], default: &str| {
            let installed = roles.iter().filter_map(|role| self.services.get(role));
            let installed = installed.flat_map(|service| keys.iter().filter_map(|key| service.value(key)));
            let wanted =
                keys.iter().filter(|_| roles.contains(&machine.role)).filter_map(|key| machine.setting(key));
            installed.chain(wanted).next().unwrap_or(default).to_owned()
        };
        let server = directory(&[Role::Server], &["data-dir"], "/var/lib/litek8s");
        let witness = directory(&[Role::Witness], &["data-dir"], "/var/lib/litek8s-witness");
        let node =
            directory(&[Role::Agent, Role::Server], &["node-dir", "state-dir"], "/var/lib/litek8s/agent");
        let paths =
            [(&server, "pki/ca.crt"), (&witness, "witness.json"), (&node, "ca.crt"), (&node, "node.crt")];
        let paths = paths.map(|(directory, name)| format!("{directory}/{name}"));
        let [server_ca, pass, node_ca, certificate] = host.read(paths.each_ref().map(String::as_str)).await?;
        let pass: Value = serde_json::from_str(&pass).unwrap_or_default();
        let witness_ca = pass["ca"].as_str().unwrap_or_default();

        let proofs = [(Role::Server, &*server_ca), (Role::Witness, witness_ca), (Role::Agent, &certificate)];
        self.data = proofs.iter().filter(|(_, proof)| !proof.is_empty()).map(|(role, _)| *role).collect();
        // The CA of a node that never joined says nothing about it.
        let node_ca = if certificate.is_empty() { "" } else { &node_ca };
        self.authorities = [&server_ca, witness_ca, node_ca].into_iter().flat_map(certificates).collect();
        let of_node = pki::inspect(&certificate).ok();
        let of_node = of_node.as_ref().and_then(|it| it.common_name.strip_prefix("system:node:"));
        let of_server = self.services.get(&Role::Server).filter(|_| !server_ca.is_empty());
        let of_server = of_server.map(|service| service.value("node-name").unwrap_or(hostname));
        self.name = pass["name"].as_str().or(of_node).or(of_server).map(str::to_lowercase);
        self.directories = [(Role::Server, server), (Role::Witness, witness)].into();
        Ok(())
    }

    /// The role of its installed unit. An agent beside a server or a witness does not count.
    pub(crate) fn role(&self) -> Option<Role> {
        self.services.keys().next().copied()
    }

    /// Whether it is a node. A server is one only if it was installed as one.
    pub(crate) fn runs_agent(&self) -> bool {
        self.services.contains_key(&Role::Agent) || self.server_setting("node-dir").is_some()
    }

    pub(crate) fn server_setting(&self, key: &str) -> Option<&str> {
        self.services.get(&Role::Server)?.value(key)
    }

    /// A file of its server: the one that `key` names, or else `default` in the data directory.
    pub(crate) fn server_file(&self, key: &str, default: &str) -> String {
        let directory = self.directories.get(&Role::Server).map_or("", String::as_str);
        self.server_setting(key).map_or_else(|| format!("{directory}/{default}"), str::to_owned)
    }

    pub(crate) fn kubeconfig(&self) -> String {
        let key = if self.server_setting("kubeconfig").is_some() { "kubeconfig" } else { "write-kubeconfig" };
        self.server_file(key, "admin.kubeconfig")
    }
}

/// The API's port, given a server's settings.
pub(crate) fn api_port<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> Option<u16> {
    let of_listen = setting("listen").and_then(|listen| listen.parse::<SocketAddr>().ok());
    of_listen.map(|listen| listen.port()).or_else(|| setting("https-listen-port")?.parse().ok())
}

/// The certificates of a PEM bundle, each as its base64.
fn certificates(bundle: &str) -> Vec<String> {
    let blocks = bundle.split("-----BEGIN CERTIFICATE-----").skip(1);
    blocks.map(|block| block.split('-').next().unwrap_or_default().split_whitespace().collect()).collect()
}

/// A file that is not valid has no settings here. The installer's check reports it.
fn configuration(text: &str) -> Settings {
    let entries = yaml::parse::<BTreeMap<String, Value>>(text.trim_start_matches('\u{feff}'));
    let entries = entries.ok().flatten().unwrap_or_default().into_iter();
    entries.filter_map(|(key, value)| Some((key, file::values(&value)?))).collect()
}

/// The flags in a unit's `ExecStart`. A flag without a value has the value `true`.
fn unit_flags(unit: &str) -> Settings {
    let joined = unit.replace("\\\n", " ");
    let line = joined.lines().rev().find_map(|line| line.trim_start().strip_prefix("ExecStart="));
    let (mut flags, mut words) = (Settings::new(), words(line.unwrap_or_default()).into_iter().peekable());
    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix("--") else { continue };
        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, value.to_owned()),
            None => {
                (flag, words.next_if(|next| !next.starts_with("--")).unwrap_or_else(|| "true".to_owned()))
            }
        };
        flags.entry(name.to_owned()).or_default().push(value);
    }
    flags
}

/// Splits a command line at spaces outside of quotes.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut quote, mut characters) = (vec![String::new()], None, line.chars());
    while let Some(character) = characters.next() {
        match character {
            '"' | '\'' if quote.is_none() => quote = Some(character),
            _ if quote == Some(character) => quote = None,
            ' ' | '\t' if quote.is_none() => words.push(String::new()),
            _ => {
                let literal = if character == '\\' { characters.next() } else { Some(character) };
                words.last_mut().into_iter().for_each(|word| word.extend(literal));
            }
        }
    }
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_read_from_our_units_and_from_those_written_by_hand() {
        let ours = "[Service]\nExecStart=/usr/local/bin/litek8s apiserver \\\n    \"--data-dir=/my disk\" \\\n    \
                    --cluster-init \\\n    --tls-san=a \\\n    --tls-san=b\nRestart=always\n";
        let theirs =
            "ExecStart=/bin/litek8s apiserver --tls-san a --cluster-init --data-dir '/my disk' --tls-san b";
        let expected = configuration("{data-dir: /my disk, cluster-init: true, tls-san: [a, b]}");
        assert_eq!(expected.len(), 3);
        assert_eq!([unit_flags(ours), unit_flags(theirs)], [expected.clone(), expected]);
    }
}
