//! Our zone in firewalld, which itself passes replies and translated connections.
//!
//! firewalld learns of a new zone only at a reload, and that would discard the runtime rules of others. So it is never
//! reloaded here: until it is, our interfaces are in the runtime zone `trusted`, which has the same effect.
//!
//! For the same reason the zone cannot follow the ports that should be open. It accepts everything, and a table of the
//! agent's applies the owner's zones to pods and the mesh: see [`ZoneFilter`].

mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::ErrorKind;

use anyhow::{Context, ensure};
use litek8s_daemon::files;

use crate::host::Host;
use crate::rules::{Access, Port};
pub use zones::Opening;
use zones::{Listing, opening};

const ZONES: &str = "/etc/firewalld/zones";
const FILE: &str = "litek8s.xml";
const PROGRAM: &str = "firewall-cmd";
/// Every link of the cluster, including those of pods with their own route.
const ALL_LINKS: &str = "litek8s+";
/// The pods' bridge, the mesh, the link to the node's DNS server, and the tunnels for the clients of Services and of
/// gateways. The owner may put each into a zone.
const LINKS: [&str; 5] = ["litek8s0", "litek8s-wg", "litek8s-dns", "litek8s-vx", "litek8s-gw"];
/// What 0.4.0 put into the zone with `--strict-firewall`.
const OBSOLETE_RULE: &str = "rule priority=\"32767\" reject";

/// What may reach the machine's own ports from the interfaces in our zone, besides ICMP, replies and translated
/// connections. The caller has to reject the rest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneFilter {
    /// Our interfaces, without those that the owner has put into another zone. A final `+` stands for any text.
    pub interfaces: Vec<&'static str>,
    /// What is allowed.
    pub openings: Vec<Opening>,
}

pub(crate) fn is_running(host: &dyn Host) -> bool {
    host.file("/etc/firewalld").exists() && host.output(PROGRAM, &["--state"], "").is_ok()
}

/// Adds to `access` what firewalld would allow without our zone: the default zone, and the zones that have sources.
pub(crate) fn zone_filter(
    host: &dyn Host,
    access: &Access,
    ssh_ports: &BTreeSet<u16>,
) -> anyhow::Result<ZoneFilter> {
    let default = host.output(PROGRAM, &["--get-default-zone"], "")?;
    let all = host.output(PROGRAM, &["--list-all-zones"], "")?;
    let is_default = |zone: Listing<'_>| zone.name() == default.trim();
    let zones: Vec<_> = Listing::split(&all).filter(|zone| is_default(*zone) || zone.is_used()).collect();
    let services = services(host, zones.iter().flat_map(|zone| zone.services()))?;
    let ports = access.cluster_ports.iter().chain(&access.open_ports);
    let mut openings: Vec<_> = ports.filter_map(|port| opening(None, &port.to_string())).collect();
    let mut open_ssh_ports = BTreeSet::new();
    for zone in zones {
        for found in zone.openings(|name| services.get(name).cloned().unwrap_or_default()) {
            open_ssh_ports.extend(ssh_ports.iter().copied().filter(|port| found.has_tcp_port(*port)));
            if is_default(zone) {
                openings.push(found);
                continue;
            }
            let sources = zone.field("sources").into_iter().map(str::to_owned);
            openings.extend(sources.map(|source| Opening {
                source: found.source.clone().or(Some(source)),
                ports: found.ports.clone(),
            }));
        }
    }
    for server in access.servers.iter().map(ToString::to_string) {
        let ssh = |port: &u16| opening(Some(&server), &format!("{port}/tcp"));
        openings.extend(open_ssh_ports.iter().filter_map(ssh));
    }
    Ok(ZoneFilter { interfaces: unassigned_interfaces(host), openings })
}

/// The ports of each of these services, with those of the services that it includes.
fn services<'a>(
    host: &dyn Host,
    names: impl Iterator<Item = &'a str>,
) -> anyhow::Result<BTreeMap<&'a str, Vec<String>>> {
    let mut services = BTreeMap::new();
    for name in names.collect::<BTreeSet<_>>() {
        let (mut pending, mut visited, mut ports) = (vec![name.to_owned()], BTreeSet::new(), Vec::new());
        while let Some(service) = pending.pop() {
            let listing = host.output(PROGRAM, &[&format!("--info-service={service}")], "")?;
            let field = |key: &str| Listing(&listing).field(key).into_iter().map(str::to_owned);
            ports.extend(field("ports"));
            pending.extend(field("includes").filter(|included| visited.insert(included.clone())));
        }
        services.insert(name, ports);
    }
    Ok(services)
}

