//! Tests of the complete load balancer on loopback, with clients that verify TLS and servers that start, stop and hang.

mod backend;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use litek8s_daemon::pki::Authority;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use self::backend::{Backend, Mode, Port};
use super::run_on;
use crate::Options;

/// How long a client may be without a server: ten times the documented limit, for busy machines.
const MOVE: Duration = Duration::from_secs(30);
/// Timeout for a test that hangs.
const GUARD: Duration = Duration::from_secs(60);

struct Bench {
    authority: Authority,
    directory: tempfile::TempDir,
    address: SocketAddr,
    shutdown: CancellationToken,
    running: Option<JoinHandle<anyhow::Result<()>>>,
}

impl Bench {
    /// Starts servers named `s0`, `s1`, …, each of which lists all of them.
    fn servers(count: usize) -> (Authority, Vec<Backend>) {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::open(directory.path(), "ca", std::time::SystemTime::now()).unwrap();
        let ports: Vec<Port> = (0..count).map(|_| Port::new()).collect();
        let all: Vec<SocketAddr> = ports.iter().map(|port| port.address).collect();
        let start = |(number, port)| Backend::start(&format!("s{number}"), port, &authority, &all);
        let backends = ports.into_iter().enumerate().map(start).collect();
        (authority, backends)
    }

