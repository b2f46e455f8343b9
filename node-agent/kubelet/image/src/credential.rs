//! Registry credentials, and which images each is for, by the rules of the kubelet's keyring.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::Deserialize;

use crate::Digest;
use crate::reference::DOCKER_HUB;

/// A user name and a password for some repositories. Its `Debug` shows neither.
#[derive(Clone)]
pub struct Credential {
    /// A host in which `*` stands for any text within a label, perhaps with a port.
    host: String,
    /// The start of the repositories.
    path: String,
    pub(crate) login: Login,
    /// Names its origin in messages.
    pub(crate) source: String,
    /// Identifies its origin for good.
    uid: Option<String>,
}

/// What is shown to a registry.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Login {
    Password {
        username: String,
        password: String,
    },
    /// An OAuth 2 refresh token.
    IdentityToken(String),
}

/// An entry of Docker's `config.json`, or `auth` of `registries.yaml`.
#[derive(Clone, Default, Deserialize)]
pub(crate) struct LoginFields {
    username: Option<String>,
    password: Option<String>,
    /// `USERNAME:PASSWORD` in base64.
    auth: Option<String>,
    #[serde(alias = "identitytoken")]
    identity_token: Option<String>,
}

impl LoginFields {
    /// `None` if the entry is empty, as `docker login` leaves it when a credential helper has the password.
    pub(crate) fn login(&self) -> Result<Option<Login>, DockerConfigError> {
        let given = |field: &Option<String>| field.clone().filter(|text| !text.is_empty());
        if let Some(token) = given(&self.identity_token) {
            return Ok(Some(Login::IdentityToken(token)));
        }
        if let Some(auth) = given(&self.auth) {
            let auth: String = auth.chars().filter(|c| *c != '=' && !c.is_whitespace()).collect();
            let text = STANDARD_NO_PAD.decode(auth).ok().and_then(|bytes| String::from_utf8(bytes).ok());
            let pair = text.as_deref().and_then(|text| text.split_once(':'));
            let (username, password) = pair.ok_or(DockerConfigError::Auth)?;
            return Ok(Some(Login::Password { username: username.into(), password: password.into() }));
        }
        let password = self.password.clone().unwrap_or_default();
        Ok(given(&self.username).map(|username| Login::Password { username, password }))
    }
}

/// What is wrong with Docker's `config.json`. It never quotes the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DockerConfigError {
    /// It is not JSON of the expected form.
    #[error(r#"it must be JSON of the form {{"auths": {{"REGISTRY": {{"auth": "..."}}}}}}"#)]
    Form,
    /// The field `auth` of an entry is invalid.
    #[error("`auth` must be USERNAME:PASSWORD in base64")]
    Auth,
}

impl Credential {
    /// Reads Docker's `config.json`, or the older `.dockercfg`, which is its `auths` alone.
    ///
    /// `source` names the file in messages. Whoever shows a credential with the same `uid` later may use the images that
    /// were pulled with these, even if the password has changed.
    pub fn parse_docker_config(
        json: &[u8],
        source: &str,
        uid: Option<&str>,
    ) -> Result<Vec<Self>, DockerConfigError> {
        #[derive(Deserialize)]
        struct Config {
            auths: Option<BTreeMap<String, LoginFields>>,
        }
        let auths = crate::json::from_slice::<Config>(json)
            .and_then(|config| config.auths.map_or_else(|| crate::json::from_slice(json), Ok))
            .map_err(|_| DockerConfigError::Form)?;
        let mut credentials = Vec::new();
        for (key, fields) in auths {
            let Some(login) = fields.login()? else { continue };
            let key = key.split_once("://").map_or(key.as_str(), |(_, rest)| rest);
            let (host, path) = key.split_once('/').unwrap_or((key, ""));
            // `docker login` writes the path of the API, as in https://index.docker.io/v1/.
            let path = path.strip_prefix("v1/").or(path.strip_prefix("v2/")).unwrap_or(path);
            let (host, path) = (canonical_host(host).to_owned(), path.to_owned());
            credentials.push(Self {
                host,
                path,
                login,
                source: source.to_owned(),
                uid: uid.map(str::to_owned),
            });
        }
        Ok(credentials)
    }

