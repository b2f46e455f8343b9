//! All firewalls of a machine at one moment. A failure with one of them does not keep the others from being handled.

use std::fmt;
use std::net::IpAddr;

use anyhow::{Context, ensure};

use crate::filter::{Change, Filter};
use crate::firewalld::ZoneFilter;
use crate::host::Host;
use crate::rules::{Access, Hook, Port};
use crate::{firewalld, iptables, nftables, ssh};

const FIREWALLD_IS_SILENT: &str = "firewalld has rules, and `firewall-cmd --state` fails";

/// What was found on a machine. Its methods block while they run the machine's programs.
pub struct Survey<'a> {
    host: &'a dyn Host,
    filters: Vec<(Table, Filter)>,
    has_firewalld: bool,
    unreadable: Vec<String>,
}

enum Table {
    /// The table `filter` of this program.
    Iptables(String),
    /// `FAMILY NAME`
    Nftables(String),
}

impl Table {
    /// Whether it sees the packets of this address's family.
    fn filters(&self, address: IpAddr) -> bool {
        let (Self::Iptables(name) | Self::Nftables(name)) = self;
        name.starts_with("inet ") || name.starts_with("ip6") == address.is_ipv6()
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Iptables(program) => f.write_str(program),
            Self::Nftables(table) => write!(f, "table {table}"),
        }
    }
}

impl<'a> Survey<'a> {
    /// Reads the firewalls, and changes nothing.
    pub fn of(host: &'a dyn Host) -> Self {
        let (mut filters, mut unreadable) = (Vec::new(), Vec::new());
        let mut tables =
            nftables::tables(host).map_err(|error| unreadable.push(format!("{error:#}"))).unwrap_or_default();
        for variant in iptables::Variant::all() {
            match variant.read(host) {
                Ok(None) => continue,
                Ok(Some((program, filter))) => filters.push((Table::Iptables(program), filter)),
                Err(error) => unreadable.push(format!("{error:#}")),
            }
            if !variant.is_legacy {
                tables.remove(&format!("{} filter", variant.family));
            }
        }
        let (has_firewalld, count) = (firewalld::is_running(host), tables.len());
        tables.retain(|table| !table.contains(" firewalld"));
        // At its start it writes its rules before it answers.
        if tables.len() < count && !has_firewalld {
            unreadable.push(FIREWALLD_IS_SILENT.to_owned());
        }
        for table in tables {
            match nftables::read(host, &table) {
                Ok(filter) => filters.push((Table::Nftables(table), filter)),
                Err(error) => unreadable.push(format!("table {table}: {error:#}")),
            }
        }
        Self { host, filters, has_firewalld, unreadable }
    }

    /// Why some could not be read.
    pub fn unreadable(&self) -> &[String] {
        &self.unreadable
    }

    /// The names of the firewalls that drop by default.
    pub fn dropping(&self) -> Vec<String> {
        let names = self.dropping_tables().map(Table::to_string);
        names.chain(self.has_firewalld.then(|| "firewalld".to_owned())).collect()
    }

    /// Whether a firewall other than firewalld closes the machine's own ports by default.
    pub fn closes_ports(&self) -> bool {
        self.filters.iter().any(|(_, filter)| filter.drops_at(Hook::Input))
    }

    /// Checks that the tables can get our chains.
    ///
    /// # Errors
    /// Names those that cannot be read, or that only their owner may change.
    pub fn check_tables(&self) -> anyhow::Result<()> {
        let checked = self.dropping_tables().map(|table| match table {
            Table::Iptables(_) => Ok(()),
            Table::Nftables(name) => {
                nftables::check_writable(self.host, name).with_context(|| table.to_string())
            }
        });
        combine(&self.unreadable, checked)
    }

    /// Checks that firewalld, if it runs, passes Services and `ports` once it has our zone.
    ///
    /// # Errors
    /// Says what the administrator has to do.
    pub fn check_firewalld(&self, ports: &[Port]) -> anyhow::Result<()> {
        if self.has_firewalld { firewalld::check(self.host, ports).context("firewalld") } else { Ok(()) }
    }

    /// What has to be filtered in firewalld's place; `None` without firewalld.
    ///
    /// # Errors
    /// When firewalld does not answer.
    pub fn zone_filter(&self, access: &Access) -> anyhow::Result<Option<ZoneFilter>> {
        ensure!(!self.unreadable.iter().any(|why| why == FIREWALLD_IS_SILENT), FIREWALLD_IS_SILENT);
        let read = || firewalld::zone_filter(self.host, access, &ssh::ports(self.host)).context("firewalld");
        self.has_firewalld.then(read).transpose()
    }

    /// Lets the traffic of pods and Services pass, and grants `access`. The machine's other ports are left to the
    /// owner's rules, and with firewalld to the [`zone_filter`](Self::zone_filter). Writes only what differs.
    ///
    /// # Errors
    /// Names each firewall that could not be read or changed.
    pub fn allow(self, access: &Access) -> anyhow::Result<()> {
        let ssh_ports = ssh::ports(self.host);
        let tables = self.filters.iter().map(|(table, filter)| {
            let mut access = access.clone();
            access.servers.retain(|server| table.filters(*server));
            self.write(table, &filter.additions(&access, &ssh_ports))
        });
        let zone = self.has_firewalld.then(|| firewalld::add_zone(self.host).context("firewalld"));
        combine(&self.unreadable, tables.chain(zone).chain([self.check_firewalld(&access.open_ports)]))
    }

    /// Removes all that [`allow`](Self::allow) has added. A table that cannot be read is taken to have none of it.
    ///
    /// # Errors
    /// Names each firewall that could not be changed.
    pub fn remove(self) -> anyhow::Result<()> {
        let tables = self.filters.iter().map(|(table, filter)| self.write(table, &filter.removals()));
        combine(
            &[],
            tables.chain([firewalld::remove_zone(self.host, self.has_firewalld).context("firewalld")]),
        )
    }

    fn dropping_tables(&self) -> impl Iterator<Item = &Table> {
        let dropping =
            self.filters.iter().filter(|(_, filter)| Hook::ALL.into_iter().any(|hook| filter.drops_at(hook)));
        dropping.map(|(table, _)| table)
    }

    fn write(&self, table: &Table, changes: &[Change<'_>]) -> anyhow::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        match table {
            Table::Iptables(program) => iptables::write(self.host, program, changes),
            Table::Nftables(name) => {
                nftables::write(self.host, name, changes).with_context(|| table.to_string())
            }
        }
    }
}

fn combine(earlier: &[String], results: impl Iterator<Item = anyhow::Result<()>>) -> anyhow::Result<()> {
    let mut errors = earlier.to_vec();
    errors.extend(results.filter_map(Result::err).map(|error| format!("{error:#}")));
    ensure!(errors.is_empty(), "{}", errors.join("; "));
    Ok(())
}
