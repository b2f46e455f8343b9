//! The list of a cluster's API servers, as served at [`SERVERS_PATH`] and kept in a file. This module never connects to
//! a server.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::files;

/// The path at which an API server lists the servers of its cluster, without authentication.
pub const SERVERS_PATH: &str = "/v1-litek8s/servers";
/// The path at which an API server serves its CA certificate in PEM, without authentication.
pub const CA_PATH: &str = "/v1-litek8s/ca";
/// The path at which an API server says whether it is ready, without authentication even if `/readyz` needs it.
pub const READY_PATH: &str = "/v1-litek8s/ready";
/// The maximum number of servers in a list that is accepted. Clusters have 3 or 5.
pub const MOST_SERVERS: usize = 64;
/// The maximum length of a response that is read, in bytes.
pub const LONGEST_ANSWER: usize = 64 * 1024;
/// The maximum length of a URL. A host name has at most 253 characters.
const LONGEST_URL: usize = 300;
/// The port of an `https` URL without one.
const HTTPS_PORT: u16 = 443;

/// `https://HOST:PORT`, always with its port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ServerUrl {
    /// A DNS name, or an IP address without brackets.
    host: String,
    port: u16,
}

/// The text is not the URL of a server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a server URL: expected https://HOST:PORT without a path")]
pub struct ServerUrlError(String);

impl ServerUrl {
    /// The DNS name, or the IP address without brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The TCP port.
    pub fn port(&self) -> u16 {
        self.port
    }
}

/// A URL that a person has typed, with `https://` in place of `http://`. Servers speak only TLS.
pub fn with_tls(url: &str) -> String {
    url.strip_prefix("http://").map_or_else(|| url.to_owned(), |rest| format!("https://{rest}"))
}

impl FromStr for ServerUrl {
    type Err = ServerUrlError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = || {
            let uri: http::Uri = text.parse().ok().filter(|_| text.len() <= LONGEST_URL)?;
            let bare = uri.scheme_str() == Some("https") && uri.path() == "/" && uri.query().is_none();
            let authority = uri.authority().filter(|authority| !authority.as_str().contains('@'))?;
            let host = authority.host().trim_matches(['[', ']']);
            let port = match authority.port() {
                Some(port) => port.as_str().parse().ok()?,
                // The authority may end with a colon and something that is not a port number.
                None if authority.as_str() == authority.host() => HTTPS_PORT,
                None => return None,
            };
            (bare && !host.is_empty() && port != 0).then(|| Self { host: host.to_owned(), port })
        };
        read().ok_or_else(|| ServerUrlError(text.chars().take(LONGEST_URL).collect()))
    }
}

impl fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "https://[{}]:{}", self.host, self.port)
        } else {
            write!(f, "https://{}:{}", self.host, self.port)
        }
    }
}

impl TryFrom<String> for ServerUrl {
    type Error = ServerUrlError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<ServerUrl> for String {
    fn from(url: ServerUrl) -> Self {
        url.to_string()
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Answer {
    servers: Vec<Entry>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    cluster: String,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    former: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "String::is_empty", rename = "raftAddress")]
    raft_address: String,
}

#[derive(Serialize, Deserialize)]
struct Entry {
    url: ServerUrl,
}

/// The text is not a list of servers.
#[derive(Debug, thiserror::Error)]
pub enum ServersError {
    /// It is not the expected JSON.
    #[error("not a list of servers: {0}")]
    Json(#[from] serde_json::Error),
    /// The list is empty or too long.
    #[error("a list of {0} servers; expected 1 to {MOST_SERVERS}")]
    Count(usize),
}

/// What a server reports about its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Told {
    /// The servers that are alive, in the order of the list, without duplicates.
    pub servers: Vec<ServerUrl>,
    /// The ID of the cluster; empty if it is not reported.
    pub cluster: String,
    /// The IDs of the clusters that this one replaced by `litek8s server recover`. Clients of this cluster must not
    /// return to them.
    pub former: BTreeSet<String>,
    /// The address at which other servers reach the reporting one for Raft; empty if it is not reported.
    pub raft_address: String,
}

/// Parses a response or a file.
///
/// # Errors
/// When it is not the expected JSON, lists no server or too many, or contains an invalid URL.
pub fn parse(text: &[u8]) -> Result<Told, ServersError> {
    let Answer { servers, cluster, mut former, raft_address } = serde_json::from_slice(text)?;
    for count in [servers.len(), former.len().max(1)] {
        if !(1..=MOST_SERVERS).contains(&count) {
            return Err(ServersError::Count(count));
        }
    }
    // A cluster that lists itself as replaced must not lose its clients.
    former.remove(&cluster);
    Ok(Told { servers: merged(servers.into_iter().map(|entry| entry.url)), cluster, former, raft_address })
}

/// Removes duplicates; the first occurrence stays.
pub fn merged(servers: impl IntoIterator<Item = ServerUrl>) -> Vec<ServerUrl> {
    let mut all: Vec<ServerUrl> = Vec::new();
    for server in servers {
        if !all.contains(&server) {
            all.push(server);
        }
    }
    all
}

/// The file `servers.json` in a state directory.
#[derive(Debug, Clone)]
pub struct ServersFile(PathBuf);

impl ServersFile {
    /// Refers to the file without reading it.
    pub fn of(state_dir: &Path) -> Self {
        Self(state_dir.join("servers.json"))
    }

