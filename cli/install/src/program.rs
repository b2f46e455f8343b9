//! The binary's command line, through which the installer validates and reads a daemon's flags.

use std::ffi::OsString;

use anyhow::Context;
use clap::parser::ValueSource;
use clap::{ArgMatches, FromArgMatches};
use litek8s_daemon::join_token::TokenSource;

use crate::flags::{self, Flags};
use crate::service::Role;

/// The program that is installed.
#[derive(Debug)]
pub struct Program {
    command: clap::Command,
    parse: fn(Vec<OsString>) -> anyhow::Result<ArgMatches>,
    warning: fn(Vec<OsString>) -> Option<String>,
}

/// What a daemon would run with: its flags, its configuration file and its defaults.
pub(crate) struct Parsed<'a> {
    command: &'a clap::Command,
    matches: ArgMatches,
}

impl Program {
    /// `command` has the subcommands `apiserver`, `agent` and `witness`. `parse` reads a whole command line as the program does at
    /// its start, with the file that `--config` names.
    pub fn new(command: clap::Command, parse: fn(Vec<OsString>) -> anyhow::Result<ArgMatches>) -> Self {
        Self { command, parse, warning: |_| None }
    }

    /// Sets the function that returns what the program would warn of in a command line.
    #[must_use]
    pub fn warning(self, warning: fn(Vec<OsString>) -> Option<String>) -> Self {
        Self { warning, ..self }
    }

    pub(crate) fn warning_of(&self, role: Role, flags: &Flags) -> Option<String> {
        (self.warning)(command_line(role, flags))
    }

    pub(crate) fn daemon(&self, role: Role) -> anyhow::Result<&clap::Command> {
        let name = role.subcommand();
        self.command.find_subcommand(name).with_context(|| format!("the program has no subcommand {name}"))
    }

    pub(crate) fn parse(&self, role: Role, flags: &Flags) -> anyhow::Result<Parsed<'_>> {
        let (_, matches) = (self.parse)(command_line(role, flags))?
            .remove_subcommand()
            .context("the command line has no subcommand")?;
        Ok(Parsed { command: self.daemon(role)?, matches })
    }
}

fn command_line(role: Role, flags: &Flags) -> Vec<OsString> {
    let words = ["litek8s".to_owned(), role.subcommand().to_owned()].into_iter().chain(flags.words());
    words.map(OsString::from).collect()
}

impl Parsed<'_> {
    /// The values of a flag; none if this daemon does not have it.
    pub(crate) fn values(&self, name: &str) -> Vec<String> {
        let raw = self.id(name).and_then(|id| self.matches.get_raw(id));
        raw.into_iter().flatten().map(|value| value.to_string_lossy().into_owned()).collect()
    }

    pub(crate) fn value(&self, name: &str) -> Option<String> {
        self.values(name).into_iter().next()
    }

    pub(crate) fn is_given(&self, name: &str) -> bool {
        let source = self.id(name).and_then(|id| self.matches.value_source(id));
        source.is_some_and(|source| source != ValueSource::DefaultValue)
    }

    pub(crate) fn token(&self) -> anyhow::Result<TokenSource> {
        Ok(TokenSource::from_arg_matches(&self.matches)?)
    }

    fn id(&self, name: &str) -> Option<&str> {
        flags::find(self.command, name).map(|flag| flag.get_id().as_str())
    }
}
