//! Probes and resets of real connections, on the loopback of a private network namespace. They need root.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};

use super::*;

const GUARD: Duration = Duration::from_secs(60);

fn namespace() -> Netns {
    let namespace = Netns::unnamed().expect("this test makes a network namespace: run it as root");
    assert!(namespace.command("ip").unwrap().args(["link", "set", "lo", "up"]).status().unwrap().success());
    namespace
}

/// Both ends of an idle connection.
fn connect(namespace: &Netns, address: &str) -> (TcpStream, TcpStream, OpenConnection) {
    let open = || {
        let listener = TcpListener::bind(address).unwrap();
        (TcpStream::connect(listener.local_addr().unwrap()).unwrap(), listener.accept().unwrap().0)
    };
    let (client, server) = namespace.run(open).unwrap();
    client.set_read_timeout(Some(GUARD)).unwrap();
    let original = InboundConnection::new(client.local_addr().unwrap(), client.peer_addr().unwrap());
    (client, server, OpenConnection { original, translated: original, is_answered: true, mark: 0 })
}

#[tokio::test]
async fn an_idle_client_is_reset_and_one_that_is_only_probed_goes_on() {
    let namespace = namespace();
    for address in ["127.0.0.1:0", "[::1]:0"] {
        let (mut kept, mut kept_server, probed) = connect(&namespace, address);
        let (mut ended, _ended_server, lost) = connect(&namespace, address);
        let tap = Tap::open(&namespace, Tapped::Arriving, &[probed.original.service.ip()].into()).unwrap();
        probe(&namespace, &[(probed.original, None)].into()).await.unwrap();
        let answer = tokio::time::timeout(GUARD, tap.receive()).await.unwrap().unwrap();
        assert_eq!(answer.connection, probed.original);
        probe(&namespace, &[(probed.original, Some(answer))].into()).await.unwrap();

        assert_eq!(reset(&namespace, &[lost]).await.unwrap(), 1);
        assert_eq!(ended.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
        kept_server.write_all(b"x").unwrap();
        assert_eq!(kept.read(&mut [0]).unwrap(), 1);
    }
}
