//! The TUN device as the WireGuard library wants it: plain IP packets, one at a time.

use std::io;
use std::sync::Arc;

use gotatun::packet::{Ip, Packet, PacketBufPool};
use gotatun::tun::{IpRecv, IpSend, MtuWatcher};
use litek8s_kernel::Tun;
use tokio::sync::mpsc;

use super::offload::{Coalescer, MAX_FRAME, Segments, gather, is_vxlan};

/// How many packets may wait for the device. Those that wait together can be coalesced.
const QUEUE_LEN: usize = 256;
/// WireGuard pads a packet to a multiple of this.
const PADDING: usize = 16;

/// Reads frames from the device and segments them.
pub(super) struct TunReader {
    tun: Arc<Tun>,
    mtu: MtuWatcher,
    frame: Vec<u8>,
    packets: Vec<Packet<Ip>>,
}

/// Queues packets for the task that coalesces and writes them. The task ends when this is dropped.
pub(super) struct TunWriter {
    queue: mpsc::Sender<Packet>,
}

/// The two directions of a device that was opened with offloads.
pub(super) fn split(tun: Tun, mtu: MtuWatcher) -> (TunWriter, TunReader) {
    let tun = Arc::new(tun);
    let (queue, queued) = mpsc::channel(QUEUE_LEN);
    tokio::spawn(write_queued(Arc::clone(&tun), queued));
    (TunWriter { queue }, TunReader { tun, mtu, frame: vec![0; MAX_FRAME], packets: Vec::new() })
}

impl IpRecv for TunReader {
    async fn recv<'a>(
        &'a mut self,
        _: &mut PacketBufPool,
    ) -> io::Result<impl Iterator<Item = Packet<Ip>> + Send + 'a> {
        let length = self.tun.receive_frame(&mut self.frame).await?;
        // Anything that is not an IP packet is ignored.
        if let Some(segments) = self.frame.get(..length).and_then(Segments::parse) {
            self.packets.extend((0..segments.count()).filter_map(|index| {
                // The library's pool hands out its oldest buffer, which is no longer in the processor's cache.
                let (mut packet, length) = (Packet::<[u8]>::default(), segments.len_of(index));
                packet.buf_mut().reserve(length.next_multiple_of(PADDING));
                packet.buf_mut().resize(length, 0);
                segments.write(index, packet.buf_mut());
                packet.try_into_ip().ok()
            }));
        }
        Ok(self.packets.drain(..))
    }

    fn mtu(&self) -> MtuWatcher {
        self.mtu.clone()
    }
}

impl IpSend for TunWriter {
    async fn send(&mut self, packet: Packet<Ip>) -> io::Result<()> {
        self.queue.send(packet.into_bytes()).await.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// Writes what is queued. That the device was deleted is noticed by the reader.
async fn write_queued(tun: Arc<Tun>, mut queued: mpsc::Receiver<Packet>) {
    let (mut coalescer, mut batch) = (Coalescer::default(), Vec::new());
    let mut has_seen_vxlan = false;
    while queued.recv_many(&mut batch, QUEUE_LEN).await > 0 {
        gather(&mut queued, &mut batch, QUEUE_LEN).await;
        let mut rest = batch.as_slice();
        while let Some((first, following)) = rest.split_first() {
            // Not before it is of use: the longer header would outlast a killed process, and confuse an earlier release.
            if !has_seen_vxlan && is_vxlan(first.as_ref()) {
                has_seen_vxlan = true;
                match tun.offload_udp_tunnels() {
                    Ok(()) => coalescer.include_vxlan(),
                    Err(error) => tracing::info!(%error, "VXLAN is not offloaded; that needs Linux 6.17"),
                }
            }
            let (frame, count) = coalescer.next(first, following);
            match tun.try_send_frame(frame).await {
                // Linux 6.18 enables the offload, but checks the offsets as if the frame had an Ethernet header.
                Ok(false) if count > 1 && is_vxlan(first.as_ref()) => {
                    tracing::info!("the kernel rejects coalesced VXLAN, so it gets single packets");
                    coalescer = Coalescer::default();
                    continue;
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "failed to write to the TUN device, dropping the packets");
                }
            }
            rest = &rest[count..];
        }
        batch.clear();
    }
}
