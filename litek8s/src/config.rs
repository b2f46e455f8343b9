//! `--config FILE`: the flags of a daemon in a YAML file, as k3s has them. The file becomes further arguments, so every
//! flag can stand in it and is checked by the same parser.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;

const FLAG: &str = "config";

/// The flag, for the commands that take it.
pub(crate) fn flag() -> Arg {
    Arg::new(FLAG)
        .long(FLAG)
        .value_name("FILE")
        .value_parser(clap::value_parser!(PathBuf))
        .env("LITEK8S_CONFIG_FILE")
        .help_heading(None)
        .help("Read flags from this YAML file, as in `node-name: pi-1`; the command line and variables override it")
}

/// The file that a command line names.
#[derive(Debug)]
pub(crate) struct ConfigFile {
    pub(crate) path: PathBuf,
    /// What it adds to the command line.
    pub(crate) arguments: Vec<OsString>,
}

/// Reads the file that `arguments` name, if they name one.
pub(crate) fn read(cli: Command, arguments: &[OsString]) -> anyhow::Result<Option<ConfigFile>> {
    // Required flags may be in the file. Whatever else is wrong is reported by the second parse.
    let mut cli = cli.ignore_errors(true);
    let Ok(matches) = cli.try_get_matches_from_mut(arguments) else { return Ok(None) };
    let Some((name, given)) = matches.subcommand() else { return Ok(None) };
    let (Some(command), Ok(Some(path))) = (cli.find_subcommand(name), given.try_get_one::<PathBuf>(FLAG))
    else {
        return Ok(None);
    };
    let arguments = load(command, given, path).with_context(|| format!("--config {}", path.display()))?;
    Ok(Some(ConfigFile { path: path.clone(), arguments }))
}

fn load(command: &Command, given: &ArgMatches, path: &Path) -> anyhow::Result<Vec<OsString>> {
    let settings = parse(&litek8s_daemon::text::read(path)?)?;
    ensure!(
        !settings.contains_key("token") || path.metadata()?.permissions().mode() & 0o077 == 0,
        "it holds the token and other users can read it: run `chmod 600` on it"
    );
    let mut arguments = Vec::new();
    for (key, setting) in settings {
        let flag = find(command, &key)?;
        let words = words(flag, &key, setting).with_context(|| format!("`{key}`"))?;
        if !is_overridden(command, given, flag) {
            arguments.extend(words.into_iter().map(OsString::from));
        }
    }
    Ok(arguments)
}

/// The value of a key.
#[derive(Debug)]
enum Setting {
    /// The text as it was written, and its meaning if it is a boolean of YAML.
    Scalar(String, Option<bool>),
    List(Vec<String>),
}

/// Keys without a value are left out. Errors quote nothing of the text, which may hold the token.
fn parse(text: &str) -> anyhow::Result<BTreeMap<String, Setting>> {
    let shapes = litek8s_daemon::yaml::parse::<BTreeMap<String, Value>>(text)
        .map_err(|error| anyhow::anyhow!("{}; expected lines such as `node-name: pi-1`", error.redacted()))?
        .unwrap_or_default();
    let is_scalar = |value: &Value| !value.is_array() && !value.is_object() && !value.is_null();
    for (key, shape) in &shapes {
        let is_flat = shape.as_array().map_or(!shape.is_object(), |items| items.iter().all(is_scalar));
        ensure!(is_flat, "`{key}` takes a value or a list of values");
    }
    if shapes.is_empty() {
        return Ok(BTreeMap::new());
    }
    // A second reading keeps the spelling of what YAML takes for a number or a boolean: `node-name: 007`.
    let document = text.trim_end().trim_end_matches("\n---");
    serde_saphyr::with_deserializer_from_str(document, |reader| reader.deserialize_map(AsWritten(&shapes)))
        .map_err(|_| anyhow::anyhow!("it is not one YAML document of `flag: value` lines"))
}

/// Reads the values as text, by the shapes of a first reading.
struct AsWritten<'a>(&'a BTreeMap<String, Value>);

impl<'de> Visitor<'de> for AsWritten<'_> {
    type Value = BTreeMap<String, Setting>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("flags with their values")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut settings = BTreeMap::new();
        while let Some(key) = map.next_key::<String>()? {
            let setting = match self.0.get(&key) {
                None | Some(Value::Null) => {
                    map.next_value::<IgnoredAny>()?;
                    continue;
                }
                Some(Value::Array(_)) => Setting::List(map.next_value()?),
                Some(scalar) => Setting::Scalar(map.next_value()?, scalar.as_bool()),
            };
            settings.insert(key, setting);
        }
        Ok(settings)
    }
}

