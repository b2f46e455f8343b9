//! The flags that a server was given, from any source, as words of a command line. It adds no flag of its own.

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};

use super::Arguments;

/// Words such as `--tls-san=NAME`. Flatten it before the options, because clap takes their values out of the matches.
#[derive(Debug)]
pub(super) struct WrittenFlags(pub(super) Vec<String>);

impl FromArgMatches for WrittenFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let command = Arguments::augment_args(Command::new("apiserver"));
        Ok(Self(command.get_arguments().filter_map(|flag| words(flag, matches)).flatten().collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|written| *self = written)
    }
}

impl Args for WrittenFlags {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// One word for each time that the flag was given.
fn words(flag: &Arg, matches: &ArgMatches) -> Option<Vec<String>> {
    let (id, name) = (flag.get_id().as_str(), flag.get_long()?);
    let occurrences = matches.try_get_raw_occurrences(id).ok()??;
    if matches.value_source(id) == Some(ValueSource::DefaultValue) {
        return None;
    }
    if !flag.get_action().takes_values() {
        return Some(vec![format!("--{name}")]);
    }
    let values = occurrences.map(|values| Vec::from_iter(values.map(|it| it.to_string_lossy())).join(","));
    Some(values.map(|value| format!("--{name}={value}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_words_are_those_that_were_given() {
        let line = "apiserver --node-ip 192.0.2.1,fd00::1 --tls-san a --tls-san b --disable-scheduler";
        let matches = Arguments::augment_args(Command::new("apiserver")).get_matches_from(line.split(' '));
        assert_eq!(
            Arguments::from_arg_matches(&matches).unwrap().written.0,
            ["--node-ip=192.0.2.1,fd00::1", "--tls-san=a", "--tls-san=b", "--disable-scheduler"]
        );
    }
}
