//! Both ends of the connections between servers, on the loopback interface, and clients that must be refused.

use std::time::SystemTime;

use futures::FutureExt;
use litek8s_daemon::pki::{Authority, Leaf, Usage};
use litek8s_daemon::socket::bind;
use litek8s_daemon::tls::ServingCertificate;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::timeout;
use tokio_util::sync::DropGuard;

use super::*;
use crate::roster::RevocationList;
use crate::subject;
use crate::tls::leaf;
use crate::wire;

/// Stands for the member's ID in its answers to a former one.
const REFUSED: u8 = 0;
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

/// Answers each call with its own text after the member's ID, except for `slow`, which is never answered.
fn echo(id: u8) -> Handler {
    Arc::new(move |request: Bytes| {
        async move {
            if request == "slow" {
                std::future::pending::<()>().await;
            }
            Bytes::from([&[id][..], &request[..]].concat())
        }
        .boxed()
    })
}

struct Member {
    peers: Arc<Peers>,
    peer: Peer,
    listen: SocketAddr,
    api: TcpListener,
    _stop: DropGuard,
}

impl Member {
    /// A member that advertises another address than its own is behind NAT.
    fn start(tls: PeerTls, id: u8, advertised: Option<SocketAddr>) -> Self {
        let [raft, api] = [(); 2].map(|()| bind("127.0.0.1:0".parse().unwrap()).unwrap());
        let (listen, stop) = (raft.local_addr().unwrap(), CancellationToken::new());
        let peer = peer(id, advertised.unwrap_or(listen));
        let local = Local {
            data_dir: None,
            advertised: Mutex::new(peer.address.clone()),
            api: api.local_addr().ok(),
            raft: Some(listen),
        };
        let identity = Identity { cluster: u128::MAX, member: peer.id };
        let peers = Peers::new(identity, local, tls.clone(), (echo(id), echo(REFUSED)), stop.clone());
        tokio::spawn(crate::listener::serve(raft, tls, peers.clone(), stop.clone()));
        Self { peers, peer, listen, api, _stop: stop.drop_guard() }
    }

    async fn call(&self, to: &Peer, request: &[u8]) -> io::Result<()> {
        let answer =
            timeout(PATIENCE, self.peers.call(to, Bytes::copy_from_slice(request))).await.unwrap()?;
        assert!(u64::from(answer[0]) == to.id && answer[1..] == *request);
        Ok(())
    }

