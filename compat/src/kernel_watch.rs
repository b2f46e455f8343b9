//! Records all changes of a node's links, addresses, rules, routes and nftables during a test.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use litek8s_lab::{Member, Netns};
use tempfile::NamedTempFile;

use crate::cluster::printed;
use crate::{Background, Cluster, eventually};

/// The markers: each is added and removed as an address, and in the name of a table.
const START: &str = "127.9.9.1";
const END: &str = "127.9.9.2";

/// Programs that print the kernel's notifications.
#[derive(Debug)]
pub struct KernelWatch {
    netns: Netns,
    monitors: Vec<(Background, NamedTempFile)>,
}

impl KernelWatch {
    /// Starts recording a node's changes, and waits until the monitors listen.
    ///
    /// # Errors
    /// When a monitor cannot be started, or reports nothing.
    pub fn start(cluster: &Cluster, node: &Member) -> Result<Self> {
        let mut watch = Self { netns: cluster.lab.namespace(node)?, monitors: Vec::new() };
        for (program, objects) in [("ip", &["link", "address", "route", "rule"][..]), ("nft", &[])] {
            let (mut command, output) = (watch.netns.command(program)?, NamedTempFile::new()?);
            command.arg("monitor").args(objects).stdin(Stdio::null()).stdout(output.reopen()?);
            watch.monitors.push((Background::start(command)?, output));
        }
        watch.await_marker(START)?;
        Ok(watch)
    }

    /// Repeats a change until every monitor reports it. Returns their outputs, which then have all earlier changes.
    fn await_marker(&self, marker: &str) -> Result<Vec<String>> {
        let script = "ip address replace $0/32 dev lo && ip address delete $0/32 dev lo &&
            nft add table inet marker-$0 && nft delete table inet marker-$0";
        eventually("the kernel's monitors", || {
            printed(&self.netns.command("sh")?.args(["-c", script, marker]).output()?).context(script)?;
            let outputs = self.monitors.iter().map(|(_, output)| {
                let seen = std::fs::read_to_string(output)?;
                ensure!(seen.contains(marker), "no {marker} in {seen:?}");
                Ok(seen)
            });
            outputs.collect()
        })
    }

    /// Stops recording, and returns the changes that mention one of these addresses.
    ///
    /// # Errors
    /// When a monitor has ended early, or its output cannot be read.
    pub fn touched(self, addresses: &[&str]) -> Result<Vec<String>> {
        let mut touched = Vec::new();
        for seen in self.await_marker(END)? {
            let about = seen.lines().filter(|line| {
                // An address whose line starts with the index of its link, not "Deleted", is only a renewed lifetime.
                if line.contains(" inet ") && line.starts_with(|first: char| first.is_ascii_digit()) {
                    return false;
                }
                // A route of another program may name the address as its source, which is not a change of the address.
                let subject = line.split(" src ").next().unwrap_or_default();
                addresses.iter().any(|address| subject.contains(address))
            });
            touched.extend(about.map(str::to_owned));
        }
        Ok(touched)
    }
}
