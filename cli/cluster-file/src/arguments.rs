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
    if install.kind.needs_token() {
        set(&mut flags, "server", situation.url(server));
        set(&mut flags, "token-file", format!("{SECRETS}token"));
    } else if situation.needs_cluster_init(index, facts) {
        words.push("--cluster-init".to_owned());
    } else if machine.role == Role::Agent && earlier.is_some_and(|it| it.address != wanted.address) {
        set(&mut flags, "server", wanted.address.clone().unwrap_or_default());
    }
    if machine.role == Role::Server {
        let was_in_file = earlier.is_some_and(|record| record.settings.contains_key("tls-san"));
        let by_hand = service.and_then(|service| service.values("tls-san")).filter(|_| !was_in_file);
        let names = flags.entry("tls-san".to_owned()).or_insert_with(|| by_hand.cloned().unwrap_or_default());
        if !names.contains(&situation.addresses[index]) {
            names.push(situation.addresses[index].clone());
        }
        let has_port = ["listen", "https-listen-port"].iter().any(|key| flags.contains_key(*key));
        if service.is_none() && !has_port && situation.port() != DEFAULT_PORT {
            set(&mut flags, "listen", format!("0.0.0.0:{}", situation.port()));
        }
    }
    if let Some(address) = situation.external_address(install, facts) {
        set(&mut flags, "node-external-ip", address.to_string());
    }

    let removed = earlier.iter().flat_map(|record| record.settings.keys());
    for key in removed.filter(|key| service.is_some_and(|service| service.flags.contains_key(*key))) {
        let applies = |role: &Option<Role>| role.is_none_or(|role| role == machine.role);
        match INSTALLER_DEFAULTS.iter().find(|(role, name, _)| applies(role) && name == key) {
            _ if flags.contains_key(key) => {}
            Some((_, _, default)) => set(&mut flags, key, (*default).to_owned()),
            None => words.push(format!("--unset={key}")),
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
