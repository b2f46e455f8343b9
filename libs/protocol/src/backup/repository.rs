//! Where a repository is, and the keys of the Secret that opens it. restic runs as root, so only the keys listed here reach
//! it: others, such as `RESTIC_PASSWORD_COMMAND`, would run programs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::backup::failure::{Failure, Reason};

/// The repository's password.
pub const PASSWORD: &str = "RESTIC_PASSWORD";
/// The user of a REST server.
pub const REST_USERNAME: &str = "RESTIC_REST_USERNAME";
/// That user's password.
pub const REST_PASSWORD: &str = "RESTIC_REST_PASSWORD";
/// The ID of an S3 key.
pub const S3_KEY_ID: &str = "AWS_ACCESS_KEY_ID";
/// That key.
pub const S3_KEY: &str = "AWS_SECRET_ACCESS_KEY";
/// The token of a temporary S3 key.
pub const S3_TOKEN: &str = "AWS_SESSION_TOKEN";
/// The bucket's region.
pub const S3_REGION: &str = "AWS_DEFAULT_REGION";
/// The key for SFTP, without a passphrase.
pub const SSH_KEY: &str = "SSH_PRIVATE_KEY";
/// The SFTP server's lines of a `known_hosts` file.
pub const SSH_KNOWN_HOSTS: &str = "SSH_KNOWN_HOSTS";
/// The CA of a REST or S3 server, in PEM.
pub const CA: &str = "CA_CERTIFICATE";

const KEYS: [&str; 10] = [
    PASSWORD,
    REST_USERNAME,
    REST_PASSWORD,
    S3_KEY_ID,
    S3_KEY,
    S3_TOKEN,
    S3_REGION,
    SSH_KEY,
    SSH_KNOWN_HOSTS,
    CA,
];

/// A restic repository with its credentials, which `Debug` leaves out.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    /// As restic takes it: `/PATH`, `sftp:…`, `rest:…` or `s3:…`.
    pub location: String,
    /// The node that has the folder. Without one, it is on the machine that runs restic.
    pub node: Option<String>,
    /// The node in charge of a remote repository. It is not in `node`, which an agent of 0.4.0 takes for a folder's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    via: Option<String>,
    secret: BTreeMap<String, String>,
}

impl Repository {
    /// Takes the keys of `secret` that this module names, without white space around their values.
    pub fn new(
        location: &str,
        node: Option<&str>,
        secret: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<[u8]>)>,
    ) -> Result<Self, Failure> {
        let repository =
            Self { location: location.to_owned(), node: None, via: None, secret: BTreeMap::new() };
        let mut repository = repository.with_keeper(node);
        for (key, value) in secret.into_iter().filter(|(key, _)| KEYS.contains(&key.as_ref())) {
            let key = key.as_ref();
            let text = str::from_utf8(value.as_ref()).ok().filter(|text| !text.contains('\0'));
            let text = text.ok_or_else(|| invalid(format!("the value of {key} is not text")))?;
            repository.secret.insert(key.to_owned(), text.trim_start_matches('\u{feff}').trim().to_owned());
        }
        repository.validate().map(|()| repository)
    }

    /// Fails unless the location is of a supported kind, and has the keys that this kind needs.
    pub fn validate(&self) -> Result<(), Failure> {
        let needed: &[&str] = match self.location.split_once(':') {
            _ if self.is_folder() => &[PASSWORD],
            Some(("rest", _)) => &[PASSWORD],
            Some(("sftp", _)) => &[PASSWORD, SSH_KEY, SSH_KNOWN_HOSTS],
            // Without keys, restic would ask a cloud's metadata service.
            Some(("s3", _)) => &[PASSWORD, S3_KEY_ID, S3_KEY],
            _ => return Err(invalid("the repository must begin with /, sftp:, rest: or s3:")),
        };
        let authority = self.location.split_once("://").and_then(|(_, rest)| rest.split('/').next());
        if authority.and_then(|it| it.rsplit_once('@')).is_some_and(|(user, _)| user.contains(':')) {
            return Err(invalid(format!(
                "the repository's URL contains a password: set the credentials as {REST_USERNAME} and \
                 {REST_PASSWORD}"
            )));
        }
        match needed.iter().find(|key| self.get(key).is_none()) {
            Some(key) => Err(invalid(format!("{key} is missing or empty"))),
            None => Ok(()),
        }
    }

    /// The node in charge, which has the folder, or reaches the remote repository for the other nodes.
    #[must_use]
    pub fn keeper(&self) -> Option<&str> {
        self.node.as_deref().or(self.via.as_deref())
    }

    /// The same location and credentials, with another [keeper](Self::keeper).
    #[must_use]
    pub fn with_keeper(mut self, node: Option<&str>) -> Self {
        *(if self.is_folder() { &mut self.node } else { &mut self.via }) = node.map(str::to_owned);
        self
    }

    /// Whether the location is a path.
    #[must_use]
    pub fn is_folder(&self) -> bool {
        self.location.starts_with('/')
    }

    /// The value of one of this module's keys, unless it is empty.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.secret.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }
}

impl std::fmt::Debug for Repository {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut fields = formatter.debug_struct("Repository");
        fields.field("location", &self.location).field("node", &self.keeper()).finish_non_exhaustive()
    }
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(Reason::InvalidConfig, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_keys_are_kept_and_none_is_shown() {
        let secret = [(PASSWORD, "hunter2\n"), ("RESTIC_PASSWORD_COMMAND", "true")];
        let repository = Repository::new("/backups", None, secret).unwrap();
        assert_eq!(repository.secret, [(PASSWORD.to_owned(), "hunter2".to_owned())].into());
        assert!(!format!("{repository:?}").contains("hunter2"));
    }

    #[test]
    fn a_mistake_is_named() {
        for (location, expected) in [
            ("backups", "must begin with"),
            ("rclone:remote", "must begin with"),
            ("s3:s3.example/bucket", S3_KEY_ID),
            ("sftp://me@nas.example:22/backups", SSH_KEY),
            ("rest:https://me:hunter2@nas.example/", "contains a password"),
        ] {
            let message = Repository::new(location, None, [(PASSWORD, "x")]).unwrap_err().message;
            assert!(message.contains(expected) && !message.contains("hunter2"), "{location}: {message}");
        }
    }
}
