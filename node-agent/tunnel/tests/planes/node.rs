//! A node with a device on a LAN of several.
//!
//! ```text
//! node 1  198.51.100.1 ─┐          litek8s-wg 10.42.1.1
//! node 2  198.51.100.2 ─┼─ hub     litek8s-wg 10.42.2.1
//! node 3  198.51.100.3 ─┘          litek8s-wg 10.42.3.1
//! ```

use std::net::SocketAddr;
use std::path::PathBuf;

use litek8s_kernel::{Links, Netns};
use litek8s_plan::PeerKey;
use litek8s_plan::mesh::{DEVICE, MeshOp, ObservedPeer};
use litek8s_tunnel::{Carrier, DataPlane, KeyPair, Options, Settings};
use tokio_util::sync::CancellationToken;

use crate::scratch::Scratch;

/// A node.
pub(crate) struct Node {
    pub(crate) place: Scratch,
    pub(crate) plane: Box<dyn DataPlane>,
    pub(crate) key: PeerKey,
    number: u8,
    end: CancellationToken,
    process: Option<std::thread::JoinHandle<()>>,
}

/// Creates `COUNT` nodes on a LAN, which is a network namespace of its own. They are no peers of each other yet.
pub(crate) async fn lan<const COUNT: usize>(carrier: Carrier) -> (Scratch, [Node; COUNT]) {
    let hub = Scratch::new();
    let links = Links::open(&hub.netns).unwrap();
    links.add_bridge("hub").await.unwrap();
    links.set_up("hub").await.unwrap();
    let mut nodes = Vec::new();
    for number in 1..=u8::try_from(COUNT).unwrap() {
        nodes.push(Node::new(&links, number, carrier).await);
    }
    (hub, nodes.try_into().ok().unwrap())
}

impl Node {
    async fn new(hub: &Links, number: u8, carrier: Carrier) -> Self {
        let place = Scratch::new();
        let port = format!("port{number}");
        hub.add_veth(&port, "eth0", &place.netns).await.unwrap();
        hub.attach(&port, "hub").await.unwrap();
        place.sh(&format!(
            "ip link set lo up; ip link set eth0 up; ip addr add 198.51.100.{number}/24 dev eth0"
        ));
        let settings = Settings {
            device: DEVICE.to_owned(),
            key_file: place.file("key"),
            socket: place.file("socket"),
            program: PathBuf::from("/nonexistent"),
        };
        let key = KeyPair::at(&settings.key_file).unwrap();
        let end = CancellationToken::new();
        let process = (carrier == Carrier::Userspace).then(|| run(place.reopen(), &settings, end.clone()));
        let plane = open(&place, &settings, &key, carrier, process.as_ref()).await;
        assert_eq!(plane.carrier(), carrier);
        for op in [MeshOp::Port(51820), MeshOp::Mtu(1420)] {
            plane.apply(&op).await.unwrap();
        }
        place.sh(&format!(
            "ip addr add 10.42.{number}.1/32 dev {DEVICE}; ip route add 10.42.0.0/16 dev {DEVICE}"
        ));
        Self { place, plane, key: key.public(), number, end, process }
    }

    pub(crate) fn endpoint(&self) -> SocketAddr {
        ([198, 51, 100, self.number], 51820).into()
    }

    pub(crate) fn pod_side(&self) -> String {
        format!("10.42.{}.1", self.number)
    }

    pub(crate) fn pods(&self) -> ipnet::IpNet {
        format!("10.42.{}.0/24", self.number).parse().unwrap()
    }

    /// Adds the other node as a peer, with its pod network as allowed IPs.
    pub(crate) async fn know(&self, other: &Self, endpoint: Option<SocketAddr>) {
        self.apply(MeshOp::AddPeer { key: other.key, endpoint }).await;
        self.apply(MeshOp::Allow { key: other.key, network: other.pods() }).await;
    }

    pub(crate) async fn apply(&self, op: MeshOp) {
        self.plane.apply(&op).await.unwrap();
    }

    /// The other node as this device reports it.
    pub(crate) async fn sees(&self, other: &Self) -> ObservedPeer {
        self.plane.observe().await.unwrap().peers[&other.key].clone()
    }

    /// Whether pings get an answer within a minute. One ping is not enough: two nodes that start a handshake at the
    /// same moment invalidate each other's, and a device may drop what waits for the next (`REKEY_TIMEOUT`).
    pub(crate) fn reaches(&self, address: &str) -> bool {
        self.ping(address, "-w60")
    }

    /// Whether a single ping is answered within a second, for pings that should not be.
    pub(crate) fn reaches_at_once(&self, address: &str) -> bool {
        self.ping(address, "-W1")
    }

    fn ping(&self, address: &str, timeout: &str) -> bool {
        let mut ping = self.place.netns.command("ping").unwrap();
        ping.args(["-n", "-q", "-c1", timeout, address]).output().unwrap().status.success()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.end.cancel();
        if let Some(process) = self.process.take() {
            let ended = process.join();
            assert!(ended.is_ok() || std::thread::panicking(), "the tunnel failed");
        }
    }
}

/// Runs the userspace process in a thread, which can have a network namespace of its own.
fn run(namespace: Netns, settings: &Settings, end: CancellationToken) -> std::thread::JoinHandle<()> {
    let Settings { device, key_file, socket, .. } = settings.clone();
    std::thread::spawn(move || {
        namespace.enter().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(litek8s_tunnel::run(Options { device, key_file, socket }, end)).unwrap();
    })
}

/// Opens the device. The userspace process may take a moment until it listens.
async fn open(
    place: &Scratch,
    settings: &Settings,
    key: &KeyPair,
    carrier: Carrier,
    process: Option<&std::thread::JoinHandle<()>>,
) -> Box<dyn DataPlane> {
    while let Some(process) =
        process.filter(|_| std::os::unix::net::UnixStream::connect(&settings.socket).is_err())
    {
        assert!(!process.is_finished(), "the process ended before it listened");
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    litek8s_tunnel::open(place.reopen(), settings, key, Some(carrier)).await.unwrap()
}
