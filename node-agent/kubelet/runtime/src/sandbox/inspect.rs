//! What a sandbox listens on, and what its running containers were started with.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde_json::Value;

use super::Sandbox;
use crate::ContainerId;
use crate::layout::read_json;

/// The most addresses that are read from each of the kernel's two tables.
const MAX_LISTENERS: usize = 64;
/// `TCP_LISTEN`, as `/proc/net/tcp` prints it.
const LISTEN: &str = "0A";

/// The settings of a running container. It has the values of Secrets, so it is not `Debug`.
#[derive(Default)]
pub struct StartedWith {
    /// The environment, by name.
    pub variables: BTreeMap<String, String>,
    /// The source of each mount on the host, by its path in the container.
    pub mounts: BTreeMap<PathBuf, PathBuf>,
}

impl Sandbox {
    /// The TCP addresses on which its containers listen. `None` if none of them runs, or they use the host's network. Blocks.
    pub fn listeners(&self) -> Option<Vec<SocketAddr>> {
        let mut containers = self.0.state.snapshot().containers.into_iter();
        let (id, record) =
            containers.find(|(_, record)| record.exit.is_none() && !self.spec().host_network)?;
        let table =
            |name: &str| File::open(format!("/proc/{}/net/{name}", record.pid)).and_then(read_listeners);
        // A kernel without IPv6 has only the first table.
        let mut all = [table("tcp").ok()?, table("tcp6").unwrap_or_default()].concat();
        all.sort();
        all.dedup();
        // Otherwise another process may have had that id.
        self.ensure_running(&id).is_ok().then_some(all)
    }

    /// `None` unless the container runs. Blocks.
    pub fn started_with(&self, id: &ContainerId) -> Option<StartedWith> {
        self.ensure_running(id).ok()?;
        let config: Value = read_json(&self.0.dir.config(id)).ok()??;
        let variables =
            config["process"]["env"].as_array()?.iter().filter_map(|one| one.as_str()?.split_once('='));
        let mount = |one: &Value| Some((one["destination"].as_str()?.into(), one["source"].as_str()?.into()));
        Some(StartedWith {
            variables: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            mounts: config["mounts"].as_array()?.iter().filter_map(mount).collect(),
        })
    }
}

/// The kernel lists the listening sockets first, so the connections, of which there may be many, are not read.
fn read_listeners(table: impl io::Read) -> io::Result<Vec<SocketAddr>> {
    let mut listeners = Vec::new();
    for line in BufReader::new(table).lines().skip(1).take(MAX_LISTENERS) {
        let line = line?;
        let [_, local, _, LISTEN, ..] = Vec::from_iter(line.split_whitespace())[..] else { break };
        listeners.extend(address(local));
    }
    Ok(listeners)
}

/// The address is printed as words of 32 bits in the machine's byte order.
fn address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let word = |at: usize| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
    };
    Some(SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listening_sockets_are_read() {
        let table = "sl local remote st\n\
            0: 0100007F:0050 00000000:0000 0A 0:0\n\
            1: 00000000000000000000000001000000:1F90 00000000000000000000000000000000:0000 0A 0:0\n\
            2: 0100007F:9C40 0100007F:0050 01 0:0\n";
        let found = read_listeners(table.as_bytes()).unwrap();
        assert_eq!(Vec::from_iter(found.iter().map(ToString::to_string)), ["127.0.0.1:80", "[::1]:8080"]);
    }
}
