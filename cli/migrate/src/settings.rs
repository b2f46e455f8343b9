//! Gives k3s' flags and configuration file to the parser of our daemons.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Context;
use litek8s_install::Invocation;

use crate::report::{Finding, Report, Verdict};

const CONFIG: &str = "/etc/rancher/k3s/config.yaml";
const UNITS: [&str; 2] = ["/etc/systemd/system/k3s.service", "/etc/systemd/system/k3s-agent.service"];
/// A server that is a node, as k3s' is.
const SERVER: [&str; 3] = ["litek8s", "apiserver", "--node-dir=/var/lib/litek8s/agent"];
/// An agent needs a server, which a file that is not checked may name.
const AGENT: [&str; 3] = ["litek8s", "agent", "--server=https://server.invalid:6443"];
pub(crate) const AGENT_DIRECTORY: &str = "/var/lib/rancher/k3s/agent";
/// The folders in it to which people add files, the ends of their names, and what to do.
const OWN_FILES: [(&str, &str, &str); 3] = [
    ("pod-manifests", "", "static pods are not supported: use a DaemonSet instead"),
    ("etc/containerd", ".tmpl", "there is no containerd: use registries.yaml and RuntimeClasses"),
    (
        "etc/kubelet.conf.d",
        ".conf",
        "litek8s does not read this file: copy it, and pass the copy with `kubelet-arg: config=FILE`",
    ),
];
/// k3s writes these itself.
const GENERATED_FILES: [&str; 2] = ["00-k3s-defaults.conf", "10-cli-config.conf"];

/// Reads a whole command line as the program does at its start, and returns what it has to say. It starts nothing.
pub type Parser = fn(Vec<OsString>) -> anyhow::Result<Vec<Finding>>;

/// The configuration file and the unit that k3s' install script uses, if they exist.
pub(crate) fn of_this_machine() -> (Option<PathBuf>, Option<PathBuf>) {
    let config =
        Some(PathBuf::from(CONFIG)).filter(|file| file.exists() || file.with_added_extension("d").exists());
    (config, UNITS.into_iter().map(PathBuf::from).find(|unit| unit.exists()))
}

pub(crate) fn check(
    config: Option<&Path>,
    unit: Option<&Path>,
    parser: Parser,
    report: &mut Report,
) -> anyhow::Result<()> {
    if config.is_none() && unit.is_none() {
        return Ok(());
    }
    let line = match unit {
        Some(unit) => command_line(unit, report)?,
        None => SERVER.map(str::to_owned).to_vec(),
    };
    let names_config =
        line.iter().any(|flag| matches!(flag.split('=').next(), Some("-c" | "-config" | "--config")));
    let mut line: Vec<OsString> = line.into_iter().map(OsString::from).collect();
    if let Some(config) = config.filter(|_| !names_config) {
        line.extend([OsString::from("--config"), config.into()]);
        report.sources.push(config.display().to_string());
    }
    report.has_settings |= config.is_some();
    parser(line)?.into_iter().for_each(|finding| report.add(finding));
    Ok(())
}

/// Our daemon, with the flags that a unit gives k3s. Its variables become flags without a value, for the parser's advice.
fn command_line(unit: &Path, report: &mut Report) -> anyhow::Result<Vec<String>> {
    let Invocation { words, mut variables, mut errors, .. } = Invocation::read(unit)?;
    variables.retain(|_, value| !value.is_empty());
    let call = words.and_then(|mut words| {
        let at = words.iter().skip(1).position(|word| word == "server" || word == "agent");
        let role = words.remove(1 + at.context("its ExecStart is not `k3s server` or `k3s agent`")?);
        Ok((role, words.split_off(1)))
    });
    report.has_settings |= call.is_ok();
    let (role, flags) = call.unwrap_or_else(|error| {
        errors.push(error);
        ("server".to_owned(), Vec::new())
    });
    let daemon: &[&str] = if role == "agent" { &AGENT } else { &SERVER };
    let mut line: Vec<String> = daemon.iter().copied().map(str::to_owned).collect();
    line.extend(variables.get("K3S_URL").map(|url| format!("--server={url}")));
    line.extend(flags);
    line.extend(variables.get("K3S_CONFIG_FILE").map(|file| format!("--config={file}")));
    for name in variables.keys() {
        if name.starts_with("K3S_") {
            line.push(format!("--{name}"));
        } else if name.to_uppercase().ends_with("_PROXY") {
            let advice = format!("set {} in /etc/litek8s/{role}.env", name.trim_start_matches("CONTAINERD_"));
            report.add(Finding::new(Verdict::Edit, format!("`{name}`"), advice));
        }
    }
    let source = unit.display().to_string();
    for error in errors {
        report.add(Finding::new(Verdict::Unchecked, &source, format!("{error:#}")));
    }
    report.sources.push(source);
    Ok(line)
}

/// Names the files in the directory of k3s' agent that configure it without any flag.
pub(crate) fn check_files(directory: &Path, report: &mut Report) {
    for (folder, suffix, advice) in OWN_FILES {
        let folder = directory.join(folder);
        let mut add = |verdict, path: &Path, advice: &str| {
            report.add(Finding::new(verdict, path.display().to_string(), advice))
        };
        match folder.read_dir() {
            Ok(entries) => {
                let is_own = |name: &str| name.ends_with(suffix) && !GENERATED_FILES.contains(&name);
                for entry in entries.flatten().filter(|entry| is_own(&entry.file_name().to_string_lossy())) {
                    add(Verdict::Edit, &entry.path(), advice);
                }
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => add(Verdict::Unchecked, &folder, &error.to_string()),
        }
    }
}