    /// Those of `all` that are for `repository` on a host with these names, most specific first.
    pub(crate) fn matching<'a>(all: &'a [Self], hosts: &[&str], repository: &str) -> Vec<&'a Self> {
        let is_match = |it: &&Self| {
            repository.starts_with(&it.path)
                && hosts.iter().any(|host| host_matches(&it.host, canonical_host(host)))
        };
        let mut matching: Vec<_> = all.iter().filter(is_match).collect();
        matching.sort_by_key(|it| (std::cmp::Reverse(it.path.len()), it.host.contains('*')));
        matching
    }

    /// Hashes by which this credential is recognized later. `salt` makes them differ from image to image.
    pub(crate) fn fingerprints(&self, salt: &str) -> Vec<Digest> {
        let login = match &self.login {
            Login::Password { username, password } => format!("password {username:?} {password:?}"),
            Login::IdentityToken(token) => format!("token {token:?}"),
        };
        let texts = [login].into_iter().chain(self.uid.iter().map(|uid| format!("uid {uid:?}")));
        texts.map(|text| Digest::of(format!("{salt} {text}").as_bytes())).collect()
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential({}/{} from {})", self.host, self.path, self.source)
    }
}

/// Docker Hub has three names.
pub(crate) fn canonical_host(host: &str) -> &str {
    if matches!(host, "index.docker.io" | "registry-1.docker.io") { DOCKER_HUB } else { host }
}

fn host_matches(pattern: &str, host: &str) -> bool {
    fn split(host: &str) -> (Vec<String>, &str) {
        let (name, port) =
            host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).unwrap_or((host, "443"));
        (name.split('.').map(str::to_ascii_lowercase).collect(), port)
    }
    let ((patterns, wanted_port), (labels, port)) = (split(pattern), split(host));
    port == wanted_port
        && patterns.len() == labels.len()
        && patterns.iter().zip(&labels).all(|(pattern, label)| glob_matches(pattern, label))
}

fn glob_matches(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == text };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = text.strip_prefix(first).and_then(|text| text.strip_suffix(last));
    between
        .and_then(|text| middle.split('*').try_fold(text, |text, part| Some(text.split_once(part)?.1)))
        .is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Result<Vec<Credential>, String> {
        Credential::parse_docker_config(json.as_bytes(), "test", None).map_err(|error| error.to_string())
    }

    #[test]
    fn a_credential_goes_only_to_the_repositories_that_its_key_names() {
        for (key, host, repository, expected) in [
            ("https://index.docker.io/v1/", "registry-1.docker.io", "library/nginx", true),
            ("docker.io", "ghcr.io", "library/nginx", false),
            ("*.example.com", "eu.example.com", "a", true),
            ("*.example.com", "example.com", "a", false),
            ("*.example.com", "a.b.example.com", "a", false),
            ("r*-*u.example.com", "reg-eu.example.com", "a", true),
            ("example.com", "example.com.evil.org", "a", false),
            ("example.com", "example.com:5000", "a", false),
            ("http://example.com:5000/v2/", "example.com:5000", "a", true),
            ("example.com/team", "example.com", "team/app", true),
            ("example.com/team", "example.com", "other/app", false),
        ] {
            let all = parse(&format!(r#"{{"auths": {{"{key}": {{"auth": "dTpw"}}}}}}"#)).unwrap();
            assert_eq!(
                Credential::matching(&all, &[host], repository).len(),
                usize::from(expected),
                "{key} {host}"
            );
        }
    }

    #[test]
    fn both_file_formats_are_read_and_the_most_specific_key_comes_first() {
        let all = parse(
            r#"{"a.io": {"auth": "dTpwOnE="}, "a.io/x": {"username": "x", "password": "y"}, "b.io": {}}"#,
        );
        let all = all.unwrap();
        let logins: Vec<_> =
            Credential::matching(&all, &["a.io"], "x/z").iter().map(|it| it.login.clone()).collect();
        let login = |username: &str, password: &str| Login::Password {
            username: username.into(),
            password: password.into(),
        };
        assert!(logins == [login("x", "y"), login("u", "p:q")]);
    }

    #[test]
    fn no_message_shows_a_password() {
        for json in
            [r#"{"auths": {"a.io": "hunter2"}}"#, r#"{"auths": {"a.io": {"auth": "hunter2"}}}"#, "hunter2"]
        {
            assert!(!parse(json).unwrap_err().contains("hunter2"));
        }
        let parsed = parse(r#"{"a.io": {"username": "u", "password": "hunter2"}}"#).unwrap();
        assert!(!format!("{parsed:?}").contains("hunter2"));
    }
}
