//! Decides what an installation is to be, from the installed unit and the given flags. It changes nothing.

pub(crate) mod role_change;

use std::path::PathBuf;

use anyhow::{bail, ensure};
use litek8s_daemon::files::PRIVATE_FILE;
use litek8s_daemon::join_token::JoinToken;

use crate::flags::{self, Flags};
use crate::installed::{self, Installed};
use crate::machine::Machine;
use crate::options::Options;
use crate::program::Program;
use crate::service::{Role, SHARED_KUBECONFIG, STATE_DIR, Service};
use crate::unit::syntax::{self, Directive};
use crate::{binary, network_manager, unit};
use role_change::RoleChange;
use role_change::inherit::{self, Inheritance};

const TOKEN_FLAGS: [&str; 2] = ["token", "token-file"];
/// The mode of units, which `systemctl cat` shows to everybody.
pub(crate) const PUBLIC_FILE: u32 = 0o644;
/// The flags that a new server gets unless they are given, as names without dashes and their values.
pub const NEW_SERVER_FLAGS: &[(&str, &str)] = &[("listen", "0.0.0.0:6443")];
/// The same for a new node, whether it is an agent or a server.
pub const NEW_NODE_FLAGS: &[(&str, &str)] = &[("manage-firewall", "true"), ("manage-sysctls", "true")];
/// The text of a new configuration file.
pub const EMPTY_CONFIG: &str = "\
# Flags of the service by their names, for example:
#   node-name: kitchen
# A flag in the unit (`systemctl cat`) takes precedence. `litek8s install` checks this file and restarts the service.
";

pub(crate) struct Request<'a> {
    pub(crate) role: Role,
    pub(crate) options: &'a Options,
    pub(crate) flags: Flags,
    /// Whether a variable of the installer's environment has the token, or names its file.
    pub(crate) token_in_environment: bool,
}

pub(crate) struct Plan {
    pub(crate) service: Service,
    /// What is installed now.
    pub(crate) earlier: Option<Service>,
    /// In the order of writing: what a unit needs comes before it.
    pub(crate) files: Vec<File>,
    /// The names of the checks that may fail.
    pub(crate) skipped: Vec<String>,
    /// The token of a service that joins, or the one chosen for a first server. A member may have none.
    pub(crate) token: Option<JoinToken>,
    /// What the daemon will say about its settings.
    pub(crate) warning: Option<String>,
    pub(crate) change: RoleChange,
}

pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) text: String,
    pub(crate) mode: u32,
}

impl File {
    pub(crate) fn private(path: String, text: String) -> Self {
        Self { path, text, mode: PRIVATE_FILE }
    }
}