pub(crate) fn add_zone(host: &dyn Host) -> anyhow::Result<()> {
    let (interfaces, file) = (unassigned_interfaces(host), host.file(ZONES).join(FILE));
    let bindings =
        interfaces.iter().fold(String::new(), |all, name| all + "  <interface name=\"" + name + "\"/>\n");
    let zone = format!(
        "<?xml version=\"1.0\" encoding=\"utf-8\"?>\n<zone target=\"ACCEPT\">\n  <short>litek8s</short>\n{bindings}</zone>\n"
    );
    let before = files::read_if_exists(&file)?.unwrap_or_default();
    if before.contains("<reject/>") {
        // This fails if firewalld has not loaded the zone, and then there is nothing to remove.
        let _ = host.output(PROGRAM, &["--zone=litek8s", "--remove-rich-rule", OBSOLETE_RULE], "");
    }
    if before != zone {
        fs::create_dir_all(host.file(ZONES))
            .and_then(|()| files::write_atomically(&file, zone.as_bytes(), 0o644))
            .with_context(|| format!("failed to write {}", file.display()))?;
    }
    let active = host.output(PROGRAM, &["--get-active-zones"], "")?;
    let unbound = interfaces.iter().filter(|name| !active.split_whitespace().any(|word| word == **name));
    let options: Vec<String> = unbound.map(|name| format!("--add-interface={name}")).collect();
    if !options.is_empty() {
        let arguments: Vec<&str> = options.iter().map(String::as_str).chain(["--zone=trusted"]).collect();
        host.output(PROGRAM, &arguments, "")?;
    }
    Ok(())
}

/// A running firewalld lists the empty zone until its next reload.
pub(crate) fn remove_zone(host: &dyn Host, is_running: bool) -> anyhow::Result<()> {
    let file = host.file(ZONES).join(FILE);
    if is_running && file.exists() {
        for name in unassigned_interfaces(host).into_iter().rev() {
            if let Ok(zone) = host.output(PROGRAM, &["--get-zone-of-interface", name], "") {
                host.output(PROGRAM, &["--zone", zone.trim(), "--remove-interface", name], "")?;
            }
        }
    }
    // firewalld makes the copy when it saves a zone.
    [file.with_extension("xml.old"), file].iter().try_for_each(|file| match fs::remove_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("failed to remove {}", file.display())),
    })
}

/// Fails, with the fix, for what our zone cannot pass. A port belongs into the zone of its clients, which is the host's.
pub(crate) fn check(host: &dyn Host, ports: &[Port]) -> anyhow::Result<()> {
    let settings = fs::read_to_string(host.file("/etc/firewalld/firewalld.conf")).unwrap_or_default();
    ensure!(
        !settings.lines().any(|line| line.trim() == "StrictForwardPorts=yes"),
        "firewalld rejects traffic to Services: set StrictForwardPorts=no in \
         /etc/firewalld/firewalld.conf, and reload it"
    );
    let closed =
        ports.iter().filter(|port| host.output(PROGRAM, &[&format!("--query-port={port}")], "").is_err());
    let options = closed.map(|port| format!("--add-port={port}")).collect::<Vec<_>>().join(" ");
    ensure!(
        options.is_empty(),
        "you need to open ports in firewalld's zones yourself: run `{PROGRAM} {options}; {PROGRAM} \
         --permanent {options}`"
    );
    Ok(())
}

/// Our interfaces, but for those that the owner has put into a zone. Each can be in only one.
fn unassigned_interfaces(host: &dyn Host) -> Vec<&'static str> {
    unassigned(&assigned_links(&owners_zones(host)))
}

/// The text of all zone files but ours.
fn owners_zones(host: &dyn Host) -> String {
    let paths = fs::read_dir(host.file(ZONES)).into_iter().flatten().flatten().map(|entry| entry.path());
    let others =
        paths.filter(|path| !path.ends_with(FILE) && path.extension().is_some_and(|ending| ending == "xml"));
    others.filter_map(|path| fs::read_to_string(path).ok()).collect()
}

fn assigned_links(zones: &str) -> Vec<&'static str> {
    let is_named = |name: &&str| zones.split(['"', '\'']).any(|quoted| quoted == *name);
    LINKS.into_iter().chain([ALL_LINKS]).filter(is_named).collect()
}

