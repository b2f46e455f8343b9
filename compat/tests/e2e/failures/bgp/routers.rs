//! BIRD and FRR as routers of a dev cluster. Both install only routes that have the sample's communities.

use std::fmt::Write;

use anyhow::Result;
use litek8s_compat::{Background, Cluster, tool};
use litek8s_lab::Member;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/router.sh");
pub(super) const PASSWORD: &str = "not-a-secret";
/// A network that the routers advertise to the nodes.
pub(super) const EXPORTED: &str = "172.29.0.0/16";

pub(crate) fn start(
    cluster: &Cluster,
    member: &Member,
    program: &str,
    configuration: &str,
) -> Result<Background> {
    tool("routers/bin/bird")?;
    let mut command = cluster.lab.command(member, SCRIPT)?;
    command.args([program, configuration]);
    Background::start(command)
}

/// Starts the nodes' router after it was killed. It keeps the kernel's routes until it has learned them again.
pub(super) fn restart(cluster: &Cluster, program: &str, configuration: &str) -> Result<Background> {
    let mut command = cluster.lab.command(&Member::Outside, SCRIPT)?;
    command.args([program, configuration, "restarted"]);
    Background::start(command)
}

/// An external peer, in AS 4200000000.
pub(super) fn bird(cluster: &Cluster) -> Result<Background> {
    let mut text = format!("protocol static {{ ipv4; route {EXPORTED} blackhole; }}\n");
    let topology = cluster.lab.topology();
    for address in topology.nodes().flat_map(|node| topology.reached_at(&node)) {
        let family = if address.is_ipv4() { "ipv4" } else { "ipv6" };
        writeln!(
            text,
            r#"protocol bgp {{
                local as 4200000000; neighbor {address} as 4200000001; password "{PASSWORD}"; passive; error wait time 1, 1;
                {family} {{
                    import where (64512, 100) ~ bgp_community && (4200000001, 1, 2) ~ bgp_large_community
                        && bgp_path.last = 4200000001;
                    export all;
                }};
            }}"#
        )?;
    }
    start(cluster, &Member::Outside, "bird", &text)
}

/// An internal peer, in AS 4200000001. It also demands a local preference of 200.
pub(super) fn frr(cluster: &Cluster) -> Result<Background> {
    let mut text = format!(
        "bgp community-list standard sample permit 64512:100
        bgp large-community-list standard sample permit 4200000001:1:2
        route-map sample permit 10
         match community sample
         match large-community sample
         match local-preference 200
        exit
        router bgp 4200000001
         bgp router-id 192.0.2.254
         no bgp network import-check
         neighbor nodes peer-group
         neighbor nodes remote-as internal
         neighbor nodes passive
         neighbor nodes password {PASSWORD}\n"
    );
    let topology = cluster.lab.topology();
    for address in topology.nodes().flat_map(|node| topology.reached_at(&node)) {
        writeln!(text, "neighbor {address} peer-group nodes")?;
    }
    for (family, more) in
        [("ipv4", format!("network {EXPORTED}")), ("ipv6", "neighbor nodes activate".to_owned())]
    {
        writeln!(
            text,
            "address-family {family} unicast\n{more}\nneighbor nodes route-map sample in\nexit-address-family"
        )?;
    }
    start(cluster, &Member::Outside, "frr", &text)
}