impl Plan {
    pub(crate) fn new(machine: &Machine, program: &Program, request: &Request<'_>) -> anyhow::Result<Self> {
        let role = request.role;
        let installed = Installed::find(machine, program, role)?;
        if let Some(file) = installed.as_ref().and_then(|installed| installed.overridden_by.as_ref()) {
            bail!("{file} replaces the unit's ExecStart: move that line into {}", unit::path(&role.unit()));
        }
        // Flags that are not valid any more can be corrected by this very command.
        let earlier = installed.as_ref().and_then(|installed| installed.service(program, role).ok());
        let mut change = RoleChange::new(machine, program, request, installed.is_some())?;
        let inheritance = Inheritance::of(program, &change, role)?;

        let mut flags = merge(program, inheritance.flags.clone(), installed.as_ref(), request)?;
        let (config, mut files) = (role.file(".yaml"), Vec::new());
        if flags.value("config").is_none_or(|file| file == config) {
            // A missing file is written below, so it cannot be parsed yet.
            flags.take(&["config"]);
            if machine.exists(&config) || machine.exists(role.file(".yaml.d")) {
                flags.set("config", &config);
            }
        }
        if installed.is_none() && role == Role::Server {
            add_server_defaults(
                program,
                &mut flags,
                !request.options.no_node && change.other_node().is_none(),
            )?;
        }
        if installed.is_none() && !change.has_node() {
            add_node_defaults(program, role, &mut flags)?;
        }
        let settings = inheritance.settle(machine, program, role, &mut flags, &mut change.notes)?;
        let mut effective = settings.clone();
        flags.iter().for_each(|(name, value)| effective.push(name, value));
        let parsed = program.parse(role, &effective).map_err(|error| match &installed {
            Some(_) => error.context(
                "the flags are not valid together with the installed ones (remove an installed flag \
                 with --unset FLAG)",
            ),
            None => error,
        })?;
        let mut service = Service::of(role, &parsed)?;
        for flag in ["cleanup", "in-cluster"] {
            ensure!(!parsed.is_given(flag), "--{flag} cannot be used in an installed service");
        }
        check_node(&service, request.options, change.other_node())?;
        change.check(machine, &service)?;
        if let Some(earlier) = &earlier {
            check_directories(earlier, &service)?;
        }

        if parsed.is_given("write-kubeconfig-mode") && !parsed.is_given("write-kubeconfig") {
            flags.set("write-kubeconfig", SHARED_KUBECONFIG);
            service.kubeconfig = Some(SHARED_KUBECONFIG.into());
        }
        let warning = program.warning_of(role, &flags);

        // Every user can read the unit.
        ensure!(
            !flags.has("agent-token"),
            "write `agent-token: SECRET` into {config} with mode 0600, or pass --agent-token-file"
        );
        let user = if role == Role::Agent { "node" } else { "server" };
        let is_new = request.token_in_environment || request.flags.has("token-file") || flags.has("token");
        let token = if service.join.is_none() {
            parsed.token()?.read_chosen()?
        } else if is_new
            || (change.is_fresh && role != Role::Agent)
            || (!service.is_member(machine) && installed.is_none())
        {
            let token = parsed.token()?.read_for(user)?;
            check_token(role, &token)?;
            Some(token)
        } else {
            // Not a short one: a member has no reason to show it to a server that it cannot verify.
            parsed.token()?.read().ok()
        };
        if let Some(token) = token.as_ref().filter(|_| is_new) {
            flags.take(&TOKEN_FLAGS);
            flags.set("token-file", &role.file("-token"));
            let text = if token.is_short() { token.reveal_secret().to_owned() } else { token.reveal() };
            files.push(File::private(role.file("-token"), text + "\n"));
        }
        if !flags.has("config") || settings != Flags::default() {
            flags.set("config", &config);
            files.push(File::private(config, inherit::config_text(&settings)));
        }
        files.extend(inherit::environment(machine, &change, role));

        if service.state_dir.is_some() && network_manager::is_installed(machine) {
            let (path, text) = (network_manager::FILE.to_owned(), network_manager::TEXT.to_owned());
            files.push(File { path, text, mode: PUBLIC_FILE });
        }
        let binary = binary::destination(machine);
        if let Some(state_dir) = service.state_dir.as_ref().filter(|_| service.runtime.is_some()) {
            files.extend(replace_unit(machine, unit::PODS, unit::pods(binary, state_dir))?);
        }
        files.extend(replace_unit(machine, unit::RETRY, unit::retry())?);
        let skipped = skipped_checks(installed.as_ref().or(change.former()), request.options);
        let mut text = unit::daemon(&service, binary, &flags);
        if !skipped.is_empty() {
            text = format!("{text}{}={}\n", installed::SKIPPED_CHECKS, skipped.join(" "));
        }
        files.extend(replace_unit(machine, &role.unit(), text)?);
        Ok(Self { service, earlier, files, skipped, token, warning, change })
    }

    /// Whether the machine has been running this service, or its node under another role.
    pub(crate) fn is_established(&self) -> bool {
        self.earlier.is_some() || self.change.has_node()
    }
}

/// The `flags` of a former role and the installed ones, changed as the request says.
fn merge(
    program: &Program,
    mut flags: Flags,
    installed: Option<&Installed>,
    request: &Request<'_>,
) -> anyhow::Result<Flags> {
    let daemon = program.daemon(request.role)?;
    flags.merge(installed.map(|installed| installed.flags.clone()).unwrap_or_default());
    for name in request.options.unset.iter().filter(|name| !is_skip_check(name)) {
        let name = flags::primary(daemon, name.trim_start_matches('-'));
        ensure!(flags.has(name), "--unset {name}: {} has no such flag", request.role.unit());
        flags.take(&[name]);
    }
    let mut given = request.flags.clone();
    given.make_paths_absolute(daemon)?;
    if request.token_in_environment || TOKEN_FLAGS.iter().any(|name| given.has(name)) {
        flags.take(&TOKEN_FLAGS);
    }
    flags.merge(given);
    Ok(flags)
}

fn is_skip_check(name: &str) -> bool {
    name.trim_start_matches('-') == "skip-check"
}

fn skipped_checks(installed: Option<&Installed>, options: &Options) -> Vec<String> {
    let kept = installed.filter(|_| !options.unset.iter().any(|name| is_skip_check(name)));
    let mut names = kept.map(|installed| installed.skipped_checks.clone()).unwrap_or_default();
    names.extend(options.skip_check.iter().map(|check| check.name()));
    names.sort_unstable();
    names.dedup();
    names
}

