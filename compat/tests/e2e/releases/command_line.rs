//! Every subcommand, flag and variable that the latest release's manual shows is still understood, unless it was
//! removed on purpose. Nothing but `--help` is ever run. `scripts/promises.py` checks the other promised names, and
//! that the changelog names each removal.

use std::collections::HashMap;
use std::process::{Command, Output};

use anyhow::{Result, ensure};
use litek8s_compat::litek8s;

const PROMISED: &str = include_str!("../../../releases/promised.txt");
const REMOVED: &str = include_str!("../../../releases/removed.txt");

fn command_lines(list: &str) -> impl Iterator<Item = &str> {
    list.lines().filter(|line| line.starts_with("litek8s"))
}

/// The help texts of the binary under test, by subcommand.
#[derive(Default)]
struct Help(HashMap<String, Option<String>>);

fn run_with_help(words: &[&str]) -> Result<Output> {
    Ok(Command::new(litek8s()?).args(words).arg("--help").output()?)
}

impl Help {
    /// Whether a line of `promised.txt` still holds.
    fn understands(&mut self, line: &str) -> Result<bool> {
        let words: Vec<&str> = line.split(' ').skip(1).collect();
        let end = words.iter().position(|word| word.starts_with(['-', '$'])).unwrap_or(words.len());
        let (command, item) = words.split_at(end);
        let key = command.join(" ");
        if !self.0.contains_key(&key) {
            let output = run_with_help(command)?;
            let text = output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned());
            self.0.insert(key.clone(), text);
        }
        let Some(text) = &self.0[&key] else { return Ok(false) };
        let Some((name, value)) = item.split_first() else { return Ok(true) };
        if let Some(variable) = name.strip_prefix('$') {
            return Ok(text.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| word == variable));
        }
        let takes_value = !value.is_empty();
        let lists_it = |line: &str| {
            let flags = line.trim_start().split("  ").next().unwrap_or_default();
            flags.starts_with('-')
                && flags.split([' ', ',']).any(|word| word == *name)
                && flags.contains(" <") == takes_value
        };
        if text.lines().any(lists_it) {
            return Ok(true);
        }
        // The old name of a renamed flag is a hidden alias, which only the parser knows.
        let output = run_with_help(&words[..=end])?;
        let wants_value = String::from_utf8_lossy(&output.stderr).contains("a value is required");
        Ok(if takes_value { wants_value } else { output.status.success() })
    }
}

#[test]
fn every_subcommand_flag_and_variable_of_a_release_is_understood() -> Result<()> {
    let mut help = Help::default();
    ensure!(command_lines(PROMISED).next().is_some(), "no command is promised");
    let mut gone = Vec::new();
    for line in command_lines(PROMISED) {
        let is_removed =
            command_lines(REMOVED).any(|item| format!("{line} ").starts_with(&format!("{item} ")));
        if !is_removed && !help.understands(line)? {
            gone.push(line);
        }
    }
    ensure!(gone.is_empty(), "these are promised, but not understood:\n{}", gone.join("\n"));
    for item in command_lines(REMOVED) {
        ensure!(!help.understands(item)?, "`{item}` is still understood: take it out of removed.txt");
    }
    for never in [
        "litek8s kettle",
        "litek8s agent --kettle",
        "litek8s agent --kettle VALUE",
        "litek8s agent --state-dir",
        "litek8s agent --cleanup VALUE",
        "litek8s agent $LITEK8S_TOK",
    ] {
        ensure!(!help.understands(never)?, "the test does not notice that `{never}` is missing");
    }
    Ok(())
}
