//! Both ends of the connections between servers, on the loopback interface, and clients that must be refused.

use std::net::SocketAddr;
use std::time::SystemTime;

use futures::FutureExt;
use litek8s_daemon::pki::{Authority, Leaf, Usage};
use litek8s_daemon::socket::bind;
use litek8s_daemon::tls::ServingCertificate;
use tokio::runtime::Handle;

use super::*;
use crate::links::Links;
use crate::tls::leaf;

const PATIENCE: Duration = Duration::from_secs(30);

fn tls(authority: &Authority, leaf: &Leaf) -> PeerTls {
    let identity = authority.issue(leaf, SystemTime::now()).unwrap();
    PeerTls::new(
        Arc::new(litek8s_daemon::tls::Roots::new(&[authority.der().to_vec()]).unwrap()),
        Arc::new(ServingCertificate::new(&identity).unwrap()),
    )
    .unwrap()
}

fn authority(directory: &tempfile::TempDir) -> Authority {
    Authority::open(directory.path(), "ca", SystemTime::now()).unwrap()
}

/// Starts a server that echoes each request, except for `slow`, which is never answered.
fn start(authority: &Authority, stop: &CancellationToken) -> SocketAddr {
    let listener = bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    let answering: Answering = Arc::new(|request: Bytes| {
        async move {
            if request == "slow" {
                std::future::pending::<()>().await;
            }
            request
        }
        .boxed()
    });
    tokio::spawn(serve(listener, tls(authority, &leaf("b")), answering, stop.clone()));
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_pass_each_other_and_a_broken_connection_comes_back() {
    let directory = tempfile::tempdir().unwrap();
    let authority = authority(&directory);
    let stop = CancellationToken::new();
    let address = start(&authority, &stop).to_string();
    let links = Arc::new(Links::new(tls(&authority, &leaf("a")), Handle::current()));
    let slow = links.ask(&address, Bytes::from_static(b"slow"), PATIENCE);
    let slow = tokio::spawn(slow);
    for size in [0, 1, 1 << 20] {
        let message = Bytes::from(vec![7; size]);
        assert_eq!(links.ask(&address, message.clone(), PATIENCE).await.unwrap(), message);
    }
    let given_up = links.ask(&address, Bytes::from_static(b"slow"), Duration::from_millis(1)).await;
    assert_eq!(given_up.unwrap_err().kind(), io::ErrorKind::TimedOut);
    assert_eq!(links.ask(&address, Bytes::from_static(b"still"), PATIENCE).await.unwrap(), "still");
    stop.cancel();
    assert!(slow.await.unwrap().is_err(), "a call ends with its connection");
    let started = std::time::Instant::now();
    assert!(links.ask(&address, Bytes::from_static(b"x"), PATIENCE).await.is_err());
    assert!(started.elapsed() < PATIENCE, "a refused connection is an answer");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_servers_of_the_cluster_get_an_answer() {
    let (directory, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (authority, foreign) = (authority(&directory), authority(&elsewhere));
    let stop = CancellationToken::new();
    let address = start(&authority, &stop).to_string();
    let node = Leaf {
        common_name: "system:node:n1".to_owned(),
        organizations: vec!["system:nodes".to_owned()],
        hostnames: Vec::new(),
        addresses: Vec::new(),
        usage: Usage::Client,
        life: Duration::from_secs(3600),
    };
    let pretender = Leaf { organizations: vec!["litek8s:servers".to_owned()], ..node.clone() };
    let strangers = [tls(&authority, &node), tls(&authority, &pretender), tls(&foreign, &leaf("a"))];
    for stranger in strangers {
        let links = Links::new(stranger, Handle::current());
        assert!(links.ask(&address, Bytes::from_static(b"x"), PATIENCE).await.is_err());
    }
    let links = Links::new(tls(&authority, &leaf("a")), Handle::current());
    assert_eq!(links.ask(&address, Bytes::from_static(b"x"), PATIENCE).await.unwrap(), "x");
    stop.cancel();
}
