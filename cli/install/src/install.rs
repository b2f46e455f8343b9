//! `litek8s install`: plans, checks, writes and restarts. Running it again after an interruption completes it.

use std::io::IsTerminal;

use anyhow::{Context, bail, ensure};
use litek8s_daemon::{files, join_token, print, println};
use tokio_util::sync::CancellationToken;

use crate::directories::Directories;
use crate::flags::Flags;
use crate::machine::Machine;
use crate::options::{Install, Options, What};
use crate::plan::{PUBLIC_FILE, Plan, Request, role_change};
use crate::program::Program;
use crate::rollback::Rollback;
use crate::service::{CONFIG_DIR, KUBECONFIG_LINK, Role, Service};
use crate::systemd::{self, Outcome, State};
use crate::{binary, network_manager, next_steps, preflight, unit};

impl Install {
    /// Installs or upgrades a service; without a subcommand, the binary and every service that the machine has. Blocks
    /// until they are ready, or until `interrupt`.
    ///
    /// # Errors
    /// When a flag is not valid or a check fails, and then nothing was changed; when a service does not become ready.
    pub fn run(self, program: &Program, interrupt: &CancellationToken) -> anyhow::Result<()> {
        let machine = Machine::this();
        let (role, arguments) = match self.what {
            Some(What::Server(arguments)) => (Role::Server, arguments),
            Some(What::Agent(arguments)) => (Role::Agent, arguments),
            Some(What::Witness(arguments)) => (Role::Witness, arguments),
            None => return upgrade(&machine, program, interrupt),
        };
        let (options, flags) = arguments.split(program.daemon(role)?)?;
        let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let token_in_environment = is_set(join_token::VARIABLE) || is_set("LITEK8S_TOKEN_FILE");
        preflight::require_root_and_systemd(&machine)?;
        let request = Request { role, options: &options, flags, token_in_environment };
        let plan = Plan::new(&machine, program, &request)?;
        let node = role_change::remaining_node(&machine, program, &plan, &options)?;
        let plans = || node.iter().chain([&plan]);
        for plan in plans() {
            warn(plan);
            preflight::run(&machine, plan, options.dry_run)?;
        }
        if options.dry_run {
            plans().for_each(show);
            return Ok(());
        }
        plans().try_for_each(|plan| apply(&machine, plan, &options, interrupt))?;
        let terminal = std::io::stdout().is_terminal();
        let script = next_steps::script_command(std::env::var(next_steps::SCRIPT_URL).ok().as_deref());
        let source = next_steps::default_source();
        print!("{}", next_steps::text(&machine, &plan.service, source, &script, terminal));
        Ok(())
    }
}

fn upgrade(machine: &Machine, program: &Program, interrupt: &CancellationToken) -> anyhow::Result<()> {
    let (options, mut plans) = (Options::default(), Vec::new());
    for role in Role::ALL.into_iter().filter(|role| unit::is_managed(machine, *role)) {
        preflight::require_root_and_systemd(machine)?;
        let request =
            Request { role, options: &options, flags: Flags::default(), token_in_environment: false };
        let plan = Plan::new(machine, program, &request)?;
        warn(&plan);
        preflight::run(machine, &plan, false)
            .with_context(|| format!("`litek8s install {}`", role.name()))?;
        plans.push(plan);
    }
    if plans.is_empty() {
        binary::install(machine)?;
        println!(
            "No service is installed. `litek8s install server` or `litek8s install agent` installs one."
        );
    }
    plans.iter().try_for_each(|plan| apply(machine, plan, &options, interrupt))
}

fn warn(plan: &Plan) {
    if let Some(warning) = &plan.warning {
        println!("warning: {warning}");
    }
    plan.change.notes.iter().for_each(|note| println!("note: {note}"));
}

