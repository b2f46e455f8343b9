//! Turns a repository and its Secret into restic's environment and options.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;

use litek8s_protocol::backup::repository::{
    CA, PASSWORD, REST_PASSWORD, REST_USERNAME, S3_KEY, S3_KEY_ID, S3_REGION, S3_TOKEN, SSH_KEY,
    SSH_KNOWN_HOSTS,
};
use litek8s_protocol::backup::{Failure, Reason, Repository};
use rustix::fs::{MemfdFlags, Mode, fchmod, memfd_create};

/// ssh uses nothing of the machine's own configuration, and asks no question.
const SSH: &str = "ssh -F /dev/null -oBatchMode=yes -oIdentitiesOnly=yes -oStrictHostKeyChecking=yes -oUpdateHostKeys=no \
                   -oCheckHostIP=no -oGlobalKnownHostsFile=/dev/null -oConnectTimeout=30 -oServerAliveInterval=60";

#[derive(Default)]
pub(crate) struct Access {
    pub(crate) environment: Vec<(&'static str, String)>,
    /// Without any credential.
    pub(crate) arguments: Vec<String>,
    /// What restic or a server might repeat in an error.
    secrets: Vec<String>,
    files: Vec<File>,
}

impl Access {
    pub(crate) fn new(repository: &Repository, url: Option<&str>) -> Result<Self, Failure> {
        repository.validate()?;
        let mut access = Self::default();
        let value = |key| repository.get(key).map(str::to_owned);
        let url = url.map_or_else(|| with_user(repository), str::to_owned);
        access.secrets.extend(password_in(&url).map(str::to_owned));
        access.secrets.extend([REST_PASSWORD, S3_KEY, S3_TOKEN].into_iter().filter_map(value));
        let variables = [PASSWORD, S3_KEY_ID, S3_KEY, S3_TOKEN, S3_REGION];
        access.environment.extend(variables.into_iter().filter_map(|key| Some((key, value(key)?))));
        access.environment.push(("RESTIC_REPOSITORY", url));
        if let Some(certificate) = repository.get(CA) {
            let path = access.add_file(certificate)?;
            access.arguments.push(format!("--cacert={path}"));
        }
        if let Some(location) = repository.location.strip_prefix("sftp:") {
            let (destination, port) = ssh_destination(location).ok_or_else(|| {
                Failure::new(
                    Reason::InvalidConfig,
                    "the repository must be sftp:USER@HOST:/PATH or sftp://USER@HOST:PORT//PATH",
                )
            })?;
            let key = access.add_file(repository.get(SSH_KEY).unwrap_or_default())?;
            let hosts = access.add_file(repository.get(SSH_KNOWN_HOSTS).unwrap_or_default())?;
            access.arguments.push(format!(
                "--option=sftp.command={SSH} -i {key} -oUserKnownHostsFile={hosts} -p {port} -s -- {destination} sftp"
            ));
        }
        Ok(access)
    }

    pub(crate) fn redact(&self, text: &str) -> String {
        self.secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "***"))
    }

    /// Returns a path in this process's `/proc`, because ssh closes the descriptors that it inherits.
    fn add_file(&mut self, content: &str) -> Result<String, Failure> {
        let mut create = || -> io::Result<String> {
            let mut file = File::from(memfd_create("restic", MemfdFlags::CLOEXEC)?);
            fchmod(&file, Mode::RUSR)?;
            content.lines().try_for_each(|line| writeln!(file, "{line}"))?;
            let path =
                format!("/proc/{}/fd/{}", std::fs::read_link("/proc/self")?.display(), file.as_raw_fd());
            self.files.push(file);
            Ok(path)
        };
        create()
            .map_err(|error| Failure::new(Reason::Failed, format!("failed to pass a key to restic: {error}")))
    }
}

/// Before 0.16.1, restic takes the user of a REST server only from the URL.
fn with_user(repository: &Repository) -> String {
    let encode =
        |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20");
    match (repository.location.split_once("://"), repository.get(REST_USERNAME)) {
        (Some((scheme, rest)), Some(user)) if scheme.starts_with("rest:") => {
            let password = repository.get(REST_PASSWORD).unwrap_or_default();
            format!("{scheme}://{}:{}@{rest}", encode(user), encode(password))
        }
        _ => repository.location.clone(),
    }
}

fn password_in(url: &str) -> Option<&str> {
    Some(url.split_once("://")?.1.split_once('@')?.0.split_once(':')?.1)
        .filter(|password| !password.is_empty())
}

/// `USER@HOST` and the port, from what follows `sftp:`.
fn ssh_destination(location: &str) -> Option<(String, u16)> {
    let (destination, port) = match location.strip_prefix("//") {
        Some(url) => {
            let authority = url.split_once('/')?.0;
            authority.rsplit_once(':').filter(|_| !authority.ends_with(']')).unwrap_or((authority, "22"))
        }
        None => (location.split_once(':')?.0, "22"),
    };
    let destination = destination.replace(['[', ']'], "");
    let is_one_word = destination.chars().all(|it| it.is_ascii_alphanumeric() || "@.-_:".contains(it));
    (is_one_word && !destination.is_empty()).then_some((destination, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_sftp_give_one_word_for_ssh() {
        for (location, expected) in [
            ("me@nas:/backups", Some(("me@nas", 22))),
            ("//me@nas:2222//backups", Some(("me@nas", 2222))),
            ("//me@[::1]/backups", Some(("me@::1", 22))),
            ("me@my nas:/backups", None),
            ("nas", None),
        ] {
            assert_eq!(
                ssh_destination(location),
                expected.map(|(host, port)| (host.to_owned(), port)),
                "{location}"
            );
        }
    }

    #[test]
    fn the_password_of_a_rest_server_is_in_no_argument_or_message() {
        let secret = [(PASSWORD, "x"), (REST_USERNAME, "me"), (REST_PASSWORD, "a b@c/")];
        let access =
            Access::new(&Repository::new("rest:https://nas.example/", None, secret).unwrap(), None).unwrap();
        let (_, url) = access.environment.last().unwrap();
        assert_eq!(url, "rest:https://me:a%20b%40c%2F@nas.example/");
        assert_eq!(access.redact(url), "rest:https://me:***@nas.example/");
        assert!(access.arguments.is_empty());
    }
}
