//! What a node reads from its LAN, pods, routers and mesh. The first byte chooses the protocol.
#![no_main]

extern crate self as litek8s_kernel;

#[path = "../../../node-agent/kernel/src/arp.rs"]
mod arp;
#[path = "../../../node-agent/bgp/src/message.rs"]
mod bgp;
#[path = "../../../node-agent/bgp/src/config.rs"]
mod config;
#[path = "../../../node-agent/dns/src/message.rs"]
mod dns;
#[path = "../../../node-agent/bgp/src/failure.rs"]
mod failure;
#[path = "../../../node-agent/src/vip/handover/report.rs"]
mod handover;
#[path = "../../../node-agent/kernel/src/ndp.rs"]
mod ndp;

#[path = "../../../node-agent/tunnel/src/userspace"]
mod tunnel {
    mod offload;

    /// Splits a frame of the TUN device, and joins the packets again.
    pub(crate) fn segment(frame: &[u8]) {
        let Some(segments) = offload::Segments::parse(frame) else { return };
        let mut packets = Vec::from_iter((0..segments.count()).map(|index| vec![0; segments.len_of(index)]));
        packets.iter_mut().enumerate().for_each(|(index, packet)| segments.write(index, packet));
        coalesce(&packets);
    }

    pub(crate) fn coalesce(packets: &[impl AsRef<[u8]>]) {
        let Some((first, following)) = packets.split_first() else { return };
        let mut coalescer = offload::Coalescer::default();
        coalescer.next(first, following);
        coalescer.include_vxlan();
        coalescer.next(first, following);
    }
}

use std::net::{Ipv4Addr, SocketAddr};

/// These two are all that the parsers need of the kernel's crate, which links most of the agent.
struct Tun;

impl Tun {
    const FRAME_HEADER_LEN: usize = 24;
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct InboundConnection {
    client: SocketAddr,
    service: SocketAddr,
}

impl InboundConnection {
    fn new(client: SocketAddr, service: SocketAddr) -> Self {
        Self { client, service }
    }
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| match input {
    [0, frame @ ..] =>
        drop((arp::claim(frame), arp::is_reply(frame), ndp::claim(frame), handover::decode(frame))),
    [1, packet @ ..] => answer_query(packet),
    [2, stream @ ..] => negotiate(stream),
    [3, frame @ ..] => tunnel::segment(frame),
    [4, length @ 1..=255, packets @ ..] =>
        tunnel::coalesce(&Vec::from_iter(packets.chunks((*length).into()))),
    _ => {}
});

fn answer_query(packet: &[u8]) {
    match dns::parse(packet, dns::Transport::Udp) {
        dns::Parsed::Request(request) => {
            request.envelope.respond(Some(request.query), dns::Answer::default(), &mut Vec::new())
        }
        dns::Parsed::Refused(envelope, query, code) => envelope.respond(query, code.into(), &mut Vec::new()),
        dns::Parsed::Ignored => {}
    }
}

fn negotiate(stream: &[u8]) {
    if let Ok(Some((bgp::Message::Open(open), length))) = bgp::read(stream) {
        assert!(length <= stream.len());
        let peer = config::Peer::new(([192, 0, 2, 1], 179).into(), 64512, 64513, Ipv4Addr::new(192, 0, 2, 2));
        let _ = bgp::negotiate(&peer, &open);
    }
}
