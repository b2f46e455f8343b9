//! A node with two pods, a client, and a server that knows only its own network, in namespaces of their own.
//!
//! ```text
//! client 198.51.100.2 ── .1 node 192.0.2.1 ── .2 server        pods a 10.42.1.5, b 10.42.1.6
//! ```

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use litek8s_kernel::Netns;

/// The time limit for an answer that must come.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// A namespace that is removed when this is dropped.
pub(super) struct Host(pub(super) Netns);

impl Host {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let name = format!("lk-proxy-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let host = Self(Netns::create(&name).expect("these tests make network namespaces: run them as root"));
        host.0.write_sysctl("net/ipv6/conf/default/accept_dad", "0").unwrap();
        host.sh("ip link set lo up");
        host
    }

    pub(super) fn sh(&self, script: &str) -> String {
        let script = format!("PATH=$PATH:/usr/sbin:/sbin; {script}");
        let output = self.0.command("sh").unwrap().args(["-ec", &script]).output().unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Answers on port 8080, by TCP and UDP, with `name` and the client's address, until the test's process ends.
    fn serve(&self, name: &'static str) {
        let bind = || (TcpListener::bind("[::]:8080").unwrap(), UdpSocket::bind("[::]:8080").unwrap());
        let (tcp, udp) = self.0.run(bind).unwrap();
        let answer = move |client: SocketAddr| format!("{name} {}", client.ip().to_canonical());
        std::thread::spawn(move || {
            while let Ok((mut stream, client)) = tcp.accept() {
                let _ = stream.write_all(answer(client).as_bytes());
            }
        });
        std::thread::spawn(move || {
            while let Ok((_, client)) = udp.recv_from(&mut [0; 16]) {
                let _ = udp.send_to(answer(client).as_bytes(), client);
            }
        });
    }

    /// The answer to one TCP connection, or the kind of its error.
    pub(super) fn ask_within(&self, address: &str, timeout: Duration) -> String {
        let ask = || -> io::Result<String> {
            let mut stream = TcpStream::connect_timeout(&address.parse().unwrap(), timeout)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer).map(|_| answer)
        };
        self.0.run(ask).unwrap().unwrap_or_else(|error| format!("{:?}", error.kind()))
    }

    pub(super) fn ask(&self, address: &str) -> String {
        self.ask_within(address, TIMEOUT)
    }

    /// A UDP flow: each call sends from the same port.
    pub(super) fn flow(&self, address: &str) -> impl Fn() -> String + use<> {
        let socket = self.0.run(|| UdpSocket::bind("0.0.0.0:0")).unwrap().unwrap();
        socket.connect(address).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        move || {
            let mut answer = [0; 64];
            match socket.send(b"?").and_then(|_| socket.recv(&mut answer)) {
                Ok(length) => String::from_utf8_lossy(&answer[..length]).into_owned(),
                Err(error) => format!("{:?}", error.kind()),
            }
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = Netns::delete(self.0.name());
    }
}

pub(super) struct Network {
    pub(super) node: Host,
    pub(super) client: Host,
    pub(super) a: Host,
    pub(super) b: Host,
    pub(super) server: Host,
}

impl Network {
    pub(super) fn new() -> Self {
        let node = Host::new();
        node.0.write_sysctl("net/ipv4/ip_forward", "1").unwrap();
        node.0.write_sysctl("net/ipv6/conf/all/forwarding", "1").unwrap();
        // Each link is point to point: the node's address and the host's, in each family.
        let plug = |name: &'static str, ends: [[&str; 2]; 2]| {
            let host = Host::new();
            // The proxy knows the pods by the name of their bridge.
            let link = if name == "b" { "litek8s0".to_owned() } else { format!("to-{name}") };
            node.sh(&format!("ip link add {link} up type veth peer name eth0 netns {}", host.0.name()));
            host.sh("ip link set eth0 up");
            for [own, other] in ends {
                node.sh(&format!("ip addr add {own} dev {link}; ip route add {other} dev {link}"));
                host.sh(&format!("ip addr add {other} dev eth0; ip route add {own} dev eth0"));
                if name != "server" {
                    host.sh(&format!("ip route add default via {own}"));
                }
            }
            host.serve(name);
            host
        };
        let client = plug("client", [["198.51.100.1", "198.51.100.2"], ["2001:db8:51::1", "2001:db8:51::2"]]);
        let server = plug("server", [["192.0.2.1", "192.0.2.2"], ["2001:db8:2::1", "2001:db8:2::2"]]);
        let a = plug("a", [["10.42.1.1", "10.42.1.5"], ["fd42:1::1", "fd42:1::5"]]);
        let b = plug("b", [["10.42.1.1", "10.42.1.6"], ["fd42:1::1", "fd42:1::6"]]);
        node.sh("ip route add default via 198.51.100.2");
        Self { node, client, a, b, server }
    }
}
