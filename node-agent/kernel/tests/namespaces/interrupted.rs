//! An agent that dies between two steps: whichever step was the last one, no packet with a VIP's mark leaves by another
//! interface or with another source than the VIP, and the next agent completes the change.
//!
//! Two sets of counters detect violations: a separate table at the very end of the node's postrouting, and one where
//! the packets arrive. `packets` has a picture of the network.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use litek8s_plan::{Desired, Op, diff, recheck};

use crate::node::golden;
use crate::packets::{Network, counted};
use crate::scratch::Scratch;

/// The address that answers both behind the VIP network and behind the default route, and the port on which the node
/// answers.
const FAR: &str = "10.9.0.1:7000";
const VIP: &str = "203.0.113.10:7001";
/// How long to wait for an answer that must not come, or need not come.
const SILENCE: Duration = Duration::from_millis(100);
/// How long to wait for an answer that must come. It is long because the machine may be busy.
const GUARD: Duration = Duration::from_secs(20);

const NODE_WITNESS: &str = "
table ip witness {
  counter kept { }
  counter leaked { }
  chain last {
    type filter hook postrouting priority 1000; policy accept;
    meta mark & 0x7f == 0 return
    oifname eth1 meta mark & 0x7f == 1 ip saddr 203.0.113.10 counter name kept return
    oifname eth1 meta mark & 0x7f == 2 ip saddr 203.0.113.11 counter name kept return
    counter name leaked
  }
}";

/// Everything that the node sends into the VIP network must have a VIP as its source.
const OUTSIDE_WITNESS: &str = "
table ip witness {
  counter kept { }
  counter leaked { }
  chain first {
    type filter hook prerouting priority -400; policy accept;
    iifname far ip saddr { 203.0.113.10, 203.0.113.11 } counter name kept return
    iifname far counter name leaked
  }
}";

/// The network with its counters, and connections that exist before the steps.
struct Scene {
    network: Network,
    established: Vec<TcpStream>,
    datagrams: UdpSocket,
}

impl Scene {
    /// A node that is empty, or settled on the state of the golden files.
    async fn new(golden_before: bool) -> Self {
        let network = Network::new().await;
        for (place, witness) in
            [(&network.node.scratch, NODE_WITNESS), (&network.node.outside, OUTSIDE_WITNESS)]
        {
            std::fs::write(place.file("witness.nft"), witness).unwrap();
            place.sh(&format!("nft -f {}", place.file("witness.nft").display()));
        }
        // Unlike masquerading, this source NAT is not undone by the kernel when a connection's route changes.
        network
            .node
            .scratch
            .sh("nft 'flush chain ip lan post; add rule ip lan post oifname eth0 snat to 192.0.2.1'");
        // The client in the VIP's remote source network.
        network.node.outside.sh("ip route add 203.0.113.10 dev far src 10.9.0.1");
        answer(&network.node.outside, FAR);
        answer(&network.lan, FAR);
        answer(&network.node.scratch, "0.0.0.0:7001");
        if golden_before {
            network.node.settle(&golden()).await;
        }
        let mut established =
            vec![connect(&network.pod, FAR, GUARD).expect("the pod reaches the far address")];
        if golden_before {
            established.push(connect(&network.node.outside, VIP, GUARD).expect("the VIP answers"));
        }
        let datagrams = datagrams(&network.pod);
        assert!(echoed(&datagrams, GUARD), "the pod reaches the far address");
        Self { network, established, datagrams }
    }

    /// Sends traffic of every kind, and waits up to `patience` for each answer.
    fn talk(&mut self, patience: Duration) {
        for stream in &mut self.established {
            let _ = stream.write_all(b"x");
        }
        let _ = self.datagrams.send(b"x");
        let _ = echoed(&datagrams(&self.network.pod), patience);
        let _ = connect(&self.network.pod, FAR, patience);
        if let Some(mut stream) = connect(&self.network.node.outside, VIP, patience) {
            let _ = stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0; 1]));
        }
    }

    fn leaked(&self) -> u64 {
        let node = &self.network.node;
        counted(&node.scratch, "ip", "leaked") + counted(&node.outside, "ip", "leaked")
    }

    /// Sends traffic until the counters show a leak. Returns whether they did.
    fn leaks(&mut self) -> bool {
        let begun = Instant::now();
        while self.leaked() == 0 {
            if begun.elapsed() > GUARD {
                return false;
            }
            self.talk(SILENCE);
        }
        true
    }

    fn kept(&self) -> u64 {
        counted(&self.network.node.scratch, "ip", "kept")
    }

    async fn ops(&self, golden_after: bool) -> (Desired, Vec<Op>) {
        let (golden, observed) = self.network.node.plan(&golden()).await;
        let desired = if golden_after { golden } else { Desired::default() };
        let ops = diff(&desired, &observed);
        (desired, ops)
    }

    /// Removes the chain that drops stray packets, so that only the order of the steps prevents leaks.
    fn open_the_end(&self) {
        self.network.node.scratch.sh("nft flush chain inet netwrangler filter-postrouting");
    }

    async fn apply(&self, ops: &[Op]) {
        let applied = self.network.node.kernel.apply(ops).await;
        assert!(applied.failed.is_none() && applied.warnings.is_empty(), "{applied:?}");
    }
}

