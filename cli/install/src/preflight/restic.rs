//! Checks for the program that writes backups. Everything else works without it, so this only warns.

use super::kernel::has_program;
use super::{Check, Finding};
use crate::machine::Machine;
use crate::service::{Role, Service};

const OLDEST: (u32, u32) = (0, 14);

pub(super) fn check(machine: &Machine, service: &Service) -> Option<Finding> {
    if service.role != Role::Server && service.runtime.is_none() {
        return None;
    }
    if !has_program(machine, "restic") {
        return Some(Check::Restic.warns(
            "restic is missing: this machine cannot take or restore backups",
            "run `apt-get install restic` or `dnf install restic`; on Rocky Linux, AlmaLinux and RHEL, enable EPEL \
             first (`dnf install epel-release`)",
        ));
    }
    let output = machine.run("restic", &["version"]).ok()?;
    let version = output.split(' ').nth(1)?;
    let mut numbers = version.split('.').map(str::parse::<u32>);
    ((numbers.next()?.ok()?, numbers.next()?.ok()?) < OLDEST).then(|| {
        Check::Restic.warns(
            format!("restic {version} is too old for backups"),
            format!("put restic {}.{} or newer into /usr/local/bin", OLDEST.0, OLDEST.1),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Fixture, service};

    #[test]
    fn a_missing_or_old_restic_is_a_warning() {
        for (version, expected) in [
            (None, Some("restic is missing: this machine cannot take or restore backups")),
            (Some("0.11.0"), Some("restic 0.11.0 is too old for backups")),
            (Some("0.14.0"), None),
            (Some("1.0.0-dev"), None),
        ] {
            let fixture = Fixture::new();
            if let Some(version) = version {
                fixture.write("/usr/bin/restic", "");
                fixture.answer("restic version", &format!("restic {version} compiled with go1.19.8"));
            }
            let found = check(&fixture.machine, &service(Role::Server, ""));
            assert_eq!(
                found.as_ref().map(|it| (it.is_failure, &*it.problem)),
                expected.map(|it| (false, it))
            );
        }
    }
}
