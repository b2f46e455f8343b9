//! The sysctls that make a host forward packets between its interfaces.

use std::path::Path;
use std::{fs, io};

use litek8s_plan::Family;

use crate::{KernelError, Netns};

const IPV4: &str = "/proc/sys/net/ipv4/ip_forward";
const IPV6_CONF: &str = "/proc/sys/net/ipv6/conf";

/// Switches forwarding on for all interfaces. Returns whether it was off.
///
/// An IPv6 router ignores router advertisements and drops the default routes that it learned from them. So the
/// interfaces that accept advertisements are first set to `accept_ra=2`, with which they go on doing so.
///
/// # Errors
/// When `/proc/sys` is read-only, or the kernel lacks the family.
pub fn enable_forwarding(namespace: &Netns, family: Family) -> Result<bool, KernelError> {
    let (key, enable): (_, fn() -> io::Result<bool>) = match family {
        Family::V4 => ("net.ipv4.ip_forward", || replace(Path::new(IPV4), "0", "1")),
        Family::V6 => ("net.ipv6.conf.all.forwarding", enable_ipv6),
    };
    namespace
        .within(enable)?
        .map_err(|source| KernelError::Refused { what: format!("sysctl {key}=1"), source })
}

fn enable_ipv6() -> io::Result<bool> {
    let switch = Path::new(IPV6_CONF).join("all/forwarding");
    if fs::read_to_string(&switch)?.trim() != "0" {
        return Ok(false);
    }
    for entry in fs::read_dir(IPV6_CONF)? {
        let entry = entry?;
        if ["all", "default", "lo"].iter().any(|name| entry.file_name() == *name) {
            continue;
        }
        match replace(&entry.path().join("accept_ra"), "1", "2") {
            // The interface is gone meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => drop(other?),
        }
    }
    replace(&switch, "0", "1")
}

/// Writes `new` if the sysctl is `old`, and returns whether it did.
fn replace(sysctl: &Path, old: &str, new: &str) -> io::Result<bool> {
    let found = fs::read_to_string(sysctl)?.trim() == old;
    if found {
        fs::write(sysctl, new)?;
    }
    Ok(found)
}
