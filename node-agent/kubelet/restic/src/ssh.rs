//! The ssh that restic runs for SFTP. It writes its errors to a log of ours, because restic may exit before it has passed
//! them on.

use std::fs::{self, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::{Command, Stdio};
use std::sync::Arc;

use litek8s_protocol::backup::repository::{SSH_KEY, SSH_KNOWN_HOSTS};
use litek8s_protocol::backup::{Endpoint, Repository};
use tempfile::TempDir;

use crate::memory_file::MemoryFile;

/// ssh uses nothing of the machine's own configuration, and asks no question. The timeout includes the server's greeting,
/// before which a NAS may have to start its disks.
const SSH: &str = "ssh -F /dev/null -oBatchMode=yes -oIdentitiesOnly=yes -oStrictHostKeyChecking=yes -oUpdateHostKeys=no \
                   -oCheckHostIP=no -oGlobalKnownHostsFile=/dev/null -oConnectTimeout=100 -oServerAliveInterval=60 \
                   -oLogLevel=ERROR";
const DEFAULT_PORT: u16 = 22;
/// ssh ends with its reason, and the line before may have the detail, such as a key that it failed to load.
const QUOTED_LINES: usize = 2;

pub(crate) struct Ssh {
    /// Its words are separated by spaces, and none needs quotes in restic's option.
    pub(crate) command: String,
    log: MemoryFile,
    _keys: [MemoryFile; 2],
}

impl Ssh {
    /// With a `tunnel`, ssh connects there, and still demands the host key of `endpoint`.
    pub(crate) fn new(
        repository: &Repository,
        endpoint: &Endpoint,
        tunnel: Option<SocketAddr>,
    ) -> io::Result<Self> {
        let file = |key| MemoryFile::new(repository.get(key).unwrap_or_default());
        let (key, hosts, log) = (file(SSH_KEY)?, file(SSH_KNOWN_HOSTS)?, MemoryFile::new("")?);
        let way = match tunnel {
            Some(address) => {
                let alias = known_name(endpoint, &hosts);
                format!("-oHostName={} -p {} -oHostKeyAlias={alias}", address.ip(), address.port())
            }
            None => format!("-p {}", endpoint.port),
        };
        let user = endpoint.user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
        let command = format!(
            "{SSH} -E {} -i {} -oUserKnownHostsFile={} {way} -s -- {user}{} sftp",
            log.path, key.path, hosts.path, endpoint.host
        );
        Ok(Self { command, log, _keys: [key, hosts] })
    }

    /// All that ssh has logged, in any run.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log.path).unwrap_or_default()).into_owned()
    }
}

/// The name under which ssh finds the host's key. Unlike with an alias, it also tries the name without the port.
fn known_name(endpoint: &Endpoint, hosts: &MemoryFile) -> String {
    let with_port = format!("[{}]:{}", endpoint.host, endpoint.port);
    let is_listed = || {
        let mut command = Command::new("ssh-keygen");
        command.args(["-F", &with_port, "-f", &hosts.path]).stdin(Stdio::null());
        command.output().map_or(true, |output| output.status.success())
    };
    if endpoint.port != DEFAULT_PORT && is_listed() { with_port } else { endpoint.host.clone() }
}

/// The end of a log as one line, with the fingerprint of an unexpected host key.
pub(crate) fn summarize(log: &str) -> Option<String> {
    let lines = Vec::from_iter(log.lines().map(str::trim).filter(|line| !line.is_empty()));
    let mut summary = lines[lines.len().saturating_sub(QUOTED_LINES)..].join(" ");
    if let Some(fingerprint) = lines.iter().rfind(|line| line.starts_with("SHA256:")) {
        summary += &format!(" The server's key is {fingerprint}");
    }
    (!summary.is_empty()).then_some(summary)
}

/// restic has one `sftp.command` for both repositories of a copy. So it gets none, and finds a script named `ssh` that runs the
/// right command.
pub(crate) struct Switch {
    directory: TempDir,
    _script: MemoryFile,
    _ends: [Arc<Ssh>; 2],
}

impl Switch {
    /// The host by which the script knows the source.
    const SOURCE: &str = "litek8s-source";

    pub(crate) fn new(source: Arc<Ssh>, destination: Arc<Ssh>) -> io::Result<Self> {
        // The script takes its own directory off the PATH. `set -f` keeps the brackets of an alias.
        let script = MemoryFile::new(&format!(
            "#!/bin/sh\nset -f\nPATH=${{PATH#*:}}\n[ \"$1\" != {} ] || exec {}\nexec {}",
            Self::SOURCE,
            source.command,
            destination.command
        ))?;
        fs::set_permissions(&script.path, Permissions::from_mode(0o500))?;
        let directory = tempfile::Builder::new().prefix("litek8s-ssh-").tempdir()?;
        symlink(&script.path, directory.path().join("ssh"))?;
        Ok(Self { directory, _script: script, _ends: [source, destination] })
    }

    /// restic's `PATH`.
    pub(crate) fn path(&self) -> String {
        format!("{}:{}", self.directory.path().display(), std::env::var("PATH").unwrap_or_default())
    }

    /// The source's `location`, with the host that the script knows.
    pub(crate) fn source(location: &str) -> String {
        match location.strip_prefix("sftp://") {
            Some(url) => format!("sftp://{}/{}", Self::SOURCE, url.split_once('/').unwrap_or_default().1),
            None => format!("sftp:{}:{}", Self::SOURCE, location.splitn(3, ':').nth(2).unwrap_or_default()),
        }
    }
}
