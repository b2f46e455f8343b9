//! `litek8s uninstall`: stops the services, has the agent remove what it has made, and removes units and binary. The
//! units stay until the node is clean, so that the command can be repeated after a failure.

mod data;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use litek8s_daemon::println;

use crate::directories::Directories;
use crate::installed::Installed;
use crate::machine::Machine;
use crate::options::Uninstall;
use crate::plan::EMPTY_CONFIG;
use crate::program::{Parsed, Program};
use crate::service::{CONFIG_DIR, KUBECONFIG_LINK, Role, SHARED_KUBECONFIG};
use crate::systemd::State;
use crate::{binary, network_manager, preflight, unit};

/// The time for the pods' unit to end, once it has no pods.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The directories of the pods' logs.
const LOG_DIRS: [&str; 2] = ["/var/log/pods", "/var/log/containers"];

impl Uninstall {
    /// Removes the services of this machine with their pods and their network configuration. Blocks.
    ///
    /// # Errors
    /// When something could not be removed.
    pub fn run(self, program: &Program) -> anyhow::Result<()> {
        let machine = Machine::this();
        preflight::require_root_and_systemd(&machine)?;
        self.remove(&machine, program)?;
        // A server removes it when it stops, unless it has crashed.
        litek8s_kernel::ApiVip::remove_filter();
        Ok(())
    }

    pub(crate) fn remove(self, machine: &Machine, program: &Program) -> anyhow::Result<()> {
        let (mut directories, mut found) = (Directories::load(machine)?, Vec::new());
        for role in Role::ALL.into_iter().filter(|role| unit::is_managed(machine, *role)) {
            if let Some(installed) = Installed::find(machine, program, role)? {
                let service = installed.service(program, role).with_context(|| {
                    format!(
                        "nothing was removed, because the directories of {} are unknown: correct its \
                         flags or recreate its --config file, and run this again. The file only \
                         needs the directory and server settings that it had before, and may be empty",
                        role.unit()
                    )
                })?;
                directories.add(&service);
                found.push((installed, service));
            }
        }
        // The agent stops first, because it may have something to tell its server.
        for (_, service) in found.iter().rev() {
            println!("stopping {}", service.role.unit());
            machine.run("systemctl", &["disable", "--quiet", "--now", &service.role.unit()])?;
        }
        for (installed, service) in &found {
            let Some(state_dir) = &service.state_dir else { continue };
            println!(
                "stopping the pods, and removing the node's links, addresses, routes and nftables tables"
            );
            let mut flags = vec![format!("--state-dir={}", state_dir.display())];
            flags.extend(grace_flags(&program.parse(service.role, &installed.flags)?));
            let words =
                Vec::from_iter(["agent", "--cleanup"].into_iter().chain(flags.iter().map(String::as_str)));
            machine.run(binary::RUNNING, &words).context(
                "the services are stopped; run `litek8s uninstall` again after you have fixed this error",
            )?;
            LOG_DIRS.iter().for_each(|directory| machine.remove_if_empty(directory));
        }
        await_pods_unit(machine)?;
        remove_v1_cgroups(machine);
        machine.remove(network_manager::FILE)?;
        network_manager::reload(machine);

        if !self.delete_data {
            directories.save(machine)?;
        }
        let snapshots = data::outlasting_snapshots(machine, &directories);
        let passphrases = Vec::from_iter(snapshots.iter().map(|it| it.passphrase.clone()));
        let mut kept = data::delete(machine, &directories, &passphrases, self)?;
        remove_units(machine)?;
        if self.delete_data {
            kept.extend(data::delete_config(machine, &directories, &passphrases)?);
            kept.extend(snapshots.iter().map(|it| {
                let (passphrase, directory) = (it.passphrase.display(), it.directory.display());
                format!(
                    "{passphrase}: it decrypts the snapshots in {directory}; delete it when you no \
                 longer need them"
                )
            }));
            // So that a second run spares them too.
            Directories { snapshots, ..Directories::default() }.save(machine)?;
        } else {
            remove_generated_config(machine)?;
        }
        if binary::destination(machine) == binary::LOCAL
            || found.iter().any(|(unit, _)| unit.binary == binary::LOCAL)
        {
            match binary::find_unit(machine).filter(|_| machine.exists(binary::LOCAL)) {
                Some(unit) => kept.push(format!("{}: it is still used by {}", binary::LOCAL, unit.display())),
                None => machine.remove(binary::LOCAL)?,
            }
        }
        machine.remove(binary::PREVIOUS)?;

        println!("{}", if found.is_empty() { "no service was installed" } else { "litek8s is removed" });
        kept.iter().for_each(|line| println!("kept {line}"));
        for (mut installed, service) in found {
            installed.flags.take(&["token", "token-file", "config"]);
            if !self.delete_data {
                println!("the {}'s flags were: {}", service.role.name(), installed.flags.words().join(" "));
            }
            if service.role == Role::Witness || service.raft.is_some() {
                println!(
                    "if the cluster keeps running without this {} and still lists it, run \
                     `litek8s server remove NAME` on another server. If the remaining servers have \
                     no quorum, see `litek8s server recover`",
                    service.role.name()
                );
            } else if service.role == Role::Agent {
                println!(
                    "if the cluster keeps running without this node, run `kubectl delete node NAME`. \
                     Pods with a volume on this node then cannot start, and `litek8s volume move` \
                     works only while this agent is installed"
                );
            }
        }
        Ok(())
    }
}

