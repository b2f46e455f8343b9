//! The server on loopback, with `dig` as its client and mocks as its forwarders.

use std::net::SocketAddr;

use futures::FutureExt;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{RData, Record, RecordType};
use prometheus_client::registry::Registry;
use proptest::prelude::*;
use tokio::net::UdpSocket;
use tokio::sync::watch;

use super::*;
use crate::clients::{Clients, Forwarding};
use crate::fixtures::{name, seeded, view};
use crate::forward::{Forwarder, MAX_QUESTIONS};
use crate::metrics::Metrics;
use crate::queues;
use crate::settings::Settings;
use crate::view::View;
use crate::zone::Zone;

const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

fn resolver(view: &watch::Sender<View>) -> Resolver {
    let metrics = Metrics::new(&mut Registry::default());
    let forwarder = Forwarder::new("/dev/null".into(), metrics.clone());
    Resolver::new(Zone::new("cluster.local").unwrap(), view.subscribe(), forwarder, metrics)
}

/// Returns the addresses of UDP and TCP.
async fn start(view: &watch::Sender<View>) -> (SocketAddr, SocketAddr) {
    listen(resolver(view)).await
}

async fn listen(resolver: Resolver) -> (SocketAddr, SocketAddr) {
    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = (udp.local_addr().unwrap(), tcp.local_addr().unwrap());
    let udp = Datagrams::new(udp.into_std().unwrap()).unwrap();
    tokio::spawn(async move { serve(vec![udp], tcp, resolver, &CancellationToken::new()).await });
    addresses
}

async fn dig(server: SocketAddr, arguments: &str, expected: &str) {
    let line = format!("-r @127.0.0.1 -p {} +time=30 +tries=1 {arguments}", server.port());
    let output = tokio::process::Command::new("dig").args(line.split(' ')).output().await.unwrap();
    let printed = String::from_utf8(output.stdout).unwrap().split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(printed.contains(expected), "{arguments}: {printed}");
}

/// Precedes each answer with one that has another id and one to another question.
async fn mock_forwarder() -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut packet = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut packet).await {
            for (id, type_, last) in [(1, RecordType::A, 66), (0, RecordType::MX, 66), (0, RecordType::A, 9)]
            {
                let mut response = Message::from_vec(&packet[..length]).unwrap().into_response();
                response.metadata.id ^= id;
                response.queries[0].query_type = type_;
                let data = RData::from(IpAddr::from([192, 0, 2, last]));
                response.answers.push(Record::from_rdata(response.queries[0].name.clone(), 60, data));
                socket.send_to(&response.to_vec().unwrap(), client).await.unwrap();
            }
        }
    });
    address
}

#[tokio::test]
async fn dig_gets_answers_and_refusals() {
    let view = watch::Sender::new(view());
    let (udp, tcp) = start(&view).await;
    let _idle = TcpStream::connect(tcp).await.unwrap();
    dig(udp, "wEb.ns.svc.cluster.local", "wEb.ns.svc.cluster.local. 5 IN A 10.43.0.5").await;
    dig(udp, "no.ns.svc.cluster.local", "NXDOMAIN").await;
    dig(udp, "+noedns +ignore big.ns.svc.cluster.local", "aa tc rd").await;
    dig(tcp, "+tcp big.ns.svc.cluster.local", "ANSWER: 100,").await;
    dig(udp, "+edns=1 +noednsnegotiation a.example", "BADVERS").await;
    dig(udp, "+opcode=5 a.example", "NOTIMP").await;
    dig(udp, "+header-only a.example", "FORMERR").await;
    dig(udp, "version.bind CH TXT", "REFUSED").await;
    // There is no resolver.
    dig(udp, "a.example", "SERVFAIL").await;
}

