//! One question to one server. Each has a random id and a socket of its own, whose port the kernel picks at random, and
//! only a response to that very question is accepted (RFC 5452).

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use hickory_proto::op::{Header, Message, MessageType, Query, ResponseCode};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::{Instant, interval};

use super::Question;
use super::cache::Entry;
use crate::message::edns;
use crate::server::{read_frame, write_frame};

/// How often a datagram is repeated.
const RETRANSMISSION: Duration = Duration::from_millis(1500);
/// Some servers send more than they were offered.
const RECEIVE_BUFFER: usize = 4096;

#[derive(Debug, thiserror::Error)]
pub(super) enum ExchangeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the server answered: {0}")]
    Code(ResponseCode),
    #[error("the server's response is malformed")]
    Malformed,
}

/// Returns an answer or NXDOMAIN. It has no time limit.
pub(super) async fn exchange(server: SocketAddr, question: &Question) -> Result<Entry, ExchangeError> {
    match attempt(server, question, true).await {
        // The server does not know EDNS (RFC 6891, section 7).
        Err(ExchangeError::Code(ResponseCode::FormErr)) => attempt(server, question, false).await,
        result => result,
    }
}

async fn attempt(server: SocketAddr, question: &Question, with_edns: bool) -> Result<Entry, ExchangeError> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.metadata.authentic_data = true;
    request.metadata.checking_disabled = question.checking_disabled;
    request.queries.push(question.query.clone());
    request.edns = with_edns.then(|| edns(question.dnssec_ok));
    let query = request.to_vec().map_err(io::Error::other)?;

    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let local = SocketAddr::new(question.source.unwrap_or(any), 0);
    let (mut packet, header) = over_udp(local, server, &request, &query).await?;
    if header.metadata.truncation || packet.len() == RECEIVE_BUFFER {
        let socket = if server.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.bind(local)?;
        let mut stream = socket.connect(server).await?;
        write_frame(&mut stream, &query).await?;
        read_frame(&mut stream, &mut packet, u16::MAX).await?;
        header_of_response(&request, &packet).ok_or(ExchangeError::Malformed)?;
    }
    let response = Message::from_vec(&packet).map_err(|_| ExchangeError::Malformed)?;
    if !matches!(response.response_code, ResponseCode::NoError | ResponseCode::NXDomain) {
        return Err(ExchangeError::Code(response.response_code));
    }
    Ok(Entry::new(&packet, &response, Instant::now()))
}

async fn over_udp(
    local: SocketAddr,
    server: SocketAddr,
    request: &Message,
    query: &[u8],
) -> io::Result<(Vec<u8>, Header)> {
    let socket = UdpSocket::bind(local).await?;
    // From now on the kernel drops the datagrams of all other senders.
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut again = interval(RETRANSMISSION);
    again.reset();
    let mut packet = vec![0; RECEIVE_BUFFER];
    loop {
        tokio::select! {
            received = socket.recv(&mut packet) => {
                let length = received?;
                if let Some(header) = header_of_response(request, &packet[..length]) {
                    packet.truncate(length);
                    return Ok((packet, header));
                }
            }
            _ = again.tick() => drop(socket.send(query).await?),
        }
    }
}

/// `None` unless `packet` responds to `request`. Its records are not read, because a truncated one may end anywhere.
fn header_of_response(request: &Message, packet: &[u8]) -> Option<Header> {
    let mut decoder = BinDecoder::new(packet);
    let header = Header::read(&mut decoder).ok()?;
    let Header { metadata, counts } = header;
    let repeats_question = match counts.queries {
        // A server that rejects a query need not repeat it.
        0 => !matches!(metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain),
        1 => request.queries == [Query::read(&mut decoder).ok()?],
        _ => false,
    };
    let is_response = metadata.message_type == MessageType::Response && metadata.op_code == request.op_code;
    (is_response && metadata.id == request.id && repeats_question).then_some(header)
}