/// Starts TCP and UDP echo servers.
fn answer(place: &Scratch, at: &str) {
    let at: SocketAddr = at.parse().unwrap();
    let bind = || (TcpListener::bind(at).unwrap(), UdpSocket::bind(at).unwrap());
    let (listener, datagrams) = place.netns.run(bind).unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            std::thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
        }
    });
    std::thread::spawn(move || {
        let mut number = [0; 8];
        while let Ok((length, from)) = datagrams.recv_from(&mut number) {
            let _ = datagrams.send_to(&number[..length], from);
        }
    });
}

/// Opens a connection. `patience` also limits each later read.
fn connect(place: &Scratch, to: &str, patience: Duration) -> Option<TcpStream> {
    let to: SocketAddr = to.parse().unwrap();
    let stream = place.netns.run(|| TcpStream::connect_timeout(&to, patience)).unwrap().ok()?;
    stream.set_read_timeout(Some(patience)).unwrap();
    Some(stream)
}

fn datagrams(place: &Scratch) -> UdpSocket {
    let socket = place.netns.run(|| UdpSocket::bind("0.0.0.0:0").unwrap()).unwrap();
    socket.connect(FAR).unwrap();
    socket
}

/// Sends a datagram, and returns whether its echo comes back. Echoes of earlier datagrams do not count.
fn echoed(socket: &UdpSocket, patience: Duration) -> bool {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let sent = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    socket.set_read_timeout(Some(patience)).unwrap();
    let mut came = [0; 8];
    let mut comes = || {
        while socket.recv(&mut came).is_ok() {
            if came == sent {
                return true;
            }
        }
        false
    };
    socket.send(&sent).is_ok() && comes()
}

/// Simulates a crash after every single step from one state to the other.
async fn crash_after_each_step(from_golden: bool) {
    let mut steps = usize::MAX;
    let mut crash = 0;
    while crash <= steps {
        let mut scene = Scene::new(from_golden).await;
        let (_, ops) = scene.ops(!from_golden).await;
        steps = ops.len();
        scene.apply(&ops[..crash]).await;
        let last = crash.checked_sub(1).map_or("nothing".to_owned(), |last| ops[last].to_string());
        scene.talk(SILENCE);
        assert_eq!(scene.leaked(), 0, "after {last}");

        // The next agent knows only the kernel's state.
        let (desired, ops) = scene.ops(!from_golden).await;
        scene.apply(&ops).await;
        scene.apply(&recheck(&desired)).await;
        let before = scene.kept();
        scene.talk(if from_golden { SILENCE } else { GUARD });
        assert_eq!(scene.leaked(), 0, "finished after {last}");
        if from_golden {
            assert!(scene.network.node.kernel.observe().await.unwrap().is_empty(), "finished after {last}");
            assert_eq!(scene.kept(), before, "no mark is left after {last}");
        } else {
            scene.network.node.assert_settled(&golden()).await;
            let goes_on = echoed(&scene.datagrams, GUARD);
            assert!(goes_on, "a connection from before goes on as a new one, after {last}");
            let answers = connect(&scene.network.node.outside, VIP, GUARD).is_some();
            assert!(answers, "the VIP answers, after {last}");
            assert!(scene.kept() > before + 4, "the VIP is used, after {last}");
        }
        crash += 1;
    }
    assert!(steps > 5, "{steps} steps");
}

#[tokio::test]
async fn a_crash_after_any_step_of_adding_leaks_nothing_and_is_finished() {
    crash_after_each_step(false).await;
}

