//! The forms that names, labels, destinations and paths have in the cluster file.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

/// YAML would turn the file mode `0644` into another number.
pub(super) fn refuse_ambiguous_numbers(text: &str) -> Result<()> {
    for (line, number) in text.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with('#')) {
        let code = line.split(" #").next().unwrap_or(line);
        for value in code.split(": ").skip(1).filter_map(|rest| rest.split([',', '}']).next()).map(str::trim)
        {
            let is_padded = value.len() > 1 && value.starts_with('0');
            if is_padded && value.bytes().all(|byte| byte.is_ascii_digit()) {
                bail!("line {number}: write \"{value}\" in quotes, so that it keeps its leading zero");
            }
        }
    }
    Ok(())
}

pub(crate) fn is_node_name(name: &str) -> bool {
    name.len() <= 63 && is_label_part(name) && !name.contains(|it: char| it == '_' || it.is_uppercase())
}

fn is_label_part(text: &str) -> bool {
    let is_edge = |character: char| character.is_ascii_alphanumeric();
    text.starts_with(is_edge)
        && text.ends_with(is_edge)
        && text.chars().all(|character| is_edge(character) || "-_.".contains(character))
}

pub(super) fn is_label(key: &str, value: &str) -> bool {
    let (prefix, name) = key.split_once('/').map_or((None, key), |(prefix, name)| (Some(prefix), name));
    let is_short = |part: &str| part.len() <= 63 && is_label_part(part);
    prefix.is_none_or(litek8s_command::is_name) && is_short(name) && (value.is_empty() || is_short(value))
}

/// ssh hands destinations to a shell for `ProxyJump` and `ProxyCommand`, and takes a leading dash for an option.
pub(crate) fn check_destination(destination: &str) -> Result<()> {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "._-@:/[]".contains(character);
    let rest = destination.strip_prefix("ssh://").unwrap_or(destination);
    ensure!(
        (1..=255).contains(&rest.len())
            && rest.chars().all(is_plain)
            && rest.split('@').all(|part| !part.is_empty() && !part.starts_with('-')),
        "expected HOST, USER@HOST or ssh://USER@HOST:PORT; put other options into your ssh configuration"
    );
    Ok(())
}

/// A path of the file, which is relative to the file's `directory`, or begins with `~` for the home directory.
pub(super) fn locate(written: &str, directory: &Path) -> Result<PathBuf> {
    Ok(match Path::new(written).strip_prefix("~") {
        Ok(rest) => litek8s_daemon::platform::home_directory()
            .context("there is no home directory for `~`: write the whole path")?
            .join(rest),
        Err(_) => directory.join(written),
    })
}
