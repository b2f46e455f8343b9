//! The [flags](crate::flags) that the servers of a snapshot had, and the command that installs a server with them.

use std::path::Path;

use jiff::Timestamp;
use litek8s_store::{Command, View};

use crate::flags::{self, CURRENT, FORMER, name_of};
use crate::lease;

const DEFAULT_DATA_DIR: &str = "/var/lib/litek8s";

/// The command that copies the flags to a record of their own, because each server overwrites its entry when it starts.
pub(super) fn keep(view: &View, now: Timestamp) -> Option<Command> {
    let data = CURRENT.read(view);
    (!data.is_empty()).then(|| FORMER.write(view, now, &data))
}

/// The flags of the server `name`, or else those of the server that has renewed its Lease last. A server of 0.4.0 has
/// recorded none.
pub(super) fn of_server(view: &View, name: &String) -> Option<Vec<String>> {
    let data = CURRENT.read(view);
    let mut all = flags::parse(&data);
    let latest = lease::all(view).max_by_key(|(_, renewed)| *renewed);
    all.remove(name).or_else(|| all.remove(&latest?.0.name))
}

/// `litek8s install server` with the `former` flags, for a server that is restored into `data_dir` under `node_name`.
pub(super) fn install_command(former: &[String], data_dir: &Path, node_name: Option<&str>) -> String {
    let is_kept = |flag: &&String| !["--data-dir", "--node-name"].contains(&name_of(flag));
    let mut words = Vec::from_iter(former.iter().filter(is_kept).cloned());
    words.extend(node_name.map(|name| format!("--node-name={name}")));
    words.extend(
        (data_dir != Path::new(DEFAULT_DATA_DIR)).then(|| format!("--data-dir={}", data_dir.display())),
    );
    words.extend(former.iter().all(|flag| name_of(flag) != "--node-dir").then(|| "--no-node".to_owned()));
    let quoted = |word: &String| match word.split_once('=') {
        Some((name, value)) => format!(" {name}={}", shlex::try_quote(value).unwrap_or_default()),
        None => format!(" {word}"),
    };
    format!("litek8s install server{}", String::from_iter(words.iter().map(quoted)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_has_the_former_flags_with_the_present_name_and_directory() {
        let command = |former: &[&str], directory: &str, name| {
            let former = Vec::from_iter(former.iter().map(|flag| (*flag).to_owned()));
            install_command(&former, Path::new(directory), name)
        };
        assert_eq!(
            command(
                &["--data-dir=/old", "--node-name=a", "--node-dir=/n", "--tls-san=*.x"],
                DEFAULT_DATA_DIR,
                None
            ),
            "litek8s install server --node-dir=/n --tls-san='*.x'"
        );
        assert_eq!(
            command(&["--monitoring"], "/new", Some("b")),
            "litek8s install server --monitoring --node-name=b --data-dir=/new --no-node"
        );
    }
}
