//! The capabilities of a container, by their names without `CAP_`.

use crate::ContainerSpec;

/// In the order of their numbers in capability.h.
const NAMES: &str = "CHOWN DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID KILL SETGID SETUID SETPCAP LINUX_IMMUTABLE \
    NET_BIND_SERVICE NET_BROADCAST NET_ADMIN NET_RAW IPC_LOCK IPC_OWNER SYS_MODULE SYS_RAWIO SYS_CHROOT SYS_PTRACE \
    SYS_PACCT SYS_ADMIN SYS_BOOT SYS_NICE SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG MKNOD LEASE AUDIT_WRITE AUDIT_CONTROL \
    SETFCAP MAC_OVERRIDE MAC_ADMIN SYSLOG WAKE_ALARM BLOCK_SUSPEND AUDIT_READ PERFMON BPF CHECKPOINT_RESTORE";
/// The fourteen that containerd and Docker give.
const DEFAULT: u64 = 0xa804_25fb;

/// The container's capabilities, as far as they are in the mask `available`.
pub(super) fn resolve(spec: &ContainerSpec, available: u64) -> Vec<&'static str> {
    let ((add_all, add), (drop_all, drop)) = (parse(&spec.capabilities.add), parse(&spec.capabilities.drop));
    let base = if drop_all {
        0
    } else if add_all {
        u64::MAX
    } else {
        DEFAULT
    };
    let wanted = if spec.privileged { u64::MAX } else { (base | add) & !drop };
    let granted = NAMES.split(' ').enumerate().filter(|(number, _)| wanted & available & (1 << number) != 0);
    granted.map(|(_, name)| name).collect()
}

/// Whether `ALL` is among the names, and the mask of the others. An unknown name is ignored, as by runc.
fn parse(names: &[String]) -> (bool, u64) {
    let (all, others): (Vec<&String>, Vec<&String>) =
        names.iter().partition(|name| name.eq_ignore_ascii_case("ALL"));
    let bits = others.into_iter().filter_map(|name| {
        let upper = name.to_ascii_uppercase();
        let plain = upper.strip_prefix("CAP_").unwrap_or(&upper);
        NAMES.split(' ').position(|known| known == plain).map(|number| 1_u64 << number)
    });
    (!all.is_empty(), bits.fold(0, |mask, bit| mask | bit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Capabilities;

    fn resolved(add: &[&str], drop: &[&str], available: u64) -> Vec<&'static str> {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let capabilities = Capabilities { add: owned(add), drop: owned(drop) };
        resolve(&ContainerSpec { capabilities, ..Default::default() }, available)
    }

    #[test]
    fn all_is_dropped_before_others_are_added() {
        assert_eq!(resolved(&["net_admin", "CAP_BPF"], &["all"], u64::MAX), ["NET_ADMIN", "BPF"]);
        assert_eq!(resolved(&[], &["NET_RAW", "FLYING"], u64::MAX).len(), 13);
        assert_eq!(resolved(&["FLYING"], &[], u64::MAX).len(), 14);
    }

    #[test]
    fn what_the_node_lacks_is_left_out() {
        let all = resolved(&["ALL"], &[], 0x1ff_feff_ffff);
        assert_eq!((all.len(), all.contains(&"SYS_RESOURCE")), (40, false));
    }
}