#[tokio::test]
async fn a_gateways_client_never_reaches_the_clusters_forwarder() {
    let (view, forbidden) = (watch::Sender::new(view()), UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let data = [("forwarders".to_owned(), format!("example {}", forbidden.local_addr().unwrap()))].into();
    view.send_modify(|view| view.settings = Settings::parse(&data, "cluster.local", &[]).unwrap());
    let (cluster, _) = start(&view).await;
    dig(cluster, "vipgateway.cluster.local", "NXDOMAIN").await;
    for resolver in [resolver(&view), resolver(&view).relay_to([cluster].into())] {
        let clients = watch::Sender::new(Clients::new([].into(), Forwarding::Unknown));
        let through = |servers: &[SocketAddr]| {
            let forwarding = Forwarding::Gateway { source: CLIENT, servers: servers.into() };
            clients.send_replace(Clients::new([(CLIENT, forwarding)].into(), Forwarding::Unrestricted));
        };
        let (udp, tcp) = listen(resolver.clients(clients.subscribe())).await;
        dig(udp, "+short web.ns.svc.cluster.local", "10.43.0.5").await;
        dig(udp, "a.example", "SERVFAIL").await;
        through(&[mock_forwarder().await]);
        dig(udp, "+short out.ns.svc.cluster.local", "a.example. 192.0.2.9").await;
        dig(tcp, "+tcp +short b.example", "192.0.2.9").await;
        dig(udp, "+short vipgateway.cluster.local", "127.0.0.1").await;
        through(&[]);
        dig(udp, "a.example", "REFUSED").await;
    }
    assert!(forbidden.try_recv(&mut [0; 512]).is_err());
}

#[tokio::test]
async fn only_the_right_answer_of_a_forwarder_counts_and_a_loop_ends() {
    let view = watch::Sender::new(view());
    let (udp, _) = start(&view).await;
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let text = format!("example {} {}\nloop {udp}", silent.local_addr().unwrap(), mock_forwarder().await);
    let settings = Settings::parse(&[("forwarders".to_owned(), text)].into(), "cluster.local", &[]).unwrap();
    view.send_modify(|view| view.settings = settings);
    tokio::join!(
        dig(udp, "+short out.ns.svc.cluster.local", "a.example. 192.0.2.9"),
        dig(udp, "a.loop", "SERVFAIL")
    );
}

#[tokio::test]
async fn no_name_is_denied_before_the_first_list() {
    let view = watch::Sender::new(View::default());
    dig(start(&view).await.0, "web.ns.svc.cluster.local", "SERVFAIL").await;
}

fn query(text: &str) -> Vec<u8> {
    let mut query = Message::query();
    query.queries.push(Query::query(name(text), RecordType::A));
    query.to_vec().unwrap()
}

#[tokio::test]
async fn a_flood_for_a_silent_forwarder_is_refused_and_the_cluster_still_resolves() {
    let view = watch::Sender::new(view());
    let (udp, _) = start(&view).await;
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let data = [("forwarders".to_owned(), format!(". {}", silent.local_addr().unwrap()))];
    view.send_modify(|view| view.settings = Settings::parse(&data.into(), "cluster.local", &[]).unwrap());
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (mut packet, mut refused) = ([0; 512], false);
    for number in 0..10_000 {
        client.send_to(&query(&format!("{number}.example")), udp).await.unwrap();
        client.send_to(&query("web.ns.svc.cluster.local"), udp).await.unwrap();
        // The answer from the cluster's zone paces the flood, so the kernel drops nothing.
        loop {
            let length = timeout(Duration::from_secs(30), client.recv(&mut packet)).await.unwrap().unwrap();
            let response = Message::from_vec(&packet[..length]).unwrap();
            refused |= response.response_code == ResponseCode::Refused;
            if !response.answers.is_empty() {
                break;
            }
        }
        if refused {
            break;
        }
    }
    assert!(refused);
}

#[tokio::test]
async fn each_query_of_a_burst_gets_its_own_response() {
    let (udp, _) = start(&watch::Sender::new(view())).await;
    let clients = [(); 2].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
    // The server shares this thread, so all of these are queued before it reads. The short packets get no response.
    for number in 0..25 {
        for (index, client) in clients.iter().enumerate() {
            client.send_to(&query(&format!("10-0-{index}-{number}.ns.pod.cluster.local")), udp).unwrap();
            client.send_to(&[0], udp).unwrap();
        }
    }
    for (index, client) in (0..).zip(clients) {
        client.set_nonblocking(true).unwrap();
        let (client, mut packet) = (UdpSocket::from_std(client).unwrap(), [0; 512]);
        for number in 0..25 {
            let length = timeout(Duration::from_secs(30), client.recv(&mut packet)).await.unwrap().unwrap();
            let address = Message::from_vec(&packet[..length]).unwrap().answers[0].data.ip_addr();
            assert_eq!(address, Some([10, 0, index, number].into()));
        }
    }
}

/// Returns the socket that outlasts the server, and all sockets.
fn split_socket() -> (std::net::UdpSocket, Vec<Datagrams>) {
    let first = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    first.set_nonblocking(true).unwrap();
    let all = [first.try_clone().unwrap()].into_iter().chain(queues::split(&first).unwrap());
    (first, all.map(|socket| Datagrams::new(socket).unwrap()).collect())
}

/// Sends queries from `127.0.0.HOST`, and lets no task of this thread run.
fn ask_from(host: u8, server: SocketAddr, count: usize) -> UdpSocket {
    let client = std::net::UdpSocket::bind((IpAddr::from([127, 0, 0, host]), 0)).unwrap();
    let packet = query("web.ns.svc.cluster.local");
    for _ in 0..count {
        client.send_to(&packet, server).unwrap();
    }
    client.set_nonblocking(true).unwrap();
    UdpSocket::from_std(client).unwrap()
}

async fn expect_answer(client: &UdpSocket) {
    let mut packet = [0; 512];
    let length = timeout(Duration::from_secs(30), client.recv(&mut packet)).await.unwrap().unwrap();
    assert_eq!(Message::from_vec(&packet[..length]).unwrap().answers.len(), 1);
}

#[tokio::test]
async fn a_client_that_fills_its_queue_takes_no_query_from_others() {
    let ((first, udp), tcp) = (split_socket(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (server, resolver) = (first.local_addr().unwrap(), resolver(&watch::Sender::new(view())));
    let _flood = ask_from(2, server, 10_000);
    let others = [1, 3, 130, 254].map(|host| ask_from(host, server, 1));
    tokio::spawn(async move { serve(udp, tcp, resolver, &CancellationToken::new()).await });
    for client in &others {
        expect_answer(client).await;
    }
}

#[tokio::test]
async fn no_query_is_lost_between_two_agents() {
    let (first, udp) = split_socket();
    let server = first.local_addr().unwrap();
    let (resolver, tasks) = (Arc::new(resolver(&watch::Sender::new(view()))), TaskTracker::new());
    let early = ask_from(2, server, 40);
    UdpServer::new(udp, &resolver, &tasks).close();
    for _ in 0..40 {
        expect_answer(&early).await;
    }

    let late = ask_from(3, server, 1);
    let others = queues::split(&first).unwrap();
    let udp = [first].into_iter().chain(others).map(|socket| Datagrams::new(socket).unwrap());
    let next = UdpServer::new(udp.collect(), &resolver, &tasks);
    tokio::select! {
        () = next.run() => panic!("the server has ended"),
        () = expect_answer(&late) => {}
    }
}

#[tokio::test]
async fn a_client_that_floods_a_forwarder_leaves_room_for_others() {
    let view = watch::Sender::new(view());
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let data = [("forwarders".to_owned(), format!(". {}", silent.local_addr().unwrap()))];
    view.send_modify(|view| view.settings = Settings::parse(&data.into(), "cluster.local", &[]).unwrap());
    let (resolver, mut open) = (&resolver(&view), Vec::new());
    let mut is_forwarded = |client: [u8; 4], number: usize| {
        let (packet, mut response) = (query(&format!("{number}.example")), Vec::new());
        let Outcome::Deferred(request) =
            resolver.handle(client.into(), &packet, Transport::Udp, &mut response)
        else {
            panic!("the name is outside")
        };
        let mut asked = Box::pin(async move { resolver.finish(client.into(), request, &mut response).await });
        let is_waiting = asked.as_mut().now_or_never().is_none();
        open.push(asked);
        is_waiting
    };
    assert_eq!((0..300).filter(|number| is_forwarded([10, 42, 0, 2], *number)).count(), MAX_QUESTIONS.1 / 2);
    assert!(is_forwarded([10, 42, 0, 3], 300));
}

#[tokio::test(start_paused = true)]
async fn a_connection_ends_when_its_query_is_slow_or_too_long() {
    let resolver = resolver(&watch::Sender::new(view()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for (sent, expected) in [([0, 40], io::ErrorKind::TimedOut), ([255, 255], io::ErrorKind::InvalidData)] {
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(&sent).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        // The clock jumps as soon as the server waits.
        stream.readable().await.unwrap();
        let ended = serve_connection(stream, CLIENT, &resolver, &CancellationToken::new()).await;
        assert_eq!(ended.unwrap_err().kind(), expected);
    }
}

#[test]
fn the_first_address_varies() {
    let (resolver, mut response) = (resolver(&watch::Sender::new(view())), Vec::new());
    let mut first = || {
        resolver.handle(CLIENT, &query("big.ns.svc.cluster.local"), Transport::Udp, &mut response);
        Message::from_vec(&response).unwrap().answers[0].data.clone()
    };
    let once = first();
    assert!((0..20).any(|_| first() != once));
}

proptest! {
    #![proptest_config(seeded(2000))]

    #[test]
    fn a_damaged_query_gets_a_valid_response_or_none(
        damage in proptest::collection::vec((0..50_usize, any::<u8>()), 0..4),
        length in prop_oneof![Just(53_usize), 0..1400_usize],
    ) {
        thread_local!(static RESOLVER: Resolver = resolver(&watch::Sender::new(view())));
        let mut query = Message::query();
        query.metadata.id = 7;
        query.queries.push(Query::query(name("_http._tcp.web.ns.svc.cluster.local"), RecordType::SRV));
        let (mut packet, mut response) = (query.to_vec()?, Vec::new());
        damage.into_iter().for_each(|(at, byte)| packet[at] = byte);
        packet.resize(length, 0);
        if let Outcome::Responded = RESOLVER.with(|resolver| resolver.handle(CLIENT, &packet, Transport::Udp, &mut response)) {
            prop_assert!(response.len() <= usize::from(MAX_DATAGRAM) && response[..2] == packet[..2]);
            Message::from_vec(&response)?;
        }
    }
}