/// firewalld does not define which zone gets a link that two zones match, so the wildcard overlaps nothing of the owner's.
/// It is added first and removed last, because pods move to the bridge while a zone has that without the wildcard.
fn unassigned(assigned: &[&str]) -> Vec<&'static str> {
    if assigned.contains(&ALL_LINKS) {
        return Vec::new();
    }
    let single = LINKS.into_iter().filter(|name| !assigned.contains(name));
    assigned.is_empty().then_some(ALL_LINKS).into_iter().chain(single).collect()
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    /// A firewalld whose default zone has these lines.
    struct Firewalld(&'static str);

    impl Host for Firewalld {
        fn output(&self, _: &str, arguments: &[&str], _: &str) -> anyhow::Result<String> {
            Ok(match arguments[0] {
                "--get-default-zone" => "public\n".to_owned(),
                "--list-all-zones" => format!(
                    "home\n  target: default\n  interfaces: \n  sources: \n  services: ssh\n  rich rules: \n\n\
                     public (default, active)\n  target: default\n  forward-ports: \n{}\n\n\
                     trusted (active)\n  target: ACCEPT\n  interfaces: litek8s0 litek8s-wg\n  sources: \n\n\
                     work (active)\n  target: default\n  sources: 10.42.7.0/24\n  ports: 5432/tcp\n\n",
                    self.0
                ),
                "--info-service=ssh" => "ssh\n  ports: 22/tcp\n  includes: \n".to_owned(),
                "--info-service=web" => "web\n  ports: 443/tcp\n  includes: ssh web\n".to_owned(),
                other => anyhow::bail!("{other}"),
            })
        }

        fn file(&self, _: &str) -> PathBuf {
            PathBuf::new()
        }
    }

    fn open(default_zone: &'static str) -> BTreeSet<String> {
        let access = Access {
            cluster_ports: ["10250/tcp".parse().unwrap()].into(),
            servers: ["10.42.0.1".parse().unwrap()].into(),
            ..Access::default()
        };
        let openings = zone_filter(&Firewalld(default_zone), &access, &[22].into()).unwrap().openings;
        let text = |Opening { source, ports }| {
            let ports = ports.map_or("all".to_owned(), |(protocol, ports)| format!("{protocol} {ports:?}"));
            format!("{}: {ports}", source.as_deref().unwrap_or("all"))
        };
        openings.into_iter().map(text).collect()
    }

    #[test]
    fn our_zone_overlaps_no_link_that_the_owners_zones_name() {
        for (assigned, ours) in [
            (&[][..], &["litek8s+", "litek8s0", "litek8s-wg", "litek8s-dns", "litek8s-vx", "litek8s-gw"][..]),
            (&["litek8s-wg", "litek8s-vx", "litek8s-gw"], &["litek8s0", "litek8s-dns"]),
            (&LINKS, &[]),
            (&["litek8s0", "litek8s+"], &[]),
        ] {
            let zones = assigned.iter().map(|name| ["<interface name=\"", name, "\"/>"].concat());
            let links = assigned_links(&zones.collect::<String>());
            assert_eq!(unassigned(&links), ours);
        }
    }

    #[test]
    fn pods_get_what_the_owners_zones_allow_and_servers_get_ssh_if_anybody_does() {
        let always = open("");
        assert_eq!(Vec::from_iter(&always), ["10.42.7.0/24: 6 5432..=5432", "all: 6 10250..=10250"]);
        for (zone, added) in [
            ("  ports: 8000-8010/udp", &["all: 17 8000..=8010"][..]),
            ("  services: web", &["10.42.0.1: 6 22..=22", "all: 6 22..=22", "all: 6 443..=443"]),
            (
                "\trule family=\"ipv4\" source address=\"192.168.1.0/24\" service name=\"ssh\" accept",
                &["10.42.0.1: 6 22..=22", "192.168.1.0/24: 6 22..=22"],
            ),
            (
                "\trule family=\"ipv4\" source address=\"10.42.0.0/16\" port port=\"9000\" protocol=\"tcp\" accept",
                &["10.42.0.0/16: 6 9000..=9000"],
            ),
            ("\trule port port=\"9000\" protocol=\"tcp\" reject", &[]),
        ] {
            assert_eq!(Vec::from_iter(&open(zone) - &always), added, "{zone}");
        }
    }
}
