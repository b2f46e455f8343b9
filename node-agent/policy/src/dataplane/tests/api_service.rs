//! The Service `kubernetes` is judged by its published endpoints, which none of these connections really goes to.

use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use litek8s_crds::policy::{SET_API_ENDPOINTS, SET_API_SERVICE};
use litek8s_kernel::Conntrack;
use serde_json::{Value, json};

use super::connections::{SILENCE, assert_open, assert_reset, connect};
use super::network::{Host, Network};
use crate::Lookups;
use crate::compile::DropSites;
use crate::fixtures::{ip, policy, rule, view};
use crate::sweep::sweep;

const SERVERS: [&str; 2] = ["203.0.113.1", "203.0.113.2"];
/// The addresses of the Service. The first two lead to a relay on the node, and the third to a load balancer outside.
const FRONTENDS: [&str; 3] = ["10.43.0.1:443", "[fd43::1]:443", "10.43.0.2:443"];

fn network() -> Network {
    let network = Network::new(false);
    network.host(ip("198.51.100.7"));
    network.node.sh("nft 'add table inet services
        add chain inet services translate { type nat hook prerouting priority -110; }
        add rule inet services translate ip daddr 10.43.0.1 tcp dport { 443, 444 } dnat ip to 10.42.0.1:80
        add rule inet services translate ip6 daddr fd43::1 tcp dport 443 dnat ip6 to [fd42::1]:80
        add rule inet services translate ip daddr 10.43.0.2 tcp dport 443 dnat ip to 198.51.100.7:80'");
    network
}

/// Loads the policies with these endpoints of the Service, and sweeps.
fn change(network: &mut Network, policies: Vec<Value>, servers: &[&str]) -> DropSites {
    let tcp = |number: u16| json!({"protocol": "TCP", "number": number});
    let members = vec![
        json!({"set": SET_API_SERVICE, "port": tcp(443), "addresses": ["10.43.0.1", "10.43.0.2", "fd43::1"]}),
        json!({"set": SET_API_ENDPOINTS, "port": tcp(6443), "addresses": servers}),
    ];
    let view = view(policies, members);
    let sites = network.load(&view);
    sweep(&Conntrack::default(), &network.node.0, || Arc::clone(&view), &Lookups::default()).unwrap();
    sites
}

/// A rule for port 6443 of one server.
fn to_server(action: &str, server: &str) -> Value {
    let mut rule = rule(action, &[], &[("TCP", 6443, 6443)]);
    rule["peers"] = json!({"ranges": [{"first": server, "last": server}]});
    rule
}

fn server<'a>(network: &'a Network, frontend: &str) -> &'a Host {
    if frontend == FRONTENDS[2] { &network.outside } else { &network.node }
}

fn connect_all(network: &Network) -> [[TcpStream; 2]; 3] {
    FRONTENDS.map(|frontend| connect(network.pod(2), server(network, frontend), frontend))
}

fn assert_dropped(network: &Network, addresses: &[&str]) {
    for address in addresses {
        let _listener = server(network, address).run(|| TcpListener::bind("[::]:80"));
        let connected =
            network.pod(2).run(|| Ok(TcpStream::connect_timeout(&address.parse().unwrap(), SILENCE)));
        assert_eq!(connected.unwrap_err().kind(), std::io::ErrorKind::TimedOut, "{address}");
    }
}

#[test]
fn one_allowed_endpoint_opens_the_service_and_nothing_else() {
    let mut network = network();
    let older = connect_all(&network);
    let second = || vec![policy("api", 2, json!({"egress": [to_server("Accept", SERVERS[1])]}))];
    change(&mut network, second(), &SERVERS);
    older.iter().for_each(assert_open);
    connect_all(&network);
    assert_dropped(&network, &["10.42.0.1:80", "[fd42::1]:80", "10.43.0.1:444"]);
    assert!(network.node.sh("nft list ruleset").contains("@egress-ipv6-api"));

    change(&mut network, second(), &SERVERS[..1]);
    older.iter().for_each(|[client, server]| assert_reset(client, server));
    assert_dropped(&network, &FRONTENDS);
}

#[test]
fn a_rule_that_denies_the_endpoints_holds_although_the_real_destination_is_allowed() {
    let mut network = network();
    let deny = |audit: bool| {
        let rules = SERVERS.map(|server| to_server("Deny", server));
        vec![policy(
            "",
            2,
            json!({"source": {"name": "no-api"}, "tier": "Admin", "audit": audit, "egress": rules}),
        )]
    };
    let counted = |network: &mut Network, sites: DropSites| {
        let counters = network.dataplane.counters().unwrap();
        let used = sites.iter().filter(|(chain, _)| counters[*chain].packets >= 3);
        Vec::from_iter(used.map(|(_, site)| (site.policy.to_string(), site.audit)))
    };
    let sites = change(&mut network, deny(true), &SERVERS);
    let older = connect_all(&network);
    assert_eq!(counted(&mut network, sites), [("no-api".to_owned(), true)]);

    let sites = change(&mut network, deny(false), &SERVERS);
    older.iter().for_each(|[client, server]| assert_reset(client, server));
    assert_dropped(&network, &FRONTENDS);
    assert_eq!(counted(&mut network, sites), [("no-api".to_owned(), false)]);
    connect(network.pod(2), &network.node, "10.42.0.1:80");
}
