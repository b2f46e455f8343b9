//! The installer's arguments for a step. The file's settings become flags of the unit, so the installer checks them,
//! keeps those that the owner made by hand, and undoes a change with which the daemon does not start.

use crate::facts::{DEFAULT_PORT, Facts};
use crate::file::{Role, Settings};
use crate::host::SECRETS;
use crate::plan::{Install, Kind, Situation};
use crate::record::Record;

/// What the installer gives a new machine. A setting that leaves the file returns to these, not to the daemon's default.
const INSTALLER_DEFAULTS: [(Option<Role>, &str, &str); 3] = [
    (Some(Role::Server), "listen", "0.0.0.0:6443"),
    (None, "manage-firewall", "true"),
    (None, "manage-sysctls", "true"),
];

/// The other names of flags, with the names that units have.
const ALIASES: [(Role, &str, &str); 4] = [
    (Role::Server, "kubeconfig", "write-kubeconfig"),
    (Role::Agent, "listen", "metrics-listen"),
    (Role::Agent, "state-dir", "data-dir"),
    (Role::Agent, "node-dir", "data-dir"),
];

/// `server` is the machine through which it would join.
pub(crate) fn arguments(
    situation: &Situation<'_>,
    install: &Install,
    facts: &Facts,
    server: usize,
) -> Vec<String> {
    let (index, machine) = (install.machine, &situation.file.machines[install.machine]);
    let (service, wanted) = (facts.services.get(&machine.role), situation.record(index, facts));
    let earlier =
        facts.record.as_ref().map(|(record, _)| record).filter(|record| record.role == machine.role);
    let (mut words, mut flags) = (vec![machine.role.to_string()], machine.settings.clone());
    let set =
        |flags: &mut Settings, key: &str, value: String| drop(flags.insert(key.to_owned(), vec![value]));

    // This is the installer's own flag, and only for a new server.
    if flags.remove("no-node").is_some() && !machine.is_node() && service.is_none() {
        words.push("--no-node".to_owned());
    }
    if service.is_none() || facts.name.is_none() {
        set(&mut flags, "node-name", machine.name.clone());
    }
    if install.kind == Kind::ChangeRole {
        words.push("--change-role".to_owned());
    }
    if let Some(server) = situation.server_of(install, server) {
        set(&mut flags, "server", situation.url_from(index, server));
    }
    if install.kind.needs_token() {
        set(&mut flags, "token-file", format!("{SECRETS}token"));
    } else if situation.needs_cluster_init(index, facts) {
        words.push("--cluster-init".to_owned());
    }
    if machine.role == Role::Server {
        let was_in_file = earlier.is_some_and(|record| record.settings.contains_key("tls-san"));
        let by_hand = service.and_then(|service| service.values("tls-san")).filter(|_| !was_in_file);
        let names = flags.entry("tls-san".to_owned()).or_insert_with(|| by_hand.cloned().unwrap_or_default());
        for address in wanted.address.iter().chain(&wanted.other_addresses) {
            if !names.contains(address) {
                names.push(address.clone());
            }
        }
        let has_port = ["listen", "https-listen-port"].iter().any(|key| flags.contains_key(*key));
        if service.is_none() && !has_port && situation.port() != DEFAULT_PORT {
            set(&mut flags, "listen", format!("0.0.0.0:{}", situation.port()));
        }
    }
    if let Some(address) = situation.external_address(install, facts) {
        set(&mut flags, "node-external-ip", address.to_string());
    }
    if let Some(address) = situation.paths.node_ips.get(&index) {
        set(&mut flags, "node-ip", address.to_string());
    }

    for key in
        earlier.iter().flat_map(|record| record.settings.keys()).map(|key| unit_name(machine.role, key))
    {
        let stays = flags.keys().any(|it| unit_name(machine.role, it) == key);
        if !stays && service.is_some_and(|service| service.flags.contains_key(key)) {
            words.push(reset(machine.role, key));
        }
    }
    if earlier.is_some_and(|record| record.skip_checks.iter().any(|it| !machine.skip_checks.contains(it))) {
        words.push("--unset=skip-check".to_owned());
    }
    words.extend(machine.skip_checks.iter().map(|check| format!("--skip-check={check}")));
    for (key, values) in &flags {
        words.extend(values.iter().map(|value| format!("--{key}={value}")));
    }
    words
}

fn unit_name(role: Role, key: &str) -> &str {
    ALIASES.iter().find(|(of, alias, _)| *of == role && *alias == key).map_or(key, |(_, _, name)| name)
}

/// The argument that undoes a setting.
fn reset(role: Role, key: &str) -> String {
    match INSTALLER_DEFAULTS.iter().find(|(of, name, _)| of.is_none_or(|of| of == role) && *name == key) {
        Some((_, _, default)) => format!("--{key}={default}"),
        None => format!("--unset={key}"),
    }
}

/// The settings of a machine's former role that its new one lacks, each followed by the argument that undoes it.
pub(crate) fn former_settings(wanted: &Record, facts: &Facts) -> Vec<String> {
    // The installer sets these for each role, and the machine must keep its directories.
    const OF_THE_ROLE: [&str; 5] = ["listen", "tls-san", "data-dir", "node-dir", "state-dir"];
    let former = facts.record.iter().filter(|(record, _)| record.role != wanted.role);
    let keys = former.flat_map(|(record, _)| record.settings.keys());
    let keys = keys.filter(|key| !wanted.settings.contains_key(*key) && !OF_THE_ROLE.contains(&key.as_str()));
    keys.flat_map(|key| [key.clone(), reset(wanted.role, key)]).collect()
}

/// The record while the installer runs. If it fails, the unit may have the old flags or the new ones, so this has both.
pub(crate) fn unfinished_record(wanted: &Record, install: &Install, facts: &Facts) -> Record {
    let mut record = Record { changes_role: install.kind == Kind::ChangeRole, ..wanted.clone() };
    if let Some((earlier, _)) = facts.record.as_ref().filter(|(earlier, _)| earlier.role == wanted.role) {
        record.settings = earlier.settings.clone().into_iter().chain(record.settings).collect();
        record
            .skip_checks
            .extend(earlier.skip_checks.iter().filter(|it| !wanted.skip_checks.contains(it)).cloned());
        record.address.clone_from(&earlier.address);
    }
    record
}