/// A new node looks after its machine. These are not the daemon's defaults, so that an upgrade changes nothing, and
/// neither does an agent that shares a kernel with others.
fn add_node_defaults(program: &Program, role: Role, flags: &mut Flags) -> anyhow::Result<()> {
    let parsed = program.parse(role, flags)?;
    for (name, value) in NEW_NODE_FLAGS {
        if parsed.value("node-dir").is_some() && !parsed.is_given(name) {
            flags.set(name, value);
        }
    }
    Ok(())
}

/// A new server serves other machines, and is a node.
fn add_server_defaults(program: &Program, flags: &mut Flags, is_node: bool) -> anyhow::Result<()> {
    let node_dir = flags::primary(program.daemon(Role::Server)?, "node-dir");
    // The node's flags are not valid without a directory, so an error here may mean just that.
    let has =
        |flags: &Flags, name| program.parse(Role::Server, flags).is_ok_and(|parsed| parsed.is_given(name));
    if is_node && !flags.has(node_dir) && !has(flags, node_dir) {
        flags.set(node_dir, STATE_DIR);
    }
    for &(name, value) in NEW_SERVER_FLAGS {
        if !flags.has(name) && !has(flags, name) {
            flags.set(name, value);
        }
    }
    Ok(())
}

fn check_node(service: &Service, options: &Options, other_node: Option<Role>) -> anyhow::Result<()> {
    if service.state_dir.is_some() {
        ensure!(
            !options.no_node,
            "--no-node applies only to a new server, and cannot be combined with --node-dir"
        );
        ensure!(
            service.open_ports.is_empty() || service.manages_firewall == Some(true),
            "--open-port needs --manage-firewall=true; to remove an installed --open-port, pass \
             --unset open-port"
        );
        if let Some(other) = other_node {
            bail!(
                "this machine is already a node ({} runs its agent), and can have only one agent. {}",
                other.unit(),
                role_change::advice(other, service.role)
            );
        }
    }
    Ok(())
}

/// A service with another directory would start empty, and leave its cluster or its pods behind.
fn check_directories(earlier: &Service, service: &Service) -> anyhow::Result<()> {
    let pairs: [(&str, &Option<PathBuf>, &Option<PathBuf>); 2] =
        [("server", &earlier.data_dir, &service.data_dir), ("node", &earlier.state_dir, &service.state_dir)];
    for (whose, earlier, wanted) in pairs {
        if let Some(earlier) = earlier.as_ref().filter(|earlier| wanted.as_ref() != Some(earlier)) {
            bail!(
                "the {whose}'s directory is {}, and an upgrade cannot change it. To move it, run \
                 `litek8s uninstall` (which keeps the data), move the directory, leave a symbolic \
                 link at the old path so that volumes are still found, and install again",
                earlier.display()
            );
        }
    }
    Ok(())
}

fn check_token(role: Role, token: &JoinToken) -> anyhow::Result<()> {
    ensure!(
        role == Role::Agent || token.user() == "server",
        "this token only lets nodes join: to add a server or a witness, use the server-token file of a running server"
    );
    Ok(())
}

/// The files that put `text` in the place of a unit. Of one written by hand, a copy and its own settings are kept.
fn replace_unit(machine: &Machine, name: &str, text: String) -> anyhow::Result<Vec<File>> {
    let (path, mut files) = (unit::path(name), Vec::new());
    let earlier = machine.read_if_exists(&path)?;
    if let Some(earlier) = earlier.filter(|earlier| !earlier.starts_with(unit::HEADER)) {
        let is_user =
            |found: &Directive| matches!(found.key.as_str(), "User" | "DynamicUser") && found.value != "root";
        ensure!(
            !syntax::directives(&earlier).iter().any(is_user),
            "{path} sets a non-root user, who would not be able to read the files in /etc/litek8s: \
             remove that line, or replace the binary and restart the unit yourself"
        );
        // Both are private, because the unit may have had a token.
        let settings = installed::own_settings(&earlier, &text);
        files.extend(settings.map(|text| File::private(format!("{}/kept.conf", unit::drop_ins(name)), text)));
        files.push(File::private(format!("{}/replaced-unit.txt", unit::drop_ins(name)), earlier));
    }
    files.push(File { path, text, mode: PUBLIC_FILE });
    Ok(files)
}

#[cfg(test)]
mod tests;
