//! Checks a daemon's flags without running it, for the installer and for `litek8s migrate check`.

use std::ffi::OsString;

use clap::{ArgMatches, CommandFactory};
use litek8s_migrate::{Finding, Verdict};

use crate::cli::Cli;
use crate::config::{self, Effect, Resolved};

/// The command line as the installer needs it: a daemon's flags are read as by [`cli`](crate::parse::cli), but an error ends nothing.
pub(super) fn program() -> litek8s_install::Program {
    litek8s_install::Program::new(Cli::command(), |arguments| {
        let resolved = config::resolve(Cli::command(), arguments)?;
        resolved.remarks.check()?;
        matches_of(resolved.arguments)
    })
    .warning(|arguments| config::resolve(Cli::command(), arguments).ok()?.remarks.check().ok()?)
}

/// What a daemon would say about this command line, for `litek8s migrate check`.
pub(super) fn findings(arguments: Vec<OsString>) -> anyhow::Result<Vec<Finding>> {
    let Resolved { arguments, remarks, .. } = config::resolve(Cli::command(), arguments)?;
    // A setting that has to go needs no advice on how to use it.
    let obsolete = remarks.0.iter().filter(|remark| remark.effect == Effect::Obsolete);
    let obsolete = Vec::from_iter(obsolete.map(|remark| remark.subject.clone()));
    let remarks = remarks
        .0
        .into_iter()
        .filter(|remark| remark.effect != Effect::Ignored || !obsolete.contains(&remark.subject));
    let remarks = remarks.map(|remark| {
        let verdict = if matches!(remark.effect, Effect::Refused | Effect::Obsolete) {
            Verdict::Edit
        } else {
            Verdict::Note
        };
        Finding::new(verdict, remark.subject, remark.advice)
    });
    let unreadable =
        matches_of(arguments).err().map(|error| Finding::new(Verdict::Edit, "the flags", error.to_string()));
    Ok(remarks.chain(unreadable).collect())
}

fn matches_of(arguments: Vec<OsString>) -> anyhow::Result<ArgMatches> {
    Cli::command().try_get_matches_from(arguments).map_err(|error| {
        // The usage that follows is that of the daemon, which the user did not call.
        let text = error.to_string();
        let message = text.split("\n\nUsage:").next().unwrap_or_default();
        anyhow::anyhow!("{}", message.trim_start_matches("error: ").trim_end())
    })
}