/// The flags that give pods as long to stop as the service would at a shutdown.
fn grace_flags(parsed: &Parsed<'_>) -> Vec<String> {
    let names =
        ["", "-critical-pods", "-by-pod-priority"].map(|suffix| format!("shutdown-grace-period{suffix}"));
    let given = names.iter().filter(|name| parsed.is_given(name));
    given.map(|name| format!("--{name}={}", parsed.values(name).join(","))).collect()
}

/// What the user has written stays.
fn remove_generated_config(machine: &Machine) -> anyhow::Result<()> {
    for role in Role::ALL {
        machine.remove(role.file("-token"))?;
        if machine.read(role.file(".yaml")).as_deref() == Some(EMPTY_CONFIG) {
            machine.remove(role.file(".yaml"))?;
        }
    }
    if machine.path(KUBECONFIG_LINK).is_symlink() {
        machine.remove(KUBECONFIG_LINK)?;
    }
    machine.remove(SHARED_KUBECONFIG)?;
    machine.remove_if_empty(CONFIG_DIR);
    Ok(())
}

/// The unit refuses a manual stop. It ends when the agent's cleanup has told it to.
fn await_pods_unit(machine: &Machine) -> anyhow::Result<()> {
    let deadline = Instant::now() + STOP_TIMEOUT;
    while !State::of(machine, unit::PODS)?.is_stopped() {
        ensure!(
            Instant::now() < deadline,
            "{0} is still running: stop it with `systemctl kill {0}`, and run this again",
            unit::PODS
        );
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// With cgroup v1, systemd removes a unit's cgroups only in the hierarchies that it manages: not in `cpuset` or `freezer`.
fn remove_v1_cgroups(machine: &Machine) {
    for hierarchy in machine.mounts().into_iter().filter(|mount| mount.file_system == "cgroup") {
        let slice = hierarchy.point.join("system.slice");
        if machine.exists(slice.join(unit::PODS)) {
            remove_cgroup(machine, &slice.join(unit::PODS));
            machine.remove_if_empty(slice);
        }
    }
}

/// The kernel refuses to remove a cgroup that has processes.
fn remove_cgroup(machine: &Machine, cgroup: &Path) {
    for child in machine.entries(cgroup) {
        remove_cgroup(machine, &child);
    }
    machine.remove_if_empty(cgroup);
}

fn remove_units(machine: &Machine) -> anyhow::Result<()> {
    let names = [Role::Server.unit(), Role::Agent.unit(), unit::PODS.to_owned(), unit::RETRY.to_owned()];
    for name in
        names.into_iter().chain(unit::is_managed(machine, Role::Witness).then(|| Role::Witness.unit()))
    {
        // It fails for a unit that is not loaded, which has nothing to reset.
        let _ = machine.run("systemctl", &["reset-failed", &name]);
        for path in [unit::path(&name), unit::drop_ins(&name), unit::path(&name) + ".wants"] {
            machine.remove(path)?;
        }
    }
    machine.remove(format!("/run/systemd/system/{}.d", unit::PODS))?;
    machine.run("systemctl", &["daemon-reload"]).map(drop)
}

#[cfg(test)]
mod tests;
