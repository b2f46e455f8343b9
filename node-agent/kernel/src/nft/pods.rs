//! Writes the two tables of the node's pods, as `litek8s_plan::pods` describes them.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use ipnet::IpNet;
use litek8s_nft::Table;
use litek8s_plan::pods::{HOST_PORTS_TABLE, PODS_TABLE, PortMapping, host_ports_table, pods_table};

use super::{TableWatch, TableWriter};
use crate::{KernelError, Netns};

/// The writers of the tables for masquerading and for host ports.
#[derive(Debug)]
pub struct PodTables {
    pods: Mutex<TableWriter>,
    host_ports: Mutex<TableWriter>,
}

impl PodTables {
    /// Opens the sockets inside `namespace`.
    ///
    /// # Errors
    /// When netlink is not allowed.
    pub fn open(namespace: &Netns) -> Result<Self, KernelError> {
        let open = |name| TableWriter::open(namespace, name).map(Mutex::new);
        Ok(Self { pods: open(PODS_TABLE)?, host_ports: open(HOST_PORTS_TABLE)? })
    }

    /// Masquerades packets that leave the cluster from these pod networks, and drops the new connections of the
    /// `limited` addresses. Without networks the table is removed.
    ///
    /// # Errors
    /// When the kernel refuses the transaction.
    pub fn masquerade(&self, networks: &[IpNet], limited: &[IpAddr]) -> Result<(), KernelError> {
        converge(&self.pods, pods_table(networks, limited).as_ref())
    }

    /// Makes these the host ports of the pods. Without mappings the table is removed.
    ///
    /// Reaching a pod on `bridge` from 127.0.0.1 needs `route_localnet` there. It is on only while the table keeps pods
    /// away from the node's loopback addresses.
    ///
    /// # Errors
    /// When the kernel refuses the transaction.
    pub fn map_host_ports(
        &self,
        namespace: &Netns,
        mappings: &[PortMapping],
        bridge: &str,
    ) -> Result<(), KernelError> {
        let table = host_ports_table(mappings);
        let route_localnet = format!("net/ipv4/conf/{bridge}/route_localnet");
        if table.is_none() && namespace.read_sysctl(&route_localnet).is_ok_and(|value| value.trim() != "0") {
            namespace.write_sysctl(&route_localnet, "0")?;
        }
        converge(&self.host_ports, table.as_ref())?;
        if table.is_some() { namespace.write_sysctl(&route_localnet, "1") } else { Ok(()) }
    }

    /// The watches of the table for masquerading and of the one for host ports.
    pub fn watches(&self) -> [TableWatch; 2] {
        [&self.pods, &self.host_ports]
            .map(|writer| writer.lock().unwrap_or_else(PoisonError::into_inner).watch())
    }
}

fn converge(writer: &Mutex<TableWriter>, desired: Option<&Table>) -> Result<(), KernelError> {
    writer.lock().unwrap_or_else(PoisonError::into_inner).converge(desired).map(drop)
}