    /// Starts a load balancer for the servers in `given`. It knows the CA's hash, unless `change` removes it.
    async fn start(authority: Authority, given: &[&Backend], change: impl FnOnce(&mut Options)) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut options = Options {
            listen: address,
            servers: given.iter().map(|backend| backend.url()).collect(),
            ca_file: None,
            ca_hash: Some(authority.fingerprint()),
            token_file: None,
            tcp_check: false,
            state_dir: Some(directory.path().to_owned()),
            metrics_listen: None,
        };
        change(&mut options);
        let shutdown = CancellationToken::new();
        let running = Some(tokio::spawn(run_on(listener, options, shutdown.clone())));
        Self { authority, directory, address, shutdown, running }
    }

    /// The name of the server that answers a new connection; `None` if there is no answer.
    async fn who(&self) -> Option<String> {
        let ask = backend::ask(self.address, &self.authority, "/who");
        tokio::time::timeout(Duration::from_secs(1), ask).await.ok()?.ok()
    }

    /// Repeats [`who`](Self::who) until `wanted` accepts the answer. Returns how long that took.
    async fn until(&self, wanted: impl Fn(Option<&str>) -> bool) -> Duration {
        let start = Instant::now();
        loop {
            let who = self.who().await;
            if wanted(who.as_deref()) {
                return start.elapsed();
            }
            assert!(start.elapsed() < GUARD, "still {who:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until a server other than `than` answers, and returns its number. Which of several ready servers it is, is
    /// not specified.
    async fn another(&self, than: Option<usize>) -> usize {
        let start = Instant::now();
        loop {
            let who: Option<usize> =
                self.who().await.and_then(|name| name.trim_start_matches('s').parse().ok());
            if let Some(number) = who.filter(|number| than != Some(*number)) {
                return number;
            }
            assert!(start.elapsed() < GUARD, "still {who:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn until_kept(&self, count: usize) {
        let start = Instant::now();
        let file = litek8s_daemon::servers::ServersFile::of(self.directory.path());
        while file.load().len() != count {
            assert!(start.elapsed() < GUARD, "{:?}", file.load());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn stop(mut self) {
        self.shutdown.cancel();
        tokio::time::timeout(GUARD, self.running.take().unwrap()).await.unwrap().unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn one_server_tells_the_others_and_another_takes_over_when_it_stops() {
    let (authority, mut servers) = Bench::servers(3);
    let lb = Bench::start(authority, &[&servers[0]], |_| {}).await;
    lb.until_kept(3).await;
    let first = lb.another(None).await;
    servers[first].stop();
    let second = lb.another(Some(first)).await;
    servers[first].restart();
    servers[second].set(Mode::Unready);
    lb.another(Some(second)).await;
    lb.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_hangs_is_left_and_its_streams_are_reset() {
    let (authority, servers) = Bench::servers(2);
    let lb = Bench::start(authority, &[&servers[0], &servers[1]], |_| {}).await;
    lb.until(|who| who.is_some()).await;
    let mut stream = backend::connect(lb.address, &lb.authority).await.unwrap();
    // The load balancer uses the server that was ready first.
    let used = usize::from(stream.ask("/who").await.unwrap() == "s1");
    let (name, other) = if used == 0 { ("s0", "s1") } else { ("s1", "s0") };
    let hanging = servers[used].hang();
    let ended = tokio::time::timeout(GUARD, &mut stream.ended).await.unwrap().unwrap();
    assert!(format!("{ended:?}").contains("ConnectionReset"), "{ended:?}");
    lb.until(|who| who == Some(other)).await;
    drop(hanging);
    servers[1 - used].set(Mode::Unready);
    lb.until(|who| who == Some(name)).await;
    lb.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_go_away_and_come_back() {
    let (authority, mut servers) = Bench::servers(2);
    let lb = Bench::start(authority, &[&servers[0], &servers[1]], |_| {}).await;
    lb.until(|who| who.is_some()).await;
    servers.iter().for_each(|server| server.set(Mode::Unready));
    // If no server is ready, one that answers is used nevertheless.
    tokio::time::sleep(Duration::from_secs(2)).await;
    lb.until(|who| who.is_some()).await;
    servers.iter_mut().for_each(Backend::stop);
    assert!(lb.until(|who| who.is_none()).await < MOVE);
    servers[1].restart();
    assert!(lb.until(|who| who == Some("s1")).await < MOVE);
    lb.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_another_one_does_not_know_keeps_its_connections() {
    let (authority, servers) = Bench::servers(2);
    let lb = Bench::start(authority, &[&servers[0]], |_| {}).await;
    lb.until_kept(2).await;
    servers[0].set(Mode::Unready);
    lb.until(|who| who == Some("s1")).await;
    let mut stream = backend::connect(lb.address, &lb.authority).await.unwrap();
    assert_eq!(stream.ask("/who").await.unwrap(), "s1");
    servers[0].set(Mode::Ready);
    tokio::time::timeout(GUARD, servers[0].forget_others()).await.unwrap();
    assert_eq!(stream.ask("/who").await.unwrap(), "s1");
    // The only server that lists `s1` is `s1` itself, which no longer counts once it is not ready.
    servers[1].set(Mode::Unready);
    lb.until_kept(1).await;
    lb.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_of_another_ca_gets_nothing_and_is_not_believed() {
    let (authority, servers) = Bench::servers(2);
    let (_, impostors) = Bench::servers(3);
    let lb = Bench::start(authority, &[&impostors[0], &servers[0]], |_| {}).await;
    // Clients that know the CA reject the impostors' certificates.
    assert!(lb.until(|who| who.is_some()).await < MOVE);
    lb.until_kept(3).await;
    let kept = litek8s_daemon::servers::ServersFile::of(lb.directory.path()).load();
    assert_eq!(kept, [&impostors[0], &servers[0], &servers[1]].map(Backend::url));
    lb.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_others_are_learned_without_a_ca_too() {
    let (authority, mut servers) = Bench::servers(2);
    let lb = Bench::start(authority, &[&servers[0]], |options| options.ca_hash = None).await;
    lb.until_kept(2).await;
    servers[0].stop();
    lb.until(|who| who == Some("s1")).await;
    lb.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_that_only_connects_uses_only_the_servers_given() {
    let (authority, mut servers) = Bench::servers(2);
    let lb = Bench::start(authority, &[&servers[0]], |options| {
        options.ca_hash = None;
        options.tcp_check = true;
    })
    .await;
    lb.until(|who| who == Some("s0")).await;
    servers[0].stop();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(lb.who().await, None);
    servers[0].restart();
    lb.until(|who| who == Some("s0")).await;
    lb.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_while_the_given_server_is_away_uses_the_list_on_disk() {
    let (authority, mut servers) = Bench::servers(2);
    let kept = tempfile::tempdir().unwrap();
    litek8s_daemon::servers::ServersFile::of(kept.path())
        .save(&[servers[0].url(), servers[1].url()], &BTreeSet::new())
        .unwrap();
    servers[0].stop();
    let lb = Bench::start(authority, &[&servers[0]], |options| {
        options.state_dir = Some(kept.path().to_owned());
    })
    .await;
    assert!(lb.until(|who| who == Some("s1")).await < MOVE);
    lb.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_of_a_cluster_that_was_recovered_without_it_gets_nothing() {
    let (authority, servers) = Bench::servers(2);
    let kept = tempfile::tempdir().unwrap();
    let former = BTreeSet::from(["1".to_owned()]);
    litek8s_daemon::servers::ServersFile::of(kept.path()).save(&[servers[1].url()], &former).unwrap();
    servers[1].belong("2");
    let lb = Bench::start(authority, &[&servers[0], &servers[1]], |options| {
        options.state_dir = Some(kept.path().to_owned());
    })
    .await;
    lb.until(|who| who == Some("s1")).await;
    // The former server is not used even when no other one is ready. The next check notices that.
    servers[1].set(Mode::Unready);
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(3) {
        assert_ne!(lb.who().await.as_deref(), Some("s0"));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    servers[0].belong("2");
    lb.until(|who| who == Some("s0")).await;
    lb.stop().await;
}
