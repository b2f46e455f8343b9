//! Gives k3s' flags and configuration file to the parser of our daemons.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::report::{Finding, Report, Verdict};

const CONFIG: &str = "/etc/rancher/k3s/config.yaml";
const UNITS: [&str; 2] = ["/etc/systemd/system/k3s.service", "/etc/systemd/system/k3s-agent.service"];
/// A server that is a node, as k3s' is. It has the flags of k3s' agents too.
const DAEMON: [&str; 3] = ["litek8s", "apiserver", "--node-dir=/var/lib/litek8s/agent"];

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
    let mut flags = Vec::new();
    if let Some(unit) = unit {
        let name = unit.display().to_string();
        let text = litek8s_daemon::text::read(unit).context(name.clone())?;
        match litek8s_install::exec_start(&text) {
            Ok(words) => {
                flags.extend(words.into_iter().skip_while(|word| word != "server" && word != "agent").skip(1))
            }
            Err(error) => report.add(Finding::new(Verdict::Unchecked, &name, format!("{error:#}"))),
        }
        report.sources.push(name);
        let environment = unit.with_added_extension("env");
        let text = litek8s_daemon::text::read(&environment).unwrap_or_default();
        for (name, _) in
            text.lines().filter(|line| line.starts_with("K3S_")).filter_map(|line| line.split_once('='))
        {
            let subject = format!("`{name}` in {}", environment.display());
            report.add(Finding::new(
                Verdict::Edit,
                subject,
                "k3s' variables are not read: give the flag instead",
            ));
        }
    }
    let names_config = flags.iter().any(|flag| matches!(flag.split('=').next(), Some("-c" | "--config")));
    let mut line: Vec<OsString> =
        DAEMON.into_iter().map(OsString::from).chain(flags.into_iter().map(OsString::from)).collect();
    if let Some(config) = config.filter(|_| !names_config) {
        line.extend([OsString::from("--config"), config.into()]);
        report.sources.push(config.display().to_string());
    }
    parser(line)?.into_iter().for_each(|finding| report.add(finding));
    Ok(())
}
