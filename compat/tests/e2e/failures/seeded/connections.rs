//! Connections to the only replica of `archive` that stay open during an episode.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::{Context, Result, ensure};
use litek8s_compat::within;

use super::SETTLE_TIMEOUT;
use super::applications::{ARCHIVE, Client, ECHO_PORT, Probe};
use super::model::{Fault, Replica};
use super::monitor::Monitor;
use crate::failures::REQUEST_TIMEOUT;

pub(super) struct Connection<'a> {
    probe: &'a Probe,
    replica: Replica,
    stream: TcpStream,
    sent: usize,
}

impl<'a> Connection<'a> {
    /// Connects each client of `archive` to one of these pods, because a stand-in ends with its connections.
    pub(super) fn open_all(monitor: &Monitor<'a>, originals: &BTreeSet<String>) -> Result<Vec<Self>> {
        let probes = monitor.probes.iter().filter(|probe| probe.app == ARCHIVE);
        probes
            .map(|probe| within(SETTLE_TIMEOUT, "a connection", || Self::open(monitor, probe, originals)))
            .collect()
    }

    fn open(monitor: &Monitor<'_>, probe: &'a Probe, originals: &BTreeSet<String>) -> Result<Self> {
        let address = SocketAddr::new(probe.target.parse()?, ECHO_PORT);
        let stream = monitor
            .network(&probe.client)?
            .run(|| TcpStream::connect_timeout(&address, REQUEST_TIMEOUT))??;
        stream.set_read_timeout(Some(SETTLE_TIMEOUT))?;
        let name = BufReader::new(&stream).lines().next().context("the pod did not send its name")??;
        ensure!(originals.contains(&name), "{name} is a stand-in");
        let replica = monitor.checker().pods.keys().find(|pod| pod.name == name).cloned();
        Ok(Self { probe, replica: replica.context("the pod has ended")?, stream, sent: 0 })
    }

    /// A connection ends with the machine at either end, and with a VIP's holder that stays silent.
    pub(super) fn outlasts(&self, fault: &Fault) -> bool {
        match (&self.probe.client, fault) {
            (Client::Pod(own), Fault::PowerOff(node)) => node != own && *node != self.replica.node,
            (Client::Laptop(_), Fault::PowerOff(_) | Fault::Paused(_)) => false,
            _ => true,
        }
    }

    /// A silence of more than eight seconds may end the connections between the nodes that it separates.
    pub(super) fn outlasts_long(&self, silence: &Fault) -> bool {
        match (&self.probe.client, silence) {
            (Client::Pod(own), _) if *own == self.replica.node => true,
            (Client::Pod(own), Fault::Paused(node)) => node != own && *node != self.replica.node,
            _ => false,
        }
    }

    /// Sends a byte, which TCP repeats for as long as a silence lasts.
    pub(super) fn send(&mut self) -> Result<()> {
        self.sent += 1;
        self.stream.write_all(b"x").with_context(|| format!("the connection of {:?} broke", self.probe))
    }

    /// Fails unless every byte has come back.
    pub(super) fn verify(mut self) -> Result<()> {
        let echoed = self.stream.read_exact(&mut vec![0; self.sent]);
        echoed.with_context(|| format!("the connection of {:?} broke", self.probe))
    }
}
