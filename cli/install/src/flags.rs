//! A daemon's command line as a list of flags, which can be merged with another. Whether they are valid is for the
//! daemon's own parser to say.

use anyhow::{Context, bail};

/// Flags in their order, each under its primary name and without the dashes.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Flags(Vec<(String, Option<String>)>);

/// The flag of a command with this name or alias.
pub(crate) fn find<'a>(command: &'a clap::Command, name: &str) -> Option<&'a clap::Arg> {
    let has_alias = |flag: &clap::Arg| flag.get_all_aliases().is_some_and(|aliases| aliases.contains(&name));
    command.get_arguments().find(|flag| flag.get_long() == Some(name) || has_alias(flag))
}

/// The primary name of a flag; `name` itself if the command does not know it.
pub(crate) fn primary<'a>(command: &'a clap::Command, name: &'a str) -> &'a str {
    find(command, name).and_then(clap::Arg::get_long).unwrap_or(name)
}

impl Flags {
    /// Reads `--name`, `--name value` and `--name=value`. The daemons have no positional arguments.
    pub(crate) fn parse(words: &[String], command: &clap::Command) -> anyhow::Result<Self> {
        let (mut flags, mut words) = (Vec::new(), words.iter().enumerate().peekable());
        while let Some((index, word)) = words.next() {
            // The word is not repeated, because it may be a token.
            let Some(flag) = word.strip_prefix("--").filter(|flag| !flag.is_empty()) else {
                bail!("argument {} does not belong to a flag: use --FLAG VALUE or --FLAG=VALUE", index + 1);
            };
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => {
                    (flag, words.next_if(|(_, next)| !next.starts_with("--")).map(|(_, next)| next.clone()))
                }
            };
            flags.push((primary(command, name).to_owned(), value));
        }
        Ok(Self(flags))
    }

    /// One word for each flag, so that no value can be taken for a flag.
    pub(crate) fn words(&self) -> Vec<String> {
        let word = |(name, value): &(String, Option<String>)| match value {
            Some(value) => format!("--{name}={value}"),
            None => format!("--{name}"),
        };
        self.0.iter().map(word).collect()
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(known, _)| known == name)
    }

    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name)?.1.as_deref()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_deref()))
    }

    /// Adds a flag, also if it has one of that name.
    pub(crate) fn push(&mut self, name: &str, value: Option<&str>) {
        self.0.push((name.to_owned(), value.map(str::to_owned)));
    }

    /// Removes the flags of these names, and returns them.
    pub(crate) fn take(&mut self, names: &[&str]) -> Self {
        Self(self.0.extract_if(.., |(name, _)| names.contains(&name.as_str())).collect())
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.merge(Self(vec![(name.to_owned(), Some(value.to_owned()))]));
    }

    /// Adds `newer`, which replace all flags of their names.
    pub(crate) fn merge(&mut self, newer: Self) {
        self.0.retain(|(name, _)| !newer.has(name));
        self.0.extend(newer.0);
    }

    /// Resolves relative paths, because a service has another working directory.
    pub(crate) fn make_paths_absolute(&mut self, command: &clap::Command) -> anyhow::Result<()> {
        for (name, value) in &mut self.0 {
            let kinds = find(command, name).and_then(clap::Arg::get_value_names).unwrap_or_default();
            if let Some(value) = value
                && kinds.iter().any(|kind| matches!(kind.as_str(), "FILE" | "DIR"))
            {
                let path = std::path::absolute(value.as_str()).with_context(|| format!("--{name}"))?;
                path.to_str().with_context(|| format!("--{name}: the path is not UTF-8"))?.clone_into(value);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::service::Role;
    use crate::testing::{flags, program};

    #[test]
    fn a_newer_flag_replaces_all_of_its_name_and_its_aliases() {
        let mut installed =
            flags(Role::Agent, "--node-dir /a --node-ip 192.0.2.1 --node-ip fd00::1 --node-name a");
        installed.merge(flags(Role::Agent, "--state-dir=/b --node-ip 192.0.2.2"));
        assert_eq!(installed.words(), ["--node-name=a", "--state-dir=/b", "--node-ip=192.0.2.2"]);
    }

    #[test]
    fn a_stray_word_is_refused_without_repeating_it() {
        let words = ["--token=".to_owned(), "secret".to_owned()];
        let error = super::Flags::parse(&words, program().daemon(Role::Agent).unwrap()).err().unwrap();
        assert_eq!(
            error.to_string(),
            "argument 2 does not belong to a flag: use --FLAG VALUE or --FLAG=VALUE"
        );
    }

    #[test]
    fn only_paths_become_absolute() {
        let mut given = flags(Role::Server, "--data-dir data --tls-san data");
        given.make_paths_absolute(program().daemon(Role::Server).unwrap()).unwrap();
        let data = std::env::current_dir().unwrap().join("data");
        assert_eq!((given.value("data-dir"), given.value("tls-san")), (data.to_str(), Some("data")));
    }
}