#[tokio::test]
async fn a_crash_after_any_step_of_removing_leaks_nothing_and_is_finished() {
    crash_after_each_step(true).await;
}

/// The counterpart: if marks are assigned before their routes exist, or routes are removed before the marks, the
/// counters detect it.
#[tokio::test]
async fn the_wrong_order_is_caught() {
    for from_golden in [false, true] {
        let mut scene = Scene::new(from_golden).await;
        let (_, ops) = scene.ops(!from_golden).await;
        let wrong = |op: &Op| match from_golden {
            false => matches!(op, Op::Nft(_)),
            true => matches!(op, Op::DeleteRule(_)),
        };
        scene.apply(&ops.into_iter().filter(wrong).collect::<Vec<_>>()).await;
        scene.open_the_end();
        assert!(scene.leaks(), "marked packets leave by the default route");
    }
}

/// Shows why stray packets are dropped at the end of postrouting: no order of steps helps a connection that was
/// translated before it got its mark.
#[tokio::test]
async fn without_the_end_chain_a_crash_between_marking_and_forgetting_leaks() {
    let mut scene = Scene::new(false).await;
    let (_, ops) = scene.ops(true).await;
    let marked = ops.iter().position(|op| matches!(op, Op::Nft(_))).unwrap();
    scene.apply(&ops[..=marked]).await;
    scene.talk(SILENCE);
    assert_eq!(scene.leaked(), 0);
    scene.open_the_end();
    assert!(scene.leaks(), "packets of the earlier connection leave with the node's address");
}

const GUARD_WITNESS: &str = "
table ip witness {
  counter leaked { }
  chain last {
    type filter hook postrouting priority 1000; policy accept;
    oifname { eth0, eth1 } ct original ip saddr 10.42.0.5 ip saddr != 203.0.113.10 counter name leaked
  }
}";

/// A guarded pod leaves with its VIP or not at all: after every single step, and after the next agent has completed the
/// change.
async fn a_guarded_pod_meets_a_crash_after_each_step(from_golden: bool) {
    let (before, after) = if from_golden { (golden(), Vec::new()) } else { (Vec::new(), golden()) };
    let (mut steps, mut crash) = (usize::MAX, 0);
    while crash <= steps {
        let mut network = Network::new().await;
        network.node.guarded.insert([10, 42, 0, 5].into());
        network.node.settle(&before).await;
        let node = &network.node;
        std::fs::write(node.scratch.file("witness.nft"), GUARD_WITNESS).unwrap();
        node.scratch.sh(&format!("nft -f {}", node.scratch.file("witness.nft").display()));
        answer(&node.outside, FAR);
        answer(&network.lan, FAR);
        let patience = |answered: bool| if answered { GUARD } else { SILENCE };
        let socket = datagrams(&network.pod);
        let mut stream = connect(&network.pod, FAR, patience(from_golden));
        let goes_out = (stream.is_some(), echoed(&socket, patience(from_golden)));
        assert_eq!(goes_out, (from_golden, from_golden));
        let mut talk = |patience: Duration| {
            if let Some(stream) = &mut stream {
                let _ = stream.write_all(b"x");
            }
            let _ = socket.send(b"x");
            let _ = echoed(&datagrams(&network.pod), patience);
            connect(&network.pod, FAR, patience).is_some()
        };

        let (desired, observed) = node.plan(&after).await;
        let ops = diff(&desired, &observed);
        steps = ops.len();
        let applied = node.kernel.apply(&ops[..crash]).await;
        assert!(applied.failed.is_none() && applied.warnings.is_empty(), "{applied:?}");
        talk(SILENCE);
        node.settle(&after).await;
        assert_eq!(talk(patience(!from_golden)), !from_golden, "after {crash} steps");
        assert_eq!(counted(&node.scratch, "ip", "leaked"), 0, "after {crash} steps of {ops:?}");
        crash += 1;
    }
    assert!(steps > 5, "{steps} steps");
}

#[tokio::test]
async fn a_crash_after_any_step_of_adding_lets_no_guarded_pod_out_as_the_node() {
    a_guarded_pod_meets_a_crash_after_each_step(false).await;
}

#[tokio::test]
async fn a_crash_after_any_step_of_removing_lets_no_guarded_pod_out_as_the_node() {
    a_guarded_pod_meets_a_crash_after_each_step(true).await;
}
