//! The groups and examples of `--help`, and pointers for commands that need Linux, that were removed, or that k3s and
//! kubectl spell differently.

use std::ffi::OsString;

use clap::Command;
use clap::error::ContextKind;

const GROUPS: [(&str, &str); 5] = [
    ("Set up", "cluster install uninstall migrate kubeconfig dev"),
    ("Inspect", "doctor tree ui query vip policy"),
    (
        "Manage",
        "server token certificate secrets-encrypt revoke-machine volume backup restore notify image peer",
    ),
    ("Run in the foreground", "apiserver agent witness lb controllers cni"),
    ("Other", "completion version"),
];

/// A command's help has those that begin with its name, and the program's has the first [`FIRST_STEPS`].
pub(crate) const EXAMPLES: &str = "\
cluster init root@192.0.2.10 pi@192.0.2.11
cluster apply
doctor --context home
doctor deploy/web -n shop
dev up --nodes 2
cluster apply --recovery-file litek8s-recovery.yaml
cluster reboot
cluster remove pi-2
install server
kubeconfig merge --context home
install agent --server https://192.0.2.10:6443 --token-file token
migrate check -f manifests/
kubeconfig create alice -n shop --role edit
kubeconfig revoke alice
tree -n shop
ui --context home
query node_memory_working_set_bytes --range 1h
vip explain svc/web -n shop
vip drain node/pi-1 --dry-run
vip drain node/pi-1 --undo
policy explain deploy/web svc/db 5432 -n shop
server list
server snapshot verify backup --passphrase-file passphrase
token create --ttl 1h
certificate check
secrets-encrypt status
revoke-machine pi-2
volume list -n shop
volume move pvc/data -n shop --to pi-2
backup init /mnt/backups --node pi-2
restore list -n shop
restore claim pvc/data -n shop --at 7d
restore files pvc/data -n shop photos/cat.jpg --to .
restore namespace shop --dry-run
restore cluster --recovery-file litek8s-recovery.yaml --all-lost
restore claim --missing
notify add ntfy
notify test
notify silence node/pi-2 --for 12h
image import app.tar
peer add laptop";
const FIRST_STEPS: usize = 5;

const ON_A_SERVER: &str = "run it on the server's own machine, for example through ssh";
const ON_A_NODE: &str = "run it on the node itself, for example through ssh";
const ON_LINUX: &str = "run it on a Linux machine, or use `litek8s dev up` for a cluster on this one";
/// The commands that the binaries for macOS and Windows lack, and what to do instead.
const LINUX_ONLY: &[(&str, &str)] = &[
    ("install", ON_LINUX),
    ("uninstall", "run it on the server or node itself, for example through ssh"),
    ("migrate", "run it on one of the k3s servers, for example through ssh"),
    ("image", "run it on the node itself, or use `litek8s dev load` for a dev cluster"),
    ("apiserver", ON_LINUX),
    ("agent", ON_LINUX),
    ("witness", ON_LINUX),
    ("controllers", "install the Helm chart, which runs them in the cluster"),
    ("cni", "the container runtime of a node runs it"),
    ("server recover", ON_A_SERVER),
    ("server reset", ON_A_SERVER),
    ("restore cluster", ON_A_SERVER),
    ("vip diff", ON_A_NODE),
];

/// The commands of 0.4.0 that `litek8s restore` has replaced, and what to run instead.
const REMOVED: &[(&str, &str)] = &[
    (
        "backup restore",
        "use `litek8s restore claim`, with --point for --backup and --at for --before; for --path, use \
         `litek8s restore files`",
    ),
    (
        "backup restore-server",
        "use `litek8s restore cluster`, with --credential RESTIC_PASSWORD=FILE for --password-file",
    ),
    ("volume restore", "use `litek8s restore claim`; `litek8s restore list` shows the copies of each PVC"),
    ("server snapshot restore", "use `litek8s restore cluster --snapshot FILE`"),
];

/// Groups the commands, and adds the examples.
pub(crate) fn add(cli: Command) -> Command {
    let (header, literal) = (*cli.get_styles().get_header(), *cli.get_styles().get_literal());
    // One paragraph, in which only commands are indented by two: scripts read it.
    let mut list = format!("{header}Commands:{header:#}\n");
    for (title, names) in GROUPS {
        list += &format!(" {header}{title}:{header:#}\n");
        for command in names.split(' ').filter_map(|name| cli.find_subcommand(name)) {
            let (name, about) = (command.get_name(), command.get_about().unwrap_or_default());
            list += &format!("  {literal}{name:16}{literal:#} {about}\n");
        }
    }
    let template = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    let cli = with_examples(cli.help_template(template), "");
    let lacking: Vec<&str> =
        LINUX_ONLY.iter().map(|(path, _)| *path).filter(|path| is_lacking(path)).collect();
    let lines: String = lacking.chunks(5).map(|line| format!("\n  {}", line.join(", "))).collect();
    with_section(cli, "Only on Linux", &lines)
}

/// Whether this binary lacks the command of a line such as `install server`.
fn is_lacking(line: &str) -> bool {
    let is_its_command = |(path, _): &(&str, _)| format!("{line} ").starts_with(&format!("{path} "));
    cfg!(not(target_os = "linux")) && LINUX_ONLY.iter().any(is_its_command)
}

fn with_examples(command: Command, path: &str) -> Command {
    let own = EXAMPLES
        .lines()
        .filter(|line| format!("{line} ").starts_with(path) && !is_lacking(line))
        .take(FIRST_STEPS);
    let lines: String = own.flat_map(|line| ["\n  litek8s ", line]).collect();
    let command = command.mut_subcommands(|inner| {
        let path = format!("{path}{} ", inner.get_name());
        with_examples(inner, &path)
    });
    with_section(command, "Examples", &lines)
}

