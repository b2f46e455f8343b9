//! `litek8s restore files`: lists the files of a restore point, or restores some into their claim or onto this computer.

mod answer;
mod download;
mod merge;

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use litek8s_command::output::{Format, Output, describe_size, print_json};
use litek8s_daemon::{eprint, errln, outln};
use litek8s_protocol::backup::files::{self, Action, Entry, Event, Kind, MAX_PATHS, Origin, Paths, Request};

use super::consent::Consent;
use super::points::Point;
use super::sources::Sources;
use super::when::When;
use super::{count_files, indented};
use crate::bind::Claim;
use crate::repository::damage;
pub(crate) use answer::Answer;

#[derive(Debug, clap::Args)]
pub(super) struct Files {
    /// The PVC whose files you want
    #[arg(value_name = "[NAMESPACE/]NAME", value_parser = Claim::parse)]
    claim: Claim,
    /// Files or directories, relative to the root of the PVC; . is all of it
    #[arg(value_name = "PATH", value_parser = parse_path, required_unless_present = "list")]
    paths: Vec<String>,
    /// List the files instead of restoring them
    #[arg(long, conflicts_with_all = ["to", "no_keep"])]
    list: bool,
    /// With --list, include the contents of subdirectories
    #[arg(short = 'R', long, requires = "list")]
    recursive: bool,
    /// Write the files into this directory on this computer instead of into the PVC. No file there is
    /// overwritten
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
    /// Do not keep the files that are replaced in the PVC, so that less free space is needed
    #[arg(long, conflicts_with = "to")]
    no_keep: bool,
    #[command(flatten)]
    when: When,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    output: Output,
}

/// The chosen files of the chosen restore point.
struct Selection<'a> {
    sources: &'a Sources,
    point: &'a Point,
    paths: Vec<String>,
}

impl Files {
    pub(super) async fn run(self, sources: &Sources) -> Result<()> {
        ensure!(self.paths.len() <= MAX_PATHS, "give at most {MAX_PATHS} paths, or their directory");
        ensure!(self.list || self.output.format == Format::Text, "-o json needs --list");
        let claim = self.claim.resolve(&sources.client).await?;
        let point = sources.choose(&claim.to_string(), &self.when)?;
        sources.warn_of_alternatives(point);
        sources.gaps().iter().for_each(|gap| errln!("warning: {gap}"));
        let selection = Selection { sources, point, paths: outermost(&self.paths) };
        match &self.to {
            _ if self.list => selection.list(self.recursive, self.output.format).await,
            Some(directory) => download::run(&selection, directory, self.consent).await,
            None => merge::run(&selection, &claim, self.no_keep, self.consent).await,
        }
    }
}

impl Selection<'_> {
    /// Asks a node that can read the restore point: the given one, or any.
    async fn ask(&self, node: Option<&str>, action: Action) -> Result<Answer> {
        let Self { sources, point, paths } = self;
        let (node, origin) = match sources.backup(point) {
            Some(backup) => {
                let jobs = sources.jobs()?;
                let node = match node {
                    Some(node) => node.to_owned(),
                    None => jobs.node_for(&backup.id).await?,
                };
                let stored = jobs.stored(&node, backup.id.clone(), backup.path()).await?;
                (node, Origin::Backup(stored))
            }
            None => (point.node.clone(), Origin::Copy(point.path.clone().unwrap_or_default())),
        };
        Answer::of(&sources.client, &node, &Request::new(origin, paths.clone(), action)).await
    }

    async fn list(&self, recursive: bool, format: Format) -> Result<()> {
        errln!("The files in the {}:", self.point);
        let (mut answer, mut entries) = (self.ask(None, Action::List { recursive }).await?, Vec::new());
        while let Some(event) = answer.next().await? {
            let Event::Entry(entry) = event else { continue };
            match format {
                _ if entry.kind == Kind::Directory && self.paths.contains(&entry.path) => {}
                Format::Json => entries.push(entry),
                // Line by line, because there may be millions.
                Format::Text => outln!("{}", line(&entry)),
            }
        }
        if format == Format::Json {
            print_json(&entries)?;
        }
        Ok(())
    }

    /// Fails if damage has kept files from being restored, and names them.
    async fn check_complete(&self, missing: &Paths) -> Result<()> {
        if missing.is_empty() {
            return Ok(());
        }
        eprint!(
            "These files are damaged in the backup, and were not restored:\n{}",
            indented(missing, usize::MAX)
        );
        if let Some(backup) = self.sources.backup(self.point) {
            damage::report_missing(self.sources.jobs()?, backup, missing).await;
        }
        bail!(
            "the restore is incomplete: it lacks {}. If a file has ever changed, an earlier version may be intact: choose \
             an earlier backup from `litek8s restore list {}`",
            count_files(missing.count),
            self.point.claim
        )
    }
}

fn line(entry: &Entry) -> String {
    let time = entry.modified.as_ref().map(|time| format!("{:.0}", time.0)).unwrap_or_default();
    let (size, mark) = match entry.kind {
        Kind::File => (describe_size(entry.size), ""),
        Kind::Directory => ("-".to_owned(), "/"),
        Kind::Link => ("link".to_owned(), ""),
        Kind::Special => ("special".to_owned(), ""),
    };
    format!("{time:20} {size:>11}   {}{mark}", entry.path)
}

fn parse_path(text: &str) -> Result<String> {
    // An empty argument is more likely an unset variable than a wish for everything.
    ensure!(!text.is_empty(), "expected a path; . is the root of the PVC");
    files::normalize(text).context("a path must stay inside the PVC, so it cannot contain `..`")
}

/// The paths without those that are inside another. Without any, the root.
fn outermost(paths: &[String]) -> Vec<String> {
    let mut sorted = if paths.is_empty() { vec![String::new()] } else { paths.to_vec() };
    sorted.sort();
    let mut kept = Vec::<String>::new();
    for path in sorted {
        if !kept.iter().any(|outer| files::is_within(&path, outer)) {
            kept.push(path);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_selected_once_and_stays_inside_the_claim() {
        let paths = ["a/b", "/a/", "a.txt", "./a.txt"].map(|it| parse_path(it).unwrap());
        assert_eq!(outermost(&paths), ["a", "a.txt"]);
        assert!(parse_path("a/../../b").is_err() && parse_path("").is_err());
    }
}
