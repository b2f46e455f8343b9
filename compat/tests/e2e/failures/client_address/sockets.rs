//! Both ends of streams and datagrams to a pod, so that each end's view of the other can be compared.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_compat::eventually;
use litek8s_lab::Netns;

use crate::failures::{REQUEST_TIMEOUT, START_TIMEOUT};

/// A datagram that is too large is lost until its sender knows the path's MTU.
const DATAGRAM_TIMEOUT: Duration = Duration::from_millis(500);

/// One port of TCP and UDP in a pod, in both families. Its Service has the same number.
pub(super) struct Server {
    port: u16,
    tcp: TcpListener,
    udp: UdpSocket,
}

impl Server {
    pub(super) fn bind(pod: &Netns, port: u16) -> Result<Self> {
        let tcp = pod.run(|| TcpListener::bind(("::", port)))??;
        let udp = pod.run(|| UdpSocket::bind(("::", port)))??;
        tcp.set_nonblocking(true)?;
        udp.set_read_timeout(Some(DATAGRAM_TIMEOUT))?;
        Ok(Self { port, tcp, udp })
    }

    /// The ends of a new connection, if the pod sees the client's address and port.
    pub(super) fn connect(&self, from: &Netns, entry: &str) -> Result<[TcpStream; 2]> {
        // Those of earlier attempts.
        while self.tcp.accept().is_ok() {}
        let entry = SocketAddr::new(entry.parse()?, self.port);
        let client = from.run(|| TcpStream::connect_timeout(&entry, REQUEST_TIMEOUT * 2))??;
        let (accepted, seen) = eventually("the connection", || Ok(self.tcp.accept()?))?;
        ensure_same(seen, client.local_addr()?)?;
        Ok([client, accepted])
    }

    /// Sends a datagram there and back. The client takes it only from `entry`.
    pub(super) fn echo(&self, from: &Netns, entry: &str, size: usize) -> Result<()> {
        let client =
            from.run(|| UdpSocket::bind(if entry.contains(':') { "[::]:0" } else { "0.0.0.0:0" }))??;
        client.connect((entry, self.port))?;
        client.set_read_timeout(Some(DATAGRAM_TIMEOUT))?;
        client.send(&vec![7; size])?;
        let mut buffer = vec![0; size + 1];
        // Those of earlier attempts may come first.
        let (length, seen) = loop {
            let (length, seen) = self.udp.recv_from(&mut buffer)?;
            if ensure_same(seen, client.local_addr()?).is_ok() {
                break (length, seen);
            }
        };
        self.udp.send_to(&buffer[..length], seen)?;
        ensure!(client.recv(&mut buffer)? == size);
        Ok(())
    }

    pub(super) fn receive(&self) -> Result<String> {
        let mut buffer = [0; 64];
        let length = self.udp.recv(&mut buffer)?;
        Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
    }

    /// What a node sends into the tunnel for a datagram from `client` to this port of `pod`.
    pub(super) fn vxlan_packet(&self, client: Ipv4Addr, pod: Ipv4Addr, text: &str) -> Result<Vec<u8>> {
        let length = u16::try_from(8 + text.len())?;
        let udp = [4000, self.port, length, 0].map(u16::to_be_bytes).concat();
        let mut ip = [0x4500, 20 + length, 0, 0, 0x4011, 0].map(u16::to_be_bytes).concat();
        ip.extend([client.octets(), pod.octets()].concat());
        let sum: u32 = ip.chunks(2).map(|word| u32::from(u16::from_be_bytes([word[0], word[1]]))).sum();
        ip[10..12].copy_from_slice(&(!u16::try_from(sum % 0xffff)?).to_be_bytes());
        Ok([&[0x0c, 0, 0, 1, 0, 0, 1, 0][..], &ip, &udp, text.as_bytes()].concat())
    }
}

fn ensure_same(seen: SocketAddr, client: SocketAddr) -> Result<()> {
    ensure!(
        (seen.ip().to_canonical(), seen.port()) == (client.ip(), client.port()),
        "{client} is seen as {seen}"
    );
    Ok(())
}

/// Sends 200 kB without a period each way, and checks what arrives.
pub(super) fn exchange([one, other]: &[TcpStream; 2]) -> Result<()> {
    let sent: Vec<u8> = (0..50_000_u32).flat_map(u32::to_be_bytes).collect();
    for (mut from, mut to) in [(one, other), (other, one)] {
        from.set_write_timeout(Some(START_TIMEOUT))?;
        to.set_read_timeout(Some(START_TIMEOUT))?;
        let mut received = vec![0; sent.len()];
        let read = std::thread::scope(|scope| {
            scope.spawn(|| from.write_all(&sent));
            to.read_exact(&mut received)
        });
        ensure!(read.is_ok() && received == sent, "the stream from {from:?} did not arrive whole: {read:?}");
    }
    Ok(())
}