    /// The saved servers. The file is only a cache: if it is missing or unreadable, the list is empty, and an
    /// unreadable file is logged.
    pub fn load(&self) -> Vec<ServerUrl> {
        self.read().map(|told| told.servers).unwrap_or_default()
    }

    /// The IDs of the clusters that must not be used any more.
    pub fn former(&self) -> BTreeSet<String> {
        self.read().map(|told| told.former).unwrap_or_default()
    }

    fn read(&self) -> Option<Told> {
        let path = self.0.display();
        match files::read_if_exists(&self.0) {
            Ok(text) => {
                let told = parse(text?.as_bytes());
                let spoilt = |error: &ServersError| tracing::warn!(%path, %error, "failed to parse the saved list of servers, ignoring it");
                told.inspect_err(spoilt).ok()
            }
            Err(error) => {
                tracing::warn!(%path, %error, "failed to read the saved list of servers, ignoring it");
                None
            }
        }
    }

    /// Saves the list of servers and the IDs of replaced clusters for the next start.
    ///
    /// # Errors
    /// When the directory or the file cannot be written.
    pub fn save(&self, servers: &[ServerUrl], former: &BTreeSet<String>) -> io::Result<()> {
        let servers = servers.iter().map(|url| Entry { url: url.clone() }).collect();
        if let Some(directory) = self.0.parent() {
            files::private_directory(directory)?;
        }
        let answer = Answer { servers, former: former.clone(), ..Answer::default() };
        files::write_private(&self.0, &serde_json::to_vec_pretty(&answer)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_reads_and_prints_with_its_port() {
        for (text, printed, host) in [
            ("https://192.0.2.1:6443", "https://192.0.2.1:6443", "192.0.2.1"),
            ("https://192.0.2.1:6443/", "https://192.0.2.1:6443", "192.0.2.1"),
            ("https://api.example.org", "https://api.example.org:443", "api.example.org"),
            ("https://[2001:db8::1]:6443", "https://[2001:db8::1]:6443", "2001:db8::1"),
        ] {
            let url: ServerUrl = text.parse().unwrap();
            assert_eq!((url.to_string().as_str(), url.host()), (printed, host));
        }
        for bad in [
            "",
            "192.0.2.1:6443",
            "http://a:1",
            "https://a/path",
            "https://a?x=1",
            "https://u:p@a:1",
            "https://a:0",
            "https://a:x",
        ] {
            assert!(bad.parse::<ServerUrl>().is_err(), "{bad}");
        }
    }

    #[test]
    fn an_answer_is_a_list_of_few_servers_each_once() {
        let entry =
            |number: usize| format!(r#"{{"name":"s{number}","url":"https://192.0.2.{number}:6443"}}"#);
        let list = |numbers: &[usize]| {
            let entries: Vec<String> = numbers.iter().map(|number| entry(*number)).collect();
            parse(format!(r#"{{"servers":[{}]}}"#, entries.join(",")).as_bytes())
        };
        let hosts: Vec<String> =
            list(&[2, 1, 2]).unwrap().servers.iter().map(|url| url.host().to_owned()).collect();
        assert_eq!(hosts, ["192.0.2.2", "192.0.2.1"]);
        let told =
            parse(br#"{"servers":[{"url":"https://192.0.2.1:6443"}],"cluster":"2","former":["1","2"]}"#);
        assert_eq!(told.unwrap().former, BTreeSet::from(["1".to_owned()]), "none takes its own place");
        assert!(matches!(list(&[]), Err(ServersError::Count(0))));
        assert!(matches!(list(&[1; 65]), Err(ServersError::Count(65))));
        assert!(matches!(parse(br#"{"servers":[{"url":"http://192.0.2.1"}]}"#), Err(ServersError::Json(_))));
    }

    #[test]
    fn a_kept_list_is_read_back_and_a_spoilt_one_is_as_none() {
        let directory = tempfile::tempdir().unwrap();
        let file = ServersFile::of(&directory.path().join("state"));
        assert!(file.load().is_empty());
        let servers =
            ["https://192.0.2.1:6443", "https://[2001:db8::1]:6443"].map(|url| url.parse().unwrap());
        let former = BTreeSet::from(["7f".to_owned()]);
        file.save(&servers, &former).unwrap();
        assert_eq!((file.load(), file.former()), (servers.to_vec(), former));
        std::fs::write(directory.path().join("state/servers.json"), "{").unwrap();
        assert!(file.load().is_empty());
    }
}