/// The flag that a key names, by any of its names.
fn find<'a>(command: &'a Command, key: &str) -> anyhow::Result<&'a Arg> {
    let flags = || command.get_arguments().filter(|flag| ![FLAG, "help"].contains(&flag.get_id().as_str()));
    let named = |name: &str| {
        flags().find(|flag| {
            flag.get_long() == Some(name) || flag.get_all_aliases().unwrap_or_default().contains(&name)
        })
    };
    if let Some(flag) = named(key) {
        return Ok(flag);
    }
    let respelt = key.trim_start_matches('-').replace('_', "-").to_lowercase();
    if named(&respelt).is_some() {
        bail!("`{key}` is unknown: write `{respelt}`");
    }
    bail!("`{key}` is no flag of `litek8s {0}`: see `litek8s {0} --help`", command.get_name())
}

/// The arguments that a setting stands for. With `=`, a value that begins with a hyphen stays a value.
fn words(flag: &Arg, name: &str, setting: Setting) -> anyhow::Result<Vec<String>> {
    let is_switch = !flag.get_action().takes_values();
    let takes_bool = flag.get_value_parser().type_id() == clap::value_parser!(bool).type_id();
    Ok(match setting {
        Setting::Scalar(_, Some(on)) if is_switch => on.then(|| format!("--{name}")).into_iter().collect(),
        Setting::Scalar(..) | Setting::List(_) if is_switch => bail!("expected true or false"),
        Setting::Scalar(_, Some(on)) if takes_bool => vec![format!("--{name}={on}")],
        Setting::Scalar(text, _) => vec![format!("--{name}={text}")],
        Setting::List(items) => {
            ensure!(items.len() < 2 || matches!(flag.get_action(), ArgAction::Append), "expected one value");
            items.iter().map(|item| format!("--{name}={item}")).collect()
        }
    })
}

/// Whether the command line or a variable sets the flag, or one that excludes it.
fn is_overridden(command: &Command, given: &ArgMatches, flag: &Arg) -> bool {
    let is_given = |other: &&Arg| {
        let source = given.value_source(other.get_id().as_str());
        matches!(source, Some(ValueSource::CommandLine | ValueSource::EnvVariable))
    };
    let excludes = |one: &Arg, other: &Arg| command.get_arg_conflicts_with(one).contains(&other);
    let mut others = command.get_arguments().filter(is_given);
    others.any(|other| other.get_id() == flag.get_id() || excludes(flag, other) || excludes(other, flag))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    fn added(line: &str, content: impl AsRef<[u8]>, mode: u32) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, content).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        let line = format!("litek8s {line} --config {}", file.path().display());
        let mut arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let added =
            read(Cli::command(), &arguments).map_err(|error| format!("{error:#}"))?.unwrap().arguments;
        arguments.extend(added.clone());
        Cli::command().try_get_matches_from(arguments).unwrap();
        Ok(added.join(" ".as_ref()).into_string().unwrap())
    }

    #[test]
    fn values_lists_and_switches_become_flags_as_written() {
        let text = "# home\ncluster-init: true\ndisable-scheduler: false\ncontrollers: no\nnode-name: 007\n\
                    tls-san:\n  - k8s.example.org\n  - no\n  - -x\nraft-port:\nlog: debug\n---\n";
        let expected = "--cluster-init --controllers=false --log=debug --node-name=007 \
                        --tls-san=k8s.example.org --tls-san=no --tls-san=-x";
        assert_eq!(added("apiserver", text, 0o644).unwrap(), expected);
        let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        assert_eq!(added("apiserver", windows, 0o644).unwrap(), expected);
        assert_eq!(added("apiserver", "# nothing yet\n", 0o644).unwrap(), "");
    }

    #[test]
    fn the_file_has_the_required_flags_and_the_command_line_overrides_it() {
        let text = "join: https://192.0.2.1:6443\nnode-ip: [192.0.2.2]\ntoken: secret\n";
        let all = "--join=https://192.0.2.1:6443 --node-ip=192.0.2.2 --token=secret";
        assert_eq!(added("agent", text, 0o600).unwrap(), all);
        let given = "agent --server https://192.0.2.9:6443 --token-file token";
        assert_eq!(added(given, text, 0o600).unwrap(), "--node-ip=192.0.2.2");
    }

    #[test]
    fn mistakes_are_named_and_the_token_is_not() {
        for (text, mode, words) in [
            ("flannel-backend: none", 0o600, "`flannel-backend` is no flag of `litek8s apiserver`"),
            ("--node_name: a", 0o600, "write `node-name`"),
            ("config: other.yaml", 0o600, "`config` is no flag"),
            ("cluster-init: secret", 0o600, "`cluster-init`: expected true or false"),
            ("node-name: [a, b]", 0o600, "`node-name`: expected one value"),
            ("tls-san: {a: b}", 0o600, "`tls-san` takes a value or a list"),
            ("token: secret", 0o644, "chmod 600"),
            ("token: [secret", 0o600, "not valid at line 1"),
            ("token=secret", 0o600, "expected lines such as"),
        ] {
            let error = added("apiserver", text, mode).unwrap_err();
            assert!(
                error.starts_with("--config /") && error.contains(words) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
