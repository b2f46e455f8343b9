//! A pod that opens a million connections, beside one that only wants a few. The node's own conntrack table fills up,
//! and no other namespace's.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually, within};
use litek8s_lab::{Member, Netns, Role, RunningPod};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, connect, setsockopt, socket, sockopt};

use super::{NODE, OUTSIDE};

const FLOWS: usize = 1_000_000;
const BATCH: usize = 8192;
const SERVER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 254);
const TIMEOUT: Duration = Duration::from_secs(60);
/// A debug build on a busy machine reads a full table slowly.
const ROOM_TIMEOUT: Duration = Duration::from_secs(240);

/// Sends a million datagrams, each with another pair of ports. Nothing answers.
fn flood_unanswered(pod: &Netns) -> Result<()> {
    pod.run(|| {
        for _ in 0..FLOWS / 50_000 {
            let socket = UdpSocket::bind("0.0.0.0:0")?;
            (10_000..60_000).try_for_each(|port| socket.send_to(b"", (SERVER, port)).map(drop))?;
        }
        Ok(())
    })?
}

/// Opens some thousand TCP connections. Both ends forget each with a reset that they never send, so the node keeps it as
/// established, and the kernel cannot evict it.
fn flood_answered(pod: &Netns, listeners: &[TcpListener]) -> Result<()> {
    fn forget(socket: impl AsFd) -> nix::Result<()> {
        setsockopt(&socket, sockopt::Linger, &nix::libc::linger { l_onoff: 1, l_linger: 0 })
    }
    pod.run(|| {
        for listener in listeners.iter().cycle().take(BATCH) {
            let client = socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_NONBLOCK, None)?;
            // On veth links the handshake ends within this call, unless the node drops it.
            let _ = connect(
                client.as_raw_fd(),
                &SockaddrIn::from(SocketAddrV4::new(SERVER, listener.local_addr()?.port())),
            );
            if let Ok((accepted, _)) = listener.accept() {
                forget(accepted)?;
            }
            forget(client)?;
        }
        Ok(())
    })?
}

#[tokio::test]
async fn a_pod_that_opens_a_million_flows_leaves_room_for_its_neighbour() -> Result<()> {
    let cluster = Cluster::up("flood", 1).await?;
    let _responder = cluster.responder(&Member::Outside, 8080)?;
    let (greedy, modest) = (
        RunningPod::start(&cluster.lab, &NODE, "greedy")?,
        RunningPod::start(&cluster.lab, &NODE, "modest")?,
    );
    let (pod, outside) = (cluster.lab.namespace(&greedy.member)?, cluster.lab.namespace(&Member::Outside)?);
    let listen = |port: u16| {
        let listener = TcpListener::bind((SERVER, port))?;
        listener.set_nonblocking(true).map(|()| listener)
    };
    let listeners = outside.run(|| (5000..5128).map(listen).collect::<Result<Vec<_>, _>>())??;
    for (member, silenced) in [(&greedy.member, "tcp dport"), (&Member::Outside, "tcp sport")] {
        let rules =
            format!("{silenced} 5000-5127 tcp flags rst drop; icmp type destination-unreachable drop");
        let table =
            format!("table inet silent {{ chain out {{ type filter hook output priority 0; {rules}; }}; }}");
        cluster.run(member, &["nft", &table])?;
    }
    let answers = |member: &Member| {
        within(ROOM_TIMEOUT, "an answer from outside", || cluster.ask(member, OUTSIDE, None))
    };
    answers(&modest.member)?;
    let (listener, address) = (outside.run(|| listen(4999))??, SocketAddr::from((SERVER, 4999)));
    let mut near =
        cluster.lab.namespace(&modest.member)?.run(|| TcpStream::connect_timeout(&address, TIMEOUT))??;
    let (mut far, _) = eventually("the connection", || Ok(listener.accept()?))?;
    far.set_read_timeout(Some(TIMEOUT))?;

    let limits = || {
        let log = std::fs::read_to_string(cluster.lab.log(Role::Agent, &NODE))?;
        let warnings = log.lines().filter(|line| line.contains("the conntrack table is almost full"));
        anyhow::Ok(Vec::from_iter(warnings.map(str::to_owned)))
    };
    flood_unanswered(&pod)?;
    answers(&modest.member)?;
    // The pause after the first flood has to end, so that the next warning is about the second.
    answers(&greedy.member)?;
    let before = limits()?.len();
    for _ in 0..FLOWS / BATCH {
        if limits()?.len() == before {
            flood_answered(&pod, &listeners)?;
        }
    }
    within(ROOM_TIMEOUT, "another warning", || {
        (limits()?.len() > before).then_some(()).context("there is none")
    })?;
    answers(&modest.member)?;
    near.write_all(b"x")?;
    far.read_exact(&mut [0])?;
    let limits = limits()?;
    let names = |line: &str, pod: &RunningPod| line.contains(&pod.address.to_string());
    ensure!(limits.iter().all(|line| names(line, &greedy) && !names(line, &modest)), "{limits:?}");
    answers(&greedy.member)?;
    cluster.passed()
}
