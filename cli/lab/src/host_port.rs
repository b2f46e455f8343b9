//! The port of a cluster's API server on the host's 127.0.0.1, or on all of its addresses.

use std::net::{Ipv4Addr, TcpListener};

use anyhow::{Context, Result, bail};

use crate::state::{self, Directory, State};

/// The first port of the range. The range lies below the kernel's ephemeral ports, so that no client takes a cluster's
/// port while its server is down.
const FIRST: u16 = 26443;
const LAST: u16 = 26999;

/// Listens on the cluster's previous port, or on the first one that is free and not reserved by another cluster, and
/// saves it. A dead server thus gets the same port when it returns.
pub(crate) fn listen(directory: &Directory, state: &mut State) -> Result<TcpListener> {
    // The lock makes clusters choose one after another. Each sees the ports that others reserved, even if nothing
    // listens there yet.
    let _choosing = state::lock_all()?;
    let is_public = state.reach.listen_all || state.reach.in_container;
    let address = if is_public { Ipv4Addr::UNSPECIFIED } else { Ipv4Addr::LOCALHOST };
    let listener = if state.port == 0 { first_free(address)? } else { bind(address, state.port)? };
    state.port = listener.local_addr()?.port();
    directory.save(state)?;
    Ok(listener)
}

/// Fails if a new cluster cannot have the port of `--api-port`.
pub(crate) fn check(port: u16) -> Result<()> {
    bind(Ipv4Addr::LOCALHOST, port).map(drop).context("choose another --api-port, or leave that flag out")
}

fn bind(address: Ipv4Addr, port: u16) -> Result<TcpListener> {
    TcpListener::bind((address, port)).with_context(|| format!("listen on {address}:{port}"))
}

fn first_free(address: Ipv4Addr) -> Result<TcpListener> {
    let others = state::ports();
    let mut failed = None;
    for port in (FIRST..=LAST).filter(|port| !others.contains(port)) {
        match bind(address, port) {
            Ok(listener) => return Ok(listener),
            Err(error) => failed = Some(error),
        }
    }
    match failed {
        Some(error) => Err(error),
        None => bail!("other dev clusters use every port from {FIRST} to {LAST}"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::state::Phase;
    use crate::{ClusterName, Layout, Runtime};

    /// A cluster whose server has died. It is removed when dropped.
    struct Dead(Directory, State);

    impl Dead {
        fn new(number: usize) -> Self {
            let name: ClusterName = format!("labport{number}").parse().unwrap();
            let directory = Directory::of(&name);
            directory.create().unwrap();
            let mut state = State {
                name,
                layout: Layout::lan(0),
                suite: false,
                runtime: Runtime::None,
                private_registry: None,
                agent_programs: Default::default(),
                lossy_disks: false,
                api_vip: Vec::new(),
                sites: false,
                naming: Default::default(),
                setup: Default::default(),
                reach: Default::default(),
                paused: Default::default(),
                off: Default::default(),
                egress: false,
                slirp: None,
                proxy: None,
                publisher: None,
                phase: Phase::Up,
                port: 0,
                kubeconfig_copy: None,
                processes: Vec::new(),
                build: String::new(),
            };
            drop(listen(&directory, &mut state).unwrap());
            Self(directory, state)
        }
    }

    impl Drop for Dead {
        fn drop(&mut self) {
            let _ = self.0.remove();
        }
    }

    #[test]
    fn the_port_of_a_dead_server_is_nobody_elses() {
        let choosing: Vec<_> = (0..8).map(|number| std::thread::spawn(move || Dead::new(number))).collect();
        let mut clusters: Vec<Dead> = choosing.into_iter().map(|one| one.join().unwrap()).collect();
        let ports: BTreeSet<u16> = clusters.iter().map(|Dead(_, state)| state.port).collect();
        assert_eq!(ports.len(), clusters.len(), "{ports:?}");
        for Dead(directory, state) in &mut clusters {
            let port = state.port;
            assert_eq!(listen(directory, state).unwrap().local_addr().unwrap().port(), port);
        }
    }
}
