//! Turns a repository, its Secret and the route to it into restic's environment and options.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use litek8s_protocol::backup::repository::{
    CA, PASSWORD, REST_PASSWORD, REST_USERNAME, S3_KEY, S3_KEY_ID, S3_REGION, S3_TOKEN,
};
use litek8s_protocol::backup::{Endpoint, Failure, Reason, Repository, Scheme};
use tokio_util::sync::CancellationToken;

use crate::connect::{WAKE_TIMEOUT, connect, is_proxied};
use crate::memory_file::MemoryFile;
use crate::ssh::{Ssh, Switch};

const REPOSITORY: &str = "RESTIC_REPOSITORY";
const S3_VARIABLES: [&str; 4] = [S3_KEY_ID, S3_KEY, S3_TOKEN, S3_REGION];
const INHERITED: [&str; 4] = ["PATH", "TMPDIR", "SSL_CERT_FILE", "SSL_CERT_DIR"];
const PROXY_VARIABLES: [&str; 6] =
    ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "no_proxy"];
/// Where Go looks for the machine's certificate authorities, unless `SSL_CERT_FILE` is set.
const CA_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// How restic gets to a repository. On every route, restic and ssh check the server's certificate or host key themselves.
#[derive(Clone, Default)]
pub enum Route {
    /// It connects to the location.
    #[default]
    Direct,
    /// The repository is served at this URL instead, which may hold a password.
    Url(String),
    /// This SOCKS 5 proxy leads to the server. It is for the endpoints for which [`Route::takes_proxy`] holds.
    Proxy(SocketAddr),
    /// This port on loopback leads to the server. It is for all other endpoints.
    Port(SocketAddr),
}

impl Route {
    /// A proxy lets restic keep the server's name for TLS and for S3's signatures. ssh knows none, and Go uses none for loopback.
    #[must_use]
    pub fn takes_proxy(endpoint: &Endpoint) -> bool {
        endpoint.scheme != Scheme::Ssh && !endpoint.is_loopback()
    }
}

#[derive(Clone, Default)]
pub(crate) struct Access {
    pub(crate) environment: BTreeMap<&'static str, String>,
    /// The server that restic connects to itself.
    direct: Option<Endpoint>,
    has_connected: OnceLock<()>,
    proxy: Option<SocketAddr>,
    /// The certificate authorities that replace the machine's, and whether the machine's are needed.
    authorities: Vec<Arc<MemoryFile>>,
    needs_public_authorities: bool,
    ssh: Vec<Arc<Ssh>>,
    switch: Option<Arc<Switch>>,
    /// What restic or a server might repeat in an error.
    secrets: Vec<String>,
}

impl Access {
    pub(crate) fn new(repository: &Repository, route: &Route) -> Result<Self, Failure> {
        repository.validate()?;
        let (mut access, endpoint) = (Self::default(), Endpoint::of(&repository.location));
        let value = |key| repository.get(key).map(str::to_owned);
        let (mut url, mut port) = (with_user(repository), None);
        match route {
            Route::Direct => access.direct.clone_from(&endpoint),
            Route::Url(served) => url.clone_from(served),
            Route::Proxy(address) => access.proxy = Some(*address),
            Route::Port(address) => port = Some(*address),
        }
        if repository.location.starts_with("sftp:") {
            let forms = "the repository must be sftp:USER@HOST:/PATH or sftp://USER@HOST:PORT//PATH";
            let endpoint = endpoint.as_ref().ok_or_else(|| Failure::new(Reason::InvalidConfig, forms))?;
            access.ssh.push(Ssh::new(repository, endpoint, port).map_err(not_passed)?.into());
        } else if let Some((endpoint, port)) = endpoint.as_ref().zip(port) {
            url = at_port(&url, endpoint, port);
        }
        access.secrets.extend(password_in(&url).map(str::to_owned));
        access.secrets.extend([REST_PASSWORD, S3_KEY, S3_TOKEN].into_iter().filter_map(value));
        let of_s3 = S3_VARIABLES.into_iter().filter(|_| url.starts_with("s3:"));
        access.environment.extend(of_s3.chain([PASSWORD]).filter_map(|key| Some((key, value(key)?))));
        access.environment.insert(REPOSITORY, url);
        match repository.get(CA) {
            Some(certificate) => {
                access.authorities.push(MemoryFile::new(certificate).map_err(not_passed)?.into())
            }
            None => access.needs_public_authorities = endpoint.is_some_and(|it| it.scheme == Scheme::Https),
        }
        Ok(access)
    }

