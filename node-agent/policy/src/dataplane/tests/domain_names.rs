//! Rules with domain names, from the lookup to the packet.

use std::net::{IpAddr, TcpListener, TcpStream};
use std::sync::Arc;

use litek8s_crds::policy::{DomainName, Id};
use litek8s_kernel::Conntrack;
use serde_json::json;

use super::connections::{SILENCE, assert_open, assert_reset, connect};
use super::network::Network;
use crate::compile::compile;
use crate::fixtures::{ip, policy, rule, view};
use crate::sweep::sweep;
use crate::{Lookups, domains, retention};

const CLIENT: &str = "10.42.0.2";
const VIP: &str = "192.0.2.50";

/// Pods 2 and 4 may reach only `name`, on these TCP ports. Returns how many connections the sweep has ended.
fn allow(network: &mut Network, lookups: &Lookups, name: &str, (first, last): (u16, u16)) -> u64 {
    let egress = json!({"egress": [rule("Accept", &[0x30], &[("TCP", first, last)])]});
    let names = json!({"set": Id(0x30), "pods": [DomainName::new(name).to_entry()]});
    let view = view(vec![policy("a", 2, egress.clone()), policy("b", 4, egress)], vec![names]);
    lookups.views().send_replace(view.clone());
    network.load(&view);
    assert_complete(network, lookups, true);
    sweep(&Conntrack::default(), &network.node.0, || Arc::clone(&view), lookups).unwrap()
}

/// Reads the kernel's table, and compares it with that of a whole pass unless that `may_write`.
fn assert_complete(network: &mut Network, lookups: &Lookups, may_write: bool) {
    let view = lookups.views().borrow().clone();
    let mut table = compile(&view, true).table.unwrap();
    domains::fill(&mut table, &view, &lookups.snapshot());
    network.dataplane.invalidate();
    assert!(!network.dataplane.write(Some(table)).unwrap() || may_write, "a whole pass gives another table");
}

/// Pod 2 looks a name up, and only the changes are written.
fn look_up(network: &mut Network, lookups: &Lookups, name: &str, addresses: &[IpAddr]) {
    drop(lookups.record(ip(CLIENT), &[name.to_owned()], addresses, 3600));
    let (view, changes) = (lookups.views().borrow().clone(), lookups.book().take_changes());
    assert!(network.dataplane.write_elements(domains::update(&view, &lookups.snapshot(), &changes)));
    assert_complete(network, lookups, false);
}

/// The VIP's ports 443 and 8443 and a cluster IP lead to port 80 of pod 3.
fn network() -> Network {
    let network = Network::new(false);
    network.node.sh(&format!(
        "nft 'add table ip services
        add chain ip services translate {{ type nat hook prerouting priority -100; }}
        add rule ip services translate ip daddr {{ {VIP}, 10.43.0.1 }} tcp dport {{ 443, 8443 }} dnat to 10.42.0.3:80'"
    ));
    network
}

fn assert_dropped(network: &Network, client: u8, addresses: &[&str]) {
    let _listener = network.pod(3).run(|| TcpListener::bind("[::]:80"));
    for address in addresses {
        let connected =
            network.pod(client).run(|| Ok(TcpStream::connect_timeout(&address.parse().unwrap(), SILENCE)));
        assert_eq!(connected.unwrap_err().kind(), std::io::ErrorKind::TimedOut, "{address}");
    }
}

#[test]
fn a_name_allows_the_address_and_port_that_the_pod_asked_for_and_nothing_else() {
    let (mut network, lookups) = (network(), Lookups::default());
    allow(&mut network, &lookups, "*.example.org", (443, 443));
    look_up(&mut network, &lookups, "example.net", &[ip(VIP)]);
    assert_dropped(&network, 2, &["192.0.2.50:443"]);
    look_up(&mut network, &lookups, "auth.example.org", &[ip(VIP), ip("fd42::3")]);
    let open = connect(network.pod(2), network.pod(3), "192.0.2.50:443");
    assert_dropped(&network, 2, &["192.0.2.50:8443", "10.43.0.1:443", "10.42.0.3:80", "[fd42::3]:80"]);
    assert_dropped(&network, 4, &["192.0.2.50:443"]);
    assert_eq!(allow(&mut network, &lookups, "auth.example.org", (400, 500)), 0);
    assert_open(&open);
    connect(network.pod(2), network.pod(3), "192.0.2.50:443");

    // The port after the translation does not count.
    assert_eq!(allow(&mut network, &lookups, "auth.example.org", (80, 80)), 2);
    assert_reset(&open[0], &open[1]);
    assert_dropped(&network, 2, &["192.0.2.50:443"]);
    connect(network.pod(2), network.pod(3), "[fd42::3]:80");
}

#[test]
fn a_connection_outlasts_any_number_of_lookups_but_not_its_rule() {
    let (mut network, lookups) = (network(), Lookups::default());
    allow(&mut network, &lookups, "*.example.org", (443, 443));
    look_up(&mut network, &lookups, "broker.example.org", &[ip(VIP)]);
    let open = connect(network.pod(2), network.pod(3), "192.0.2.50:443");
    let many = Vec::from_iter((0..2000_u32).map(|number| IpAddr::from((0xc613_0000 + number).to_be_bytes())));
    look_up(&mut network, &lookups, "store.example.org", &many);
    let generation = lookups.book().generation;
    retention::review(&Conntrack::default(), &network.node.0, &lookups, generation).unwrap();
    assert_eq!(lookups.snapshot().names("pod-2", many[0]).count(), 0);

    assert_dropped(&network, 2, &["192.0.2.50:443"]);
    assert_eq!(allow(&mut network, &lookups, "broker.example.org", (443, 443)), 0);
    assert_open(&open);
    assert_eq!(allow(&mut network, &lookups, "store.example.org", (443, 443)), 1);
    assert_reset(&open[0], &open[1]);
}
