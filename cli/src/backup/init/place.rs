//! Decides which repository `litek8s backup init` means, and which Secret gets its credentials. Pure.
//!
//! A new location gets a Secret of its own, so that the settings in force keep working, and the former repository stays readable.

use anyhow::{Context, Result, ensure};
use litek8s_crds::backup::{BackupConfig, BackupConfigStatus, Place};
use litek8s_daemon::pki::sha256_fingerprint;

/// What the cluster has for the first or the second repository.
#[derive(Default)]
pub(super) struct Current {
    pub(super) is_copy: bool,
    /// What the spec names.
    pub(super) wanted: Option<Place>,
    /// The settings in force, if they have ever worked.
    pub(super) working: Option<Place>,
    /// The node that the leader uses.
    pub(super) node: Option<String>,
    /// The other one of the two repositories.
    pub(super) other: Option<Place>,
    former: Vec<Place>,
}

/// The repository that the command sets up.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) place: Place,
    /// The Secret that has credentials for this location, if it is another than that of `place`.
    pub(super) seed: Option<String>,
}

impl Current {
    pub(super) fn of(config: Option<&BackupConfig>, is_copy: bool) -> Self {
        let Some(config) = config else { return Self { is_copy, ..Self::default() } };
        let (first, second) = (Some(config.place()), config.copy_place());
        let (wanted, in_force, other) = match is_copy {
            true => (config.spec.copy.as_ref().map(|copy| copy.place.clone()), second, first),
            false => (Some(config.spec.place()), first, second),
        };
        let status = status_of(config, is_copy).filter(|status| !status.repository_id.is_empty());
        Self {
            is_copy,
            wanted,
            working: in_force.filter(|_| status.is_some()),
            node: status.map(|status| status.node.clone()).filter(|node| !node.is_empty()),
            other,
            former: config.status.iter().flat_map(|status| status.former.clone()).collect(),
        }
    }

    /// `only_node` is the node of a cluster that has just one.
    pub(super) fn target(
        &self,
        repository: Option<&str>,
        node: Option<&str>,
        only_node: Option<&str>,
    ) -> Result<Target> {
        let known = || self.working.iter().chain(&self.wanted).chain(&self.former);
        let named = repository.or(self.wanted.as_ref().map(|it| &*it.repository)).context(match self.is_copy {
            true => "there is no second repository yet: name one, as in `litek8s backup init --copy s3:HOST/BUCKET`",
            false => "backups are not on yet: name a repository, as in `litek8s backup init /mnt/backups --node NODE`",
        })?;
        let alike = || {
            self.wanted
                .iter()
                .filter(|_| repository.is_none())
                .chain(known())
                .filter(|it| it.repository == named)
        };
        let node = node.or(alike().next().and_then(|it| it.node.as_deref()));
        let node = node.or(only_node.filter(|_| named.starts_with('/'))).map(str::to_owned);
        let mut place = Place { repository: named.to_owned(), node, secret_name: String::new() };
        let location = place.location();
        if let Some(other) = &self.other {
            let advice = if self.is_copy {
                "choose another location"
            } else {
                "run `litek8s backup init --no-copy` first"
            };
            ensure!(
                other.location() != location,
                "nothing was changed: {location} is the other repository: {advice}"
            );
        }
        let is_taken =
            |name: &str| self.working.iter().any(|it| it.secret_name == name && it.location() != location);
        let seed = alike().find(|it| it.location() == location).map(|it| it.secret_name.clone());
        if let Some(name) = seed.as_ref().filter(|name| !is_taken(name)) {
            place.secret_name.clone_from(name);
            return Ok(Target { place, seed: None });
        }
        let default = if self.is_copy { "backup-copy" } else { "backup" };
        place.secret_name = match known().chain(&self.other).any(|it| it.secret_name == default) {
            true => format!("{default}-{:.8}", sha256_fingerprint(location.as_bytes())),
            false => default.to_owned(),
        };
        Ok(Target { place, seed })
    }
}

pub(super) fn status_of(config: &BackupConfig, is_copy: bool) -> Option<&BackupConfigStatus> {
    if is_copy { config.copy_status() } else { config.status.as_ref() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(repository: &str, secret_name: &str) -> Place {
        Place {
            repository: repository.to_owned(),
            node: Some("a".to_owned()),
            secret_name: secret_name.to_owned(),
        }
    }

    #[test]
    fn no_location_gets_the_secret_that_another_one_needs() {
        let current = |wanted| Current {
            wanted: Some(place(wanted, "backup")),
            working: Some(place("/now", "backup")),
            other: Some(place("s3:copy", "backup-copy")),
            former: vec![place("s3:old", "old")],
            ..Current::default()
        };
        for (wanted, repository, node, expected) in [
            ("/now", None, None, "a:/now backup None"),
            ("/now", None, Some("b"), "b:/now backup-HASH None"),
            ("/now", Some("s3:new"), None, "s3:new backup-HASH None"),
            ("/now", Some("s3:old"), Some("b"), "s3:old old None"),
            ("s3:typo", Some("/now"), None, "a:/now backup None"),
            ("s3:edited", None, None, "s3:edited backup-HASH Some(\"backup\")"),
        ] {
            let Target { place, seed } = current(wanted).target(repository, node, None).unwrap();
            let hash = format!("{:.8}", sha256_fingerprint(place.location().as_bytes()));
            assert_eq!(
                format!("{} {} {seed:?}", place.location(), place.secret_name),
                expected.replace("HASH", &hash)
            );
        }
        assert!(
            current("/now")
                .target(Some("s3:copy"), None, None)
                .unwrap_err()
                .to_string()
                .contains("--no-copy")
        );
    }

    #[test]
    fn the_first_settings_use_the_default_secrets() {
        for (is_copy, expected) in [(false, "backup"), (true, "backup-copy")] {
            let current = Current::of(None, is_copy);
            assert_eq!(current.target(Some("/b"), None, Some("a")).unwrap().place, place("/b", expected));
            assert!(current.target(None, None, None).is_err());
        }
    }
}