    /// Adds a second repository for restic to read. restic gives both the same options and variables.
    pub(crate) fn with_source(&self, source: &Self) -> Result<Self, Failure> {
        let (mut both, mut url) = (self.clone(), source.environment[REPOSITORY].clone());
        let of_s3 = |access: &Self| S3_VARIABLES.map(|key| access.environment.get(key).cloned());
        if [self, source].iter().all(|it| it.environment.contains_key(S3_KEY)) && of_s3(self) != of_s3(source)
        {
            let message = "restic cannot copy between two S3 repositories with different keys or regions: use the same \
                           for both, or reach one of them by SFTP, by REST or as a directory";
            return Err(Failure::new(Reason::InvalidConfig, message));
        }
        if self.proxy.is_some() && source.proxy.is_some() {
            let message =
                "this node reaches neither repository itself: put a node in charge that reaches one of them";
            return Err(Failure::new(Reason::Unreachable, message));
        }
        if let ([destination], [from]) = (&self.ssh[..], &source.ssh[..]) {
            both.switch = Some(Switch::new(from.clone(), destination.clone()).map_err(not_passed)?.into());
            url = Switch::source(&url);
        }
        both.environment
            .extend(S3_VARIABLES.into_iter().zip(of_s3(source)).filter_map(|(key, it)| Some((key, it?))));
        both.environment.insert("RESTIC_FROM_REPOSITORY", url);
        both.environment.insert("RESTIC_FROM_PASSWORD", source.environment[PASSWORD].clone());
        both.proxy = self.proxy.or(source.proxy);
        if both.proxy.is_some() {
            both.environment
                .extend(self.direct.iter().chain(&source.direct).map(|it| ("NO_PROXY", it.domain())));
        }
        both.authorities.extend_from_slice(&source.authorities);
        both.needs_public_authorities |= source.needs_public_authorities;
        both.ssh.extend_from_slice(&source.ssh);
        both.secrets.extend_from_slice(&source.secrets);
        Ok(both)
    }

    /// Gives `command` its whole environment, and options that have no credential.
    pub(crate) fn apply(&self, command: &mut std::process::Command) {
        let inherited =
            INHERITED.into_iter().chain(PROXY_VARIABLES.into_iter().filter(|_| self.proxy.is_none()));
        command.env_clear().envs(inherited.filter_map(|key| Some((key, std::env::var_os(key)?))));
        command.envs(&self.environment);
        if let Some(proxy) = self.proxy {
            command.envs(["HTTP_PROXY", "HTTPS_PROXY"].map(|key| (key, format!("socks5://{proxy}"))));
        }
        command.args(self.authorities.iter().map(|file| format!("--cacert={}", file.path)));
        if self.needs_public_authorities && !self.authorities.is_empty() {
            let mut bundles = std::env::var("SSL_CERT_FILE").into_iter().chain(CA_BUNDLES.map(str::to_owned));
            command
                .args(bundles.find(|path| Path::new(path).exists()).map(|path| format!("--cacert={path}")));
        }
        match &self.switch {
            Some(switch) => command.env("PATH", switch.path()),
            None => command.args(self.ssh.iter().map(|ssh| format!("--option=sftp.command={}", ssh.command))),
        };
    }

    /// Returns once the server has accepted a connection, now or earlier.
    pub(crate) fn await_server(&self, cancel: &CancellationToken) -> Result<(), Failure> {
        if let Some(endpoint) = &self.direct
            && self.has_connected.get().is_none()
            && !is_proxied(endpoint)
        {
            connect(endpoint, WAKE_TIMEOUT, cancel)?;
            self.has_connected.set(()).ok();
        }
        Ok(())
    }

    /// All that each ssh has logged so far.
    pub(crate) fn ssh_logs(&self) -> Vec<String> {
        self.ssh.iter().map(|ssh| ssh.log()).collect()
    }

    pub(crate) fn redact(&self, text: &str) -> String {
        self.secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "***"))
    }
}

fn not_passed(error: io::Error) -> Failure {
    Failure::new(Reason::Failed, format!("failed to pass a key to restic: {error}"))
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

/// The `url` of a server on another machine's loopback, at the port that leads there. A certificate may be for `localhost`.
fn at_port(url: &str, endpoint: &Endpoint, port: SocketAddr) -> String {
    let (start, rest) = url.split_at(url.find("://").map_or("s3:".len(), |at| at + "://".len()));
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let user = &authority[..authority.rfind('@').map_or(0, |at| at + 1)];
    let host = if endpoint.host == "localhost" { endpoint.host.clone() } else { port.ip().to_string() };
    format!("{start}{user}{host}:{}{path}", port.port())
}

fn password_in(url: &str) -> Option<&str> {
    Some(url.split_once("://")?.1.split_once('@')?.0.split_once(':')?.1)
        .filter(|password| !password.is_empty())
}

#[cfg(test)]
mod tests;
