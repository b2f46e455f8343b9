//! A parsed command line, spelled again in a form in which flags can be replaced. It knows no particular flag, so a new
//! one reaches a cluster's container without a change here.

use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

/// The words of a command line, without defaults and without what came from the environment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Words {
    /// The names of the command and its subcommands.
    path: Vec<String>,
    /// The long name of each flag, with its value if it takes one.
    flags: Vec<(String, Option<OsString>)>,
    positionals: Vec<OsString>,
}

impl Words {
    /// The words that gave these matches. Only the innermost subcommand can have arguments.
    pub(crate) fn of(command: &Command, matches: &ArgMatches) -> Self {
        let inner =
            matches.subcommand().and_then(|(name, inner)| Some((command.find_subcommand(name)?, inner)));
        let mut words = match inner {
            Some((command, matches)) => Self::of(command, matches),
            None => Self::arguments_of(command, matches),
        };
        words.path.insert(0, command.get_name().to_owned());
        words
    }

    fn arguments_of(command: &Command, matches: &ArgMatches) -> Self {
        let mut words = Self::default();
        for argument in command.get_arguments() {
            let id = argument.get_id().as_str();
            if matches.value_source(id) != Some(ValueSource::CommandLine) {
                continue;
            }
            let values = matches.get_raw(id).into_iter().flatten().map(OsString::from);
            match argument.get_long() {
                None => words.positionals.extend(values),
                Some(long) if argument.get_action().takes_values() => {
                    words.flags.extend(values.map(|value| (long.to_owned(), Some(value))));
                }
                Some(long) => words.flags.push((long.to_owned(), None)),
            }
        }
        words
    }

    pub(crate) fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|(name, _)| name == flag)
    }

    pub(crate) fn without(mut self, flags: &[&str]) -> Self {
        self.flags.retain(|(name, _)| !flags.contains(&name.as_str()));
        self
    }

    /// Adds a flag that takes no value.
    pub(crate) fn with_switch(self, flag: &str) -> Self {
        self.replace(flag, None)
    }

    /// Adds a flag, or replaces its values.
    pub(crate) fn with(self, flag: &str, value: impl Into<OsString>) -> Self {
        self.replace(flag, Some(value.into()))
    }

    fn replace(self, flag: &str, value: Option<OsString>) -> Self {
        let mut words = self.without(&[flag]);
        words.flags.push((flag.to_owned(), value));
        words
    }

    /// Replaces the positional arguments by this one.
    pub(crate) fn with_positional(self, value: &str) -> Self {
        Self { positionals: vec![value.into()], ..self }
    }

    /// The command line. No value can be mistaken for a flag.
    pub(crate) fn arguments(&self) -> Vec<OsString> {
        let flags = self.flags.iter().map(|(name, value)| {
            let mut word = OsString::from(format!("--{name}"));
            if let Some(value) = value {
                word.push("=");
                word.push(value);
            }
            word
        });
        let separator = (!self.positionals.is_empty()).then(|| "--".into());
        let path = self.path.iter().map(OsString::from);
        path.chain(flags).chain(separator).chain(self.positionals.iter().cloned()).collect()
    }
}
