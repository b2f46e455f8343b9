//! `litek8s restore`, with the commands of docs/operate/restore.md.

#[path = "points/long.rs"]
mod long;

use anyhow::{Context, Result, ensure};

use super::Owner;

const PAGE: &str = include_str!("../../../../../docs/operate/restore.md");

impl Owner {
    /// Runs the first command of the page that begins with these words, and answers its question.
    fn run_example(&self, words: &str) -> Result<String> {
        let mut lines = PAGE.lines().filter_map(|line| line.strip_prefix("$ "));
        let line =
            lines.find(|line| line.starts_with(words)).with_context(|| format!("the page lacks {words}"))?;
        self.run(&if line.contains(" list") { line.to_owned() } else { format!("{line} --yes") })
    }

    /// The claim has the rows `today`, and its backup has `saved`. The repository is on another node.
    pub(super) fn single_files_return(&self) -> Result<()> {
        self.run_example("litek8s restore files data rows --to")?;
        ensure!(self.run("cat restored/rows")? == "saved");
        let plan = self.refused("litek8s restore files data rows", "add --yes")?;
        ensure!(plan.contains("Replaced") && plan.contains("db-0"));
        self.await_rows("today today")?;

        let printed = self.run_example("litek8s restore files data rows")?;
        self.await_rows("saved today")?;
        self.follow(&printed)?;
        self.await_rows("today today")
    }
}