/// Appends a section to a command's help, unless it is empty.
pub(crate) fn with_section(command: Command, title: &str, lines: &str) -> Command {
    let header = *command.get_styles().get_header();
    let before = command.get_after_help().map(|text| format!("{}\n\n", text.ansi())).unwrap_or_default();
    if lines.is_empty() {
        command
    } else {
        command.after_help(format!("{before}{header}{title}:{header:#}{lines}"))
    }
}

/// What to say if `error` is about a command that this binary lacks, because it was removed or needs Linux.
pub(crate) fn unavailable(arguments: &[OsString], error: &clap::Error) -> Option<String> {
    let unknown = error.get(ContextKind::InvalidSubcommand)?.to_string();
    if let Some((path, instead)) = entry(REMOVED, arguments, &unknown) {
        return Some(format!("`litek8s {path}` was removed: {instead}"));
    }
    let (path, instead) = entry(LINUX_ONLY, arguments, &unknown).filter(|(path, _)| is_lacking(path))?;
    Some(format!("`litek8s {path}` needs Linux: {instead}"))
}

/// The entry of `table` that the arguments name, if its last word is the `unknown` one.
fn entry<'a>(
    table: &[(&'a str, &'a str)],
    arguments: &[OsString],
    unknown: &str,
) -> Option<(&'a str, &'a str)> {
    let is_named = |(path, _): &(&str, _)| {
        let mut given = arguments.iter().skip(1);
        path.rsplit(' ').next() == Some(unknown) && path.split(' ').all(|name| given.any(|word| word == name))
    };
    table.iter().copied().find(is_named)
}

/// What to use instead of a command line that was refused.
pub(crate) fn pointer(arguments: &[OsString]) -> Option<&'static str> {
    let word = |at: usize| arguments.get(at).and_then(|word| word.to_str());
    Some(match (word(1)?, word(2)) {
        ("server", _) if arguments.iter().any(|word| word == "list" || word == "remove") => return None,
        ("server", next) if next.is_none_or(|next| next.starts_with('-')) => {
            "use `litek8s install server` to set up a server, or `litek8s apiserver` to run one in \
             the foreground; both accept k3s' flags"
        }
        ("status" | "check" | "health", _) => {
            "`litek8s doctor` shows what is wrong, and `litek8s tree` shows what is running"
        }
        ("etcd-snapshot" | "snapshot", _) => {
            "`litek8s server snapshot` saves the cluster's objects, `litek8s backup` includes volumes \
             too, and `litek8s restore` restores both"
        }
        ("check-config", _) => "`litek8s install` checks the machine before it changes anything",
        ("ctr" | "crictl", _) => {
            "use `litek8s image` for this machine's images, and kubectl for its containers"
        }
        ("kubectl" | "get" | "apply" | "describe" | "logs" | "exec", _) => {
            "kubectl is a separate program; run `litek8s kubeconfig merge` to add this cluster to \
             its kubeconfig"
        }
        ("token", Some("generate")) => "`litek8s token create` creates a token",
        ("secrets-encrypt", Some("enable")) => {
            "a cluster turns encryption on by itself; `litek8s secrets-encrypt status` shows it"
        }
        ("secrets-encrypt", Some("prepare" | "reencrypt" | "rotate-keys")) => {
            "`litek8s secrets-encrypt rotate` does all steps of a rotation"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use clap::Subcommand;

    use super::*;

    #[test]
    fn the_commands_that_need_linux_exist_and_each_has_an_alternative() {
        let cli = crate::cli::command();
        for (path, _) in LINUX_ONLY {
            assert!(
                path.split(' ').try_fold(&cli, |outer, name| outer.find_subcommand(name)).is_some(),
                "{path}"
            );
        }
        let only_here = crate::cli::linux::Command::augment_subcommands(Command::new("litek8s"));
        for name in only_here.get_subcommands().filter(|inner| !inner.is_hide_set()).map(Command::get_name) {
            assert!(LINUX_ONLY.iter().any(|(path, _)| *path == name), "{name}");
        }
    }

    #[test]
    fn a_removed_command_names_its_replacement() {
        for (line, replacement) in [
            ("litek8s backup -n shop restore data --evict", "`litek8s restore claim`"),
            ("litek8s backup restore-server --help", "`litek8s restore cluster`"),
            ("litek8s volume restore pvc/data", "`litek8s restore claim`"),
            ("litek8s help server snapshot restore", "`litek8s restore cluster --snapshot FILE`"),
        ] {
            let arguments: Vec<OsString> = line.split(' ').map(Into::into).collect();
            let error = crate::cli::command().try_get_matches_from(&arguments).unwrap_err();
            let message = unavailable(&arguments, &error).expect(line);
            assert!(message.contains("was removed") && message.contains(replacement), "{message}");
        }
    }

    #[test]
    fn an_unknown_word_is_a_command_of_linux_only_below_its_parents() {
        let named = |line: &str, unknown| {
            let arguments: Vec<OsString> = line.split(' ').map(Into::into).collect();
            entry(LINUX_ONLY, &arguments, unknown).map(|(path, _)| path)
        };
        assert_eq!(named("litek8s --log debug install server", "install"), Some("install"));
        assert_eq!(named("litek8s help restore cluster", "cluster"), Some("restore cluster"));
        assert_eq!(named("litek8s server cluster", "cluster"), None);
        assert_eq!(named("litek8s token rotat agent", "rotat"), None);
    }
}
