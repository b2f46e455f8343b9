//! `dev up --like-installer`: servers and agents with the processes and flags of a new installation. The flags come from
//! the installer's own lists, and this module holds the exceptions that a shared kernel makes necessary.

use std::net::{Ipv6Addr, SocketAddr};

use anyhow::Result;
use litek8s_dev::Setup;
use litek8s_install::{NEW_NODE_FLAGS, NEW_SERVER_FLAGS};

use crate::{Layout, Member, Runtime};

/// The flags that the installer gives to a new server or node, except those with paths.
pub(crate) fn installer_flags(
    setup: Setup,
    member: &Member,
    runtime: Runtime,
    layout: &Layout,
) -> Result<Vec<String>> {
    let is_server = matches!(member, Member::Server | Member::Peer(_));
    let is_node = !is_server || setup.servers_run_agents();
    let of_server = NEW_SERVER_FLAGS.iter().filter(|_| is_server);
    let flags = of_server.chain(NEW_NODE_FLAGS.iter().filter(|_| is_node));
    flags
        .map(|(name, value)| Ok(format!("--{name}={}", value_in_lab(name, value, runtime, layout)?)))
        .collect()
}

/// The installer's value of a flag, unless that would change the host or could not work in this cluster.
fn value_in_lab(name: &str, value: &str, runtime: Runtime, layout: &Layout) -> Result<String> {
    Ok(match name {
        // Most of these sysctls, such as kernel.panic, belong to the whole machine.
        "manage-sysctls" => "false".to_owned(),
        // A node without a runtime shares the host's /run, through which it would reach the host's firewalld.
        "manage-firewall" if runtime == Runtime::None => "false".to_owned(),
        "listen" if layout.ipv6_only => {
            SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), value.parse::<SocketAddr>()?.port()).to_string()
        }
        _ => value.to_owned(),
    })
}
