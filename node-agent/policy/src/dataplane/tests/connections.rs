//! What a change of the rules does to connections that are open.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use litek8s_kernel::Conntrack;
use serde_json::{Value, json};

use super::network::{Host, Network, TIMEOUT};
use crate::Lookups;
use crate::fixtures::{ip, policy, rule, view};
use crate::sweep::sweep;

/// How long a packet that must not come is waited for.
pub(super) const SILENCE: Duration = Duration::from_millis(100);

/// Loads the policies and sweeps. Returns how many connections that has ended.
fn change(network: &mut Network, policies: Vec<Value>) -> u64 {
    let view = view(policies, Vec::new());
    network.load(&view);
    sweep(&Conntrack::default(), &network.node.0, || Arc::clone(&view), &Lookups::default()).unwrap()
}

/// Both ends of a connection to `address`, which leads to port 80 of `server`.
pub(super) fn connect(client: &Host, server: &Host, address: &str) -> [TcpStream; 2] {
    let listener = server.run(|| TcpListener::bind("[::]:80"));
    let near = client.run(|| TcpStream::connect_timeout(&address.parse().unwrap(), TIMEOUT));
    let ends = [near, listener.accept().unwrap().0];
    ends.iter().for_each(|end| end.set_read_timeout(Some(TIMEOUT)).unwrap());
    assert_open(&ends);
    ends
}

pub(super) fn assert_open([client, server]: &[TcpStream; 2]) {
    for (mut from, mut to) in [(server, client), (client, server)] {
        from.write_all(b"!").unwrap();
        to.read_exact(&mut [0]).unwrap();
    }
}

pub(super) fn assert_reset(mut sender: &TcpStream, mut receiver: &TcpStream) {
    // The acknowledgement of earlier data may have brought the reset already.
    let ended = sender.write_all(b"!").and_then(|()| sender.read_exact(&mut [0]));
    assert_eq!(ended.unwrap_err().kind(), ErrorKind::ConnectionReset);
    receiver.set_read_timeout(Some(SILENCE)).unwrap();
    assert!(receiver.read(&mut [0]).is_err(), "data passed");
}

#[test]
fn a_forbidden_connection_is_reset_at_either_end_and_an_allowed_one_stays() {
    for br_netfilter in [false, true] {
        let mut network = Network::new(br_netfilter);
        network.node.sh("nft 'add table ip services
            add chain ip services dnat-chain { type nat hook prerouting priority -100; }
            add rule ip services dnat-chain ip daddr 10.43.0.1 dnat to 10.42.0.2
            add chain ip services snat-chain { type nat hook postrouting priority 100; }
            add rule ip services snat-chain ip saddr 10.42.0.2 ip daddr 10.42.0.2 masquerade'");
        let to_pod = |client: &Host, address| connect(client, network.pod(2), address);
        let forbidden = ["10.42.0.2:80", "[fd42::2]:80", "10.43.0.1:80"]
            .map(|address| [(); 2].map(|()| to_pod(network.pod(4), address)));
        let to_node = [(); 2].map(|()| connect(network.pod(2), &network.node, "192.168.0.1:80"));
        let allowed = [
            to_pod(network.pod(3), "10.43.0.1:80"),
            to_pod(network.pod(3), "[fd42::2]:80"),
            to_pod(network.pod(2), "10.43.0.1:80"),
            to_pod(&network.node, "10.42.0.2:80"),
        ];

        let isolated = json!({"ingress": [rule("Accept", &[3], &[("TCP", 80, 80)])], "egress": []});
        assert_eq!(change(&mut network, vec![policy("web", 2, isolated)]), 8);
        for [[client, server], [other_client, other_server]] in forbidden.iter().chain([&to_node]) {
            assert_reset(client, server);
            assert_reset(other_server, other_client);
        }
        allowed.iter().for_each(assert_open);
        for client in [2, 3] {
            connect(network.pod(client), network.pod(2), "10.43.0.1:80");
        }
        assert_eq!(change(&mut network, Vec::new()), 0);
        allowed.iter().for_each(assert_open);
    }
}

#[test]
fn a_forbidden_flow_is_silent_both_ways_until_it_is_allowed_again() {
    let mut network = Network::new(false);
    let client = network.pod(3).run(|| UdpSocket::bind("10.42.0.3:5000"));
    let server = network.pod(2).run(|| UdpSocket::bind("10.42.0.2:53"));
    let passes = |from: &UdpSocket, to: &UdpSocket, expected: bool| {
        from.send_to(b"?", to.local_addr().unwrap()).unwrap();
        to.set_read_timeout(Some(if expected { TIMEOUT } else { SILENCE })).unwrap();
        assert_eq!(to.recv(&mut [0]).is_ok(), expected);
    };
    let both_pass = |expected| {
        passes(&client, &server, expected);
        passes(&server, &client, expected);
    };
    both_pass(true);
    assert_eq!(change(&mut network, vec![policy("web", 2, json!({"ingress": []}))]), 1);
    both_pass(false);
    let open = vec![policy("web", 2, json!({"ingress": [rule("Accept", &[3], &[])], "egress": []}))];
    assert_eq!(change(&mut network, open), 0);
    both_pass(true);

    // A later pod with the server's address cannot pass its packets off as answers.
    let conntrack = Conntrack::default();
    let forgotten = [(); 2].map(|()| conntrack.forget(&network.node.0, &[ip("10.42.0.2")]).unwrap());
    assert_eq!(forgotten, [1, 0]);
    passes(&server, &client, false);
}