    async fn await_path(&self, to: &Self, path: Path) {
        let polling = async {
            while self.peers.paths().get(&to.peer.id) != Some(&path)
                || to.peers.paths().get(&self.peer.id) != Some(&path)
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(PATIENCE, polling).await.unwrap();
    }
}

fn peer(id: u8, address: SocketAddr) -> Peer {
    Peer { id: id.into(), name: id.to_string(), address: address.to_string(), witness: false }
}

/// A public member and two with the same address, which the socket reserves and at which nobody listens.
async fn three_sites() -> ([Member; 3], TcpSocket) {
    let (authority, closed) = (authority(&tempfile::tempdir().unwrap()), TcpSocket::new_v4().unwrap());
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let start = |id: u8| {
        let leaf = subject::bind(leaf("a"), u128::MAX, id.into());
        Member::start(tls(&authority, &leaf), id, closed.local_addr().ok().filter(|_| id > 1))
    };
    let all = [1, 2, 3].map(start);
    for member in &all {
        member.peers.set_members(&all.iter().map(|member| (member.peer.id, member.peer.clone())).collect());
    }
    all[1].await_path(&all[2], Path::Via(1)).await;
    (all, closed)
}

#[tokio::test(flavor = "multi_thread")]
async fn members_that_have_traded_addresses_all_find_each_other() {
    let authority = authority(&tempfile::tempdir().unwrap());
    let start =
        |id: u8| Member::start(tls(&authority, &subject::bind(leaf("a"), u128::MAX, id.into())), id, None);
    let all = [1, 2, 3].map(start);
    // Each is listed at the address that the next one has now.
    let listed = [1, 2, 3].map(|id: u8| peer(id, all[usize::from(id) % 3].listen));
    for member in &all {
        member.peers.set_members(&listed.iter().map(|peer| (peer.id, peer.clone())).collect());
    }
    for (from, to) in [(0, 1), (1, 2), (2, 0)] {
        all[from].await_path(&all[to], Path::Direct).await;
        all[from].call(&listed[to], b"traded").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_and_streams_reach_members_behind_nat() {
    let (all, _closed) = three_sites().await;
    for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 1)] {
        let (from, to) = (&all[from], &all[to]);
        for size in [0, 1, 1 << 20] {
            from.call(&to.peer, &vec![7; size]).await.unwrap();
        }
        let tunnel = from.peers.tunnel(&to.peer, Port::Api).await.unwrap();
        assert_eq!(tunnel.is_none(), to.peer.id == 1);
        assert_eq!(to.peers.is_behind_nat(), Some(to.peer.id != 1));
        if let Some(mut tunnel) = tunnel {
            wire::write(&mut tunnel, 9, b"through").await.unwrap();
            let (mut accepted, _) = timeout(PATIENCE, to.api.accept()).await.unwrap().unwrap();
            assert_eq!(wire::read(&mut accepted).await.unwrap().unwrap().1, "through");
        }
    }
    assert!(all[0].peers.call_at_address(&all[1].peer.address, Bytes::new()).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_relayed_link_moves_into_the_mesh_and_outlives_the_relay() {
    let ([cloud, one, other], _closed) = three_sites().await;
    one.peers.set_addresses(3, Some(cloud.listen), Some(other.listen));
    one.await_path(&other, Path::Mesh).await;
    drop(cloud);
    other.call(&one.peer, b"short").await.unwrap();
    other.call(&one.peer, &vec![7; 1 << 20]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unanswered_calls_block_nothing_and_end_with_their_connection() {
    let ([cloud, home, _], _closed) = three_sites().await;
    let mut slow = Vec::new();
    for _ in 0..500 {
        slow.push(home.peers.current(1).unwrap().link.call(Bytes::from_static(b"slow")));
        cloud.call(&home.peer, b"heartbeat").await.unwrap();
    }
    let gone = cloud.peer.clone();
    drop(cloud);
    assert!(timeout(PATIENCE, slow.remove(0)).await.unwrap().is_err());
    assert!(home.call(&gone, b"x").await.is_err(), "a refused connection is an answer");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_that_is_not_identified_as_a_member_is_called_and_answered() {
    let tls = tls(&authority(&tempfile::tempdir().unwrap()), &leaf("a"));
    let (member, port) = (Member::start(tls.clone(), 1, None), bind("127.0.0.1:0".parse().unwrap()).unwrap());
    let (stranger, acceptor) = (peer(2, port.local_addr().unwrap()), tls.acceptor.clone());
    tokio::spawn(async move {
        let mut stream = acceptor.accept(port.accept().await.unwrap().0).await.unwrap();
        while let Ok(Some((id, request))) = wire::read(&mut stream).await {
            let answer = echo(2)(request).await;
            wire::write(&mut stream, id, &answer).await.unwrap();
        }
    });
    member.call(&stranger, b"x").await.unwrap();
    assert_eq!(member.peers.paths_of(2).await.unwrap(), None);

    let stream = TcpStream::connect(member.listen).await.unwrap();
    let mut stream = tls.connector.connect(crate::tls::HOST.try_into().unwrap(), stream).await.unwrap();
    wire::write(&mut stream, 1, b"x").await.unwrap();
    assert_eq!(wire::read(&mut stream).await.unwrap(), Some((1, Bytes::from_static(b"\x01x"))));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_short_scrapes_use_the_link() {
    let ([cloud, one, other], _closed) = three_sites().await;
    let scrapes = |length: u64| Some(Bytes::from(vec![7; length.try_into().unwrap()]));
    other.peers.serve_scrapes(move |base| std::future::ready(scrapes(base)).boxed());
    assert_eq!(one.peers.scrapes_of(3, 1000, PATIENCE).await, scrapes(1000));
    assert_eq!(one.peers.scrapes_of(3, 100_000, PATIENCE).await, None);
    assert_eq!(one.peers.scrapes_of(cloud.peer.id, 1000, PATIENCE).await, None, "it collects none");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_openings_harm_no_link() {
    let ([cloud, one, other], _closed) = three_sites().await;
    let openings = [
        Opening::Forward(77),
        Opening::Callback(77),
        Opening::Link { from: 777, path: Path::Via(777), compact: true },
    ];
    for opening in openings {
        let intact = message::encode(&opening);
        for at in 0..intact.len() {
            let mut damaged = intact.to_vec();
            damaged[at] ^= 1 << (at % 8);
            let mut stream = one.peers.open_adjacent(1).await.unwrap();
            wire::write(&mut stream, u64::MAX >> (at % 2), &damaged).await.unwrap();
        }
    }
    one.call(&other.peer, b"x").await.unwrap();
    cloud.call(&one.peer, b"x").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_servers_of_the_cluster_get_an_answer() {
    let (directory, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (authority, foreign) = (authority(&directory), authority(&elsewhere));
    let server = Member::start(tls(&authority, &leaf("b")), 1, None);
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
        assert!(Member::start(stranger, 2, None).call(&server.peer, b"x").await.is_err());
    }
    Member::start(tls(&authority, &leaf("a")), 2, None).call(&server.peer, b"x").await.unwrap();
}

async fn await_end(stream: &mut Stream) {
    assert!(!matches!(timeout(PATIENCE, wire::read(stream)).await.unwrap(), Ok(Some(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_loses_its_streams_and_gets_only_refusals() {
    let ([cloud, kept, removed], _closed) = three_sites().await;
    let mut forwarded = removed.peers.tunnel(&kept.peer, Port::Api).await.unwrap().unwrap();
    let mut dialled_back = cloud.peers.tunnel(&removed.peer, Port::Api).await.unwrap().unwrap();
    let list = RevocationList { cluster: u128::MAX, ids: [3].into(), ..RevocationList::default() };
    cloud.peers.enforce(list, Vec::new());
    await_end(&mut forwarded).await;
    await_end(&mut dialled_back).await;
    assert!(timeout(PATIENCE, removed.peers.confirms_removal(&cloud.peer, 3)).await.unwrap());
    let answer = removed.peers.call_at_address(&cloud.peer.address, Bytes::new()).await.unwrap();
    assert_eq!(answer[..], [REFUSED]);
    assert!(removed.peers.dial_via(2, 1).await.is_err());
    assert!(cloud.peers.dial(3, &removed.listen.to_string()).await.is_err());
    cloud.call(&kept.peer, b"x").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_from_before_a_restore_gets_only_refusals() {
    let authority = authority(&tempfile::tempdir().unwrap());
    let [restored, former] = [u128::MAX, 7]
        .map(|cluster| Member::start(tls(&authority, &subject::bind(leaf("a"), cluster, 1)), 1, None));
    let answer = former.peers.call_at_address(&restored.peer.address, Bytes::new()).await.unwrap();
    assert_eq!(answer[..], [REFUSED]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_ends_when_its_ca_is_retired() {
    let directory = tempfile::tempdir().unwrap();
    let (old, new) =
        (authority(&directory), Authority::open(directory.path(), "new", SystemTime::now()).unwrap());
    let roots = Arc::new(litek8s_daemon::tls::Roots::new(&[old.der().to_vec()]).unwrap());
    let own = ServingCertificate::new(&old.issue(&leaf("a"), SystemTime::now()).unwrap()).unwrap();
    let server = Member::start(PeerTls::new(roots.clone(), Arc::new(own)).unwrap(), 1, None);
    let client = Member::start(tls(&old, &leaf("b")), 2, None);
    let mut stream = client.peers.dial(1, &server.peer.address).await.unwrap().stream;
    let trust = |authorities: &[Vec<u8>]| {
        roots.replace(authorities).unwrap();
        server.peers.enforce(RevocationList::default(), Vec::new());
    };
    trust(&[old.der().to_vec(), new.der().to_vec()]);
    wire::write(&mut stream, 1, b"x").await.unwrap();
    assert!(wire::read(&mut stream).await.unwrap().is_some());
    trust(&[new.der().to_vec()]);
    await_end(&mut stream).await;
}
