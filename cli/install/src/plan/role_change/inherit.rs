//! The settings that a service takes over from the machine's former role: those that both daemons have. A flag of the
//! unit stays a flag, and a setting of the configuration file goes into the new role's file.

use std::fmt::Write;

use super::RoleChange;
use crate::flags::{self, Flags};
use crate::machine::Machine;
use crate::plan::{EMPTY_CONFIG, File};
use crate::program::Program;
use crate::service::Role;
use crate::unit;

/// These mean something else in each role.
const OF_THE_ROLE: [&str; 7] = ["server", "join", "token", "token-file", "config", "data-dir", "listen"];
/// All that a witness shares with the others. Its `--metrics-listen`, for example, would collide with the node's.
const OF_A_MEMBER: [&str; 3] = ["node-name", "advertise-address", "raft-heartbeat-ms"];
/// The lists to which the command line adds. It replaces the file's other values.
const JOINED: [&str; 2] = ["node-label", "node-taint"];

#[derive(Default)]
pub(crate) struct Inheritance {
    pub(crate) flags: Flags,
    settings: Flags,
}

impl Inheritance {
    pub(crate) fn of(program: &Program, change: &RoleChange, role: Role) -> anyhow::Result<Self> {
        let (daemon, mut all) = (program.daemon(role)?, Self::default());
        for (installed, service) in change.sources() {
            let (former, parsed) =
                (program.daemon(service.role)?, program.parse(service.role, &installed.flags)?);
            for flag in former.get_arguments() {
                let Some(name) = flag.get_long().filter(|name| parsed.is_given(name)) else { continue };
                let is_shared = daemon.get_arguments().any(|known| known.get_long() == Some(name))
                    && !OF_THE_ROLE.contains(&name)
                    && (OF_A_MEMBER.contains(&name) || ![role, service.role].contains(&Role::Witness));
                if !is_shared || all.flags.has(name) || all.settings.has(name) {
                    continue;
                }
                let mut values = parsed.values(name);
                for (_, value) in installed.flags.iter().filter(|(known, _)| *known == name) {
                    all.flags.push(name, value);
                    let is_in_unit =
                        |it: &str| value.is_some_and(|list| list.split(',').any(|part| part == it));
                    values.retain(|it| JOINED.contains(&name) && !is_in_unit(it));
                }
                if let Some(delimiter) = flag.get_value_delimiter().filter(|_| values.len() > 1) {
                    values = vec![values.join(&delimiter.to_string())];
                }
                for value in &values {
                    all.settings.push(name, flag.get_action().takes_values().then_some(value));
                }
            }
            // All subcommands have the flags for logging.
            for (name, value) in installed.flags.iter().filter(|(name, _)| name.starts_with("log")) {
                if !all.flags.has(name) {
                    all.flags.push(name, value);
                }
            }
        }
        if let Some(directory) = change.node().and_then(|node| node.state_dir.as_ref())
            && role != Role::Witness
        {
            all.flags.set(flags::primary(daemon, "node-dir"), &directory.to_string_lossy());
        }
        Ok(all)
    }

    /// Returns the settings for the new role's configuration file. A file that has settings already is not changed, and
    /// then only the node's name is kept, as one of `flags`.
    pub(crate) fn settle(
        &self,
        machine: &Machine,
        program: &Program,
        role: Role,
        flags: &mut Flags,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<Flags> {
        let mut missing = Flags::default();
        if self.settings == missing {
            return Ok(missing);
        }
        let parsed = program.parse(role, flags)?;
        for (name, value) in self.settings.iter() {
            let is_listed = || parsed.values(name).iter().any(|known| Some(known.as_str()) == value);
            if !parsed.is_given(name) || (JOINED.contains(&name) && !is_listed()) {
                missing.push(name, value);
            }
        }
        let own = role.file(".yaml");
        let config = flags.value("config").unwrap_or(&own).to_owned();
        if config == own && machine.read_if_exists(&own)?.is_none_or(|text| text == EMPTY_CONFIG) {
            return Ok(missing);
        }
        flags.merge(missing.take(&["node-name"]));
        let mut names: Vec<&str> = missing.iter().map(|(name, _)| name).collect();
        names.dedup();
        if !names.is_empty() {
            notes.push(format!(
                "{config} is used as it is, so these settings of the former role are not kept: {}",
                names.join(", ")
            ));
        }
        Ok(Flags::default())
    }
}

/// A new configuration file with these settings.
pub(crate) fn config_text(settings: &Flags) -> String {
    let mut names: Vec<&str> = settings.iter().map(|(name, _)| name).collect();
    names.dedup();
    names.into_iter().fold(EMPTY_CONFIG.to_owned(), |mut text, name| {
        let of_name = settings.iter().filter(|(known, _)| *known == name);
        // JSON is valid YAML, and quotes whatever needs it.
        let value = match of_name.map(|(_, value)| value.unwrap_or("true")).collect::<Vec<_>>()[..] {
            [one] => serde_json::json!(one),
            ref list => serde_json::json!(list),
        };
        let _ = writeln!(text, "{name}: {value}");
        text
    })
}

/// Copies of the former role's variables, such as a proxy, and of the drop-ins of its unit. They replace no file.
pub(crate) fn environment(machine: &Machine, change: &RoleChange, role: Role) -> Vec<File> {
    let mut files: Vec<File> = Vec::new();
    for former in change.retired.iter().map(|service| service.role) {
        let drop_ins = machine.entries(unit::drop_ins(&former.unit())).into_iter().filter_map(|from| {
            let name =
                from.file_name()?.to_str().filter(|_| from.extension().is_some_and(|it| it == "conf"))?;
            Some((from.to_str()?.to_owned(), format!("{}/{name}", unit::drop_ins(&role.unit()))))
        });
        for (from, to) in drop_ins.chain([(former.file(".env"), role.file(".env"))]) {
            let is_taken = machine.exists(&to) || files.iter().any(|file| file.path == to);
            let Some(text) = machine.read(from).filter(|_| !is_taken) else { continue };
            let is_of_role = |line: &str| {
                ["ExecStart=", "LITEK8S_TOKEN", "LITEK8S_CONFIG_FILE"].iter().any(|word| line.contains(word))
            };
            files.push(File::private(
                to,
                text.split_inclusive('\n').filter(|line| !is_of_role(line)).collect(),
            ));
        }
    }
    files
}