fn show(plan: &Plan) {
    for service in &plan.change.retired {
        println!("\n# {} would be stopped and removed, and its data kept", service.role.unit());
    }
    for file in &plan.files {
        println!("\n# {}, mode {:04o}", file.path, file.mode);
        if file.mode == PUBLIC_FILE {
            print!("{}", file.text);
        }
    }
}

pub(crate) fn apply(
    machine: &Machine,
    plan: &Plan,
    options: &Options,
    interrupt: &CancellationToken,
) -> anyhow::Result<()> {
    ensure!(!interrupt.is_cancelled(), "interrupted");
    let rollback = Rollback::prepare(machine, plan)?;
    binary::install(machine)?;
    plan.change.clear_leftovers(machine, &plan.service)?;
    write(machine, plan)?;
    plan.change.retire(machine)?;
    network_manager::reload(machine);
    print!("{}", next_steps::undecided(&plan.service));
    print!("{}", next_steps::passphrase_note(&plan.service).unwrap_or_default());
    let unit = plan.service.role.unit();
    machine.run("systemctl", &["daemon-reload"])?;
    machine.run("systemctl", &["enable", "--quiet", &unit])?;
    let restart = || systemd::restart(machine, &unit, options.timeout(), interrupt);
    let Outcome::Ended(lines) = restart()? else { return Ok(()) };
    let ended = format!("{unit} exited before it was ready. Its last log lines:\n{lines}");
    let retried = format!(
        "systemd will keep restarting the service. Correct its flags with `litek8s install {}`, or \
         run `litek8s uninstall`",
        plan.service.role.name()
    );
    match rollback {
        Rollback::None => bail!("{ended}\n{retried}{}", plan.change.way_back()),
        Rollback::Advice(advice) => bail!("{ended}\n{retried}.\n{advice}"),
        Rollback::Files(replaced) => {
            let undo = || {
                replaced.restore(machine)?;
                plan.earlier.iter().try_for_each(|earlier| link_kubeconfig(machine, earlier))?;
                machine.run("systemctl", &["daemon-reload"])?;
                restart()
            };
            match undo().with_context(|| format!("{ended}\nfailed to restore the previous flags"))? {
                Outcome::Started => bail!("{ended}\nThe change was undone, and the service runs as before"),
                Outcome::Ended(lines) => {
                    bail!("{ended}\nThe change was undone, but the service exited again:\n{lines}\n{retried}")
                }
            }
        }
    }
}

pub(crate) fn write(machine: &Machine, plan: &Plan) -> anyhow::Result<()> {
    let service = &plan.service;
    files::private_directory(&machine.path(CONFIG_DIR))
        .with_context(|| format!("failed to create {CONFIG_DIR}"))?;
    let mut directories = Directories::load(machine)?;
    directories.claim(machine, service);
    directories.save(machine)?;
    // An agent without the pods' unit has started the supervisors' parent itself, and there can be only one.
    if let Some(state_dir) = &service.state_dir
        && machine.is_locked(state_dir.join("runtime/parent.lock"))
        && State::of(machine, unit::PODS)?.is_stopped()
    {
        machine.write(unit::POSTPONEMENT, &unit::postponement(), PUBLIC_FILE)?;
        println!("running pods are not restarted; they move into {} at the next boot", unit::PODS);
    }
    for file in &plan.files {
        if machine.read(&file.path).as_ref() != Some(&file.text) {
            println!("wrote {}", file.path);
        }
        machine.write(&file.path, &file.text, file.mode)?;
    }
    link_kubeconfig(machine, service)
}

fn link_kubeconfig(machine: &Machine, service: &Service) -> anyhow::Result<()> {
    let link = machine.path(KUBECONFIG_LINK);
    if let Some(kubeconfig) = &service.kubeconfig {
        if link.is_symlink() {
            machine.remove(KUBECONFIG_LINK)?;
        }
        if !link.exists() && machine.path(kubeconfig) != link {
            std::os::unix::fs::symlink(kubeconfig, link)
                .with_context(|| format!("failed to link {KUBECONFIG_LINK}"))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
