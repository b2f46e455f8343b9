//! Reads the unit that a machine has already, whether `litek8s install` or a person wrote it.

use std::fmt::Write;
use std::path::Path;

use anyhow::{Context, bail, ensure};

use crate::flags::{self, Flags};
use crate::machine::Machine;
use crate::program::Program;
use crate::service::{PATH_FLAGS, Role, Service};
use crate::unit;
use crate::unit::syntax::{self, Directive};

/// Settings whose assignments add up. Of the others the last one counts.
const LISTS: [&str; 8] = [
    "Wants",
    "RequiresMountsFor",
    "OnFailure",
    "Requires",
    "After",
    "Before",
    "Conflicts",
    "EnvironmentFile",
];

/// The setting with the names of the checks that are skipped. systemd ignores those that begin with `X-`.
pub(crate) const SKIPPED_CHECKS: &str = "X-SkipChecks";

pub(crate) struct Installed {
    /// The program that the unit runs.
    pub(crate) binary: String,
    pub(crate) flags: Flags,
    /// The drop-in that replaces the unit's `ExecStart`.
    pub(crate) overridden_by: Option<String>,
    pub(crate) skipped_checks: Vec<String>,
}

impl Installed {
    pub(crate) fn find(machine: &Machine, program: &Program, role: Role) -> anyhow::Result<Option<Self>> {
        let path = unit::path(&role.unit());
        let Some(text) = machine.read_if_exists(&path)? else { return Ok(None) };
        ensure!(!text.is_empty(), "{path} is empty or masked: run `systemctl unmask {}`", role.unit());
        let (mut line, mut overridden_by) = (setting(&text, "ExecStart"), None);
        let mut directory = setting(&text, "WorkingDirectory");
        for file in machine.entries(unit::drop_ins(&role.unit())) {
            if file.extension().is_some_and(|extension| extension == "conf")
                && let Some(text) = machine.read_if_exists(&file)?
            {
                directory = setting(&text, "WorkingDirectory").or(directory);
                if let Some(replacement) = setting(&text, "ExecStart") {
                    (line, overridden_by) = (Some(replacement), Some(file.display().to_string()));
                }
            }
        }
        let read = || -> anyhow::Result<(String, Flags)> {
            let mut words = syntax::split(&line.unwrap_or_default())?;
            let subcommand = words.iter().skip(1).position(|word| word == role.subcommand());
            words.remove(
                1 + subcommand
                    .with_context(|| format!("the command is not `litek8s {}`", role.subcommand()))?,
            );
            Ok((words[0].clone(), Flags::parse(&words[1..], program.daemon(role)?)?))
        };
        let (binary, flags) = read().with_context(|| {
            let file = overridden_by.as_ref().unwrap_or(&path);
            format!(
                "failed to read ExecStart in {file}; write its flags and values literally, without \
             variables, and run this again"
            )
        })?;
        if let Some(directory) = directory.filter(|directory| !matches!(directory.as_str(), "" | "/"))
            && let Some(name) = relative_flag(program, role, &flags)?
        {
            bail!(
                "--{name} of {path} is relative to WorkingDirectory={directory}: use an absolute \
                 path in the unit or its --config file, and run this again"
            );
        }
        let skipped_checks = setting(&text, SKIPPED_CHECKS)
            .unwrap_or_default()
            .split_whitespace()
            .map(str::to_owned)
            .collect();
        Ok(Some(Self { binary, flags, overridden_by, skipped_checks }))
    }

    pub(crate) fn service(&self, program: &Program, role: Role) -> anyhow::Result<Service> {
        let parsed = program.parse(role, &self.flags);
        Service::of(role, &parsed.with_context(|| format!("the flags of {} are not valid", role.unit()))?)
    }
}

/// The first of [`PATH_FLAGS`] with a relative path, in `given` or in their configuration file.
fn relative_flag<'a>(program: &'a Program, role: Role, given: &Flags) -> anyhow::Result<Option<&'a str>> {
    let (daemon, parsed) = (program.daemon(role)?, program.parse(role, given).ok());
    Ok(PATH_FLAGS.into_iter().map(|name| flags::primary(daemon, name)).find(|name| {
        let value = given.value(name).map(str::to_owned).or_else(|| parsed.as_ref()?.value(name));
        value.is_some_and(|value| Path::new(&value).is_relative())
    }))
}

/// The last value of a setting.
fn setting(text: &str, key: &str) -> Option<String> {
    syntax::directives(text).into_iter().rfind(|directive| directive.key == key).map(|found| found.value)
}

/// A drop-in with the settings of a unit written by hand that `ours` does not make; `None` if there are none.
pub(crate) fn own_settings(theirs: &str, ours: &str) -> Option<String> {
    let ours = syntax::directives(ours);
    let is_covered = |theirs: &Directive| {
        ours.iter().filter(|ours| ours.key == theirs.key).any(|ours| {
            let is_listed = |entry: &str| ours.value.split_whitespace().any(|known| known == entry);
            !LISTS.contains(&theirs.key.as_str()) || theirs.value.split_whitespace().all(is_listed)
        })
    };
    let (mut text, mut current) = (String::new(), String::new());
    for directive in syntax::directives(theirs) {
        // A drop-in's [Install] has no effect.
        if directive.section == "Install" || is_covered(&directive) {
            continue;
        }
        if directive.section != current {
            let _ = writeln!(text, "[{}]", directive.section);
            current = directive.section;
        }
        let _ = writeln!(text, "{}={}", directive.key, directive.value);
    }
    (!text.is_empty()).then(|| format!("# From the unit that `litek8s install` replaced.\n{text}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Fixture, program};

    #[test]
    fn the_units_of_a_release_are_read_with_all_their_flags() {
        let units = concat!(env!("CARGO_MANIFEST_DIR"), "/../../compat/releases/476077c/units");
        for role in [Role::Server, Role::Agent, Role::Witness] {
            let (fixture, text) =
                (Fixture::new(), std::fs::read_to_string(format!("{units}/{}", role.unit())).unwrap());
            fixture.write(&unit::path(&role.unit()), &text);
            assert!(unit::is_managed(&fixture.machine, role));
            let installed = Installed::find(&fixture.machine, &program(), role).unwrap().unwrap();
            let value = |flag: &str| flag.split_once('=').map(|(_, value)| value.to_owned());
            let written = text.split_whitespace().filter(|word| word.starts_with("--")).map(value);
            let read: Vec<_> = installed.flags.words().iter().map(|word| value(word)).collect();
            assert_eq!(read, written.collect::<Vec<_>>());
            assert_eq!(installed.binary, "/usr/local/bin/litek8s");
            assert_eq!(installed.skipped_checks, ["server"]);
        }
    }
}
