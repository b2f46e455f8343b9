//! Keeps NetworkManager off the node's interfaces. Where udev does not mark them, it would run DHCP on them.

use crate::machine::Machine;

pub(crate) const FILE: &str = "/etc/NetworkManager/conf.d/litek8s.conf";
/// A section of its own, because `unmanaged-devices` is one list for all files (`NetworkManager.conf(5)`).
pub(crate) const TEXT: &str = "\
# Written by `litek8s install`.
[device-litek8s]
match-device=interface-name:litek8s*
managed=0
";

pub(crate) fn is_installed(machine: &Machine) -> bool {
    machine.exists("/etc/NetworkManager/conf.d")
}

/// Has it read its files again, which interrupts no connection.
pub(crate) fn reload(machine: &Machine) {
    if is_installed(machine) {
        // It fails if NetworkManager does not run, which reads them at its start.
        let _ = machine.run("nmcli", &["general", "reload", "conf"]);
    }
}
