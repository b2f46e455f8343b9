//! Replaces this process by a command in a member's namespaces, so that the caller gets the command's exit code.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::machine::Machine;
use crate::state::Directory;
use crate::{ClusterName, Layout, Member, Topology, network};

/// Executes the command. Returns only with an error.
pub(crate) fn exec(name: &ClusterName, member: &Member, command: &[OsString]) -> Result<()> {
    let Some((program, arguments)) = command.split_first() else { bail!("no command given") };
    if Directory::of(name).load()?.is_none() {
        bail!("there is no dev cluster {name}: create it with `litek8s dev up --name {name}`");
    }
    let topology = Topology::new(name.clone(), Layout::default());
    network::open(&topology, member)?.enter()?;
    Machine::of(name, member).enter()?;
    let error = Command::new(program).args(arguments).exec();
    Err(error).with_context(|| format!("run {} in {member}", program.display()))
}
