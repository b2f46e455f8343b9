//! One DNS query over UDP (RFC 1035, section 4.1), of whose response only the header is read.

use std::time::Duration;

use litek8s_crds::ProbeFailure;
use tokio::net::UdpSocket;

pub(super) const TYPE_A: u16 = 1;
pub(super) const TYPE_NS: u16 = 2;
/// An ID, "recursion desired", and one question. The socket is connected and used once, so the ID need not vary.
const HEADER: [u8; 12] = [0x6c, 0x38, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
const CLASS_IN: u16 = 1;
const RETRANSMIT: Duration = Duration::from_secs(2);

/// Returns whether the response has records, if its code is NOERROR. The query is repeated until there is a response, so the caller sets a
/// time limit.
pub(super) async fn query(socket: &UdpSocket, name: &str, record_type: u16) -> Result<bool, ProbeFailure> {
    let mut response = [0; HEADER.len()];
    loop {
        socket.send(&encode(name, record_type)).await?;
        if let Ok(received) = tokio::time::timeout(RETRANSMIT, socket.recv(&mut response)).await {
            return outcome(&response[..received?]);
        }
    }
}

fn encode(name: &str, record_type: u16) -> Vec<u8> {
    let mut message = HEADER.to_vec();
    for label in name.split('.').filter(|label| !label.is_empty()) {
        message.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        message.extend(label.bytes());
    }
    message.push(0);
    message.extend([record_type, CLASS_IN].into_iter().flat_map(u16::to_be_bytes));
    message
}

fn outcome(response: &[u8]) -> Result<bool, ProbeFailure> {
    let code = response.get(3).filter(|_| response.starts_with(&HEADER[..2])).map(|flags| flags & 0x0f);
    Err(ProbeFailure::Failed(match code {
        Some(0) => return Ok(response.get(6..8).is_some_and(|answers| answers != [0, 0])),
        Some(2) => "SERVFAIL".to_owned(),
        Some(3) => "NXDOMAIN".to_owned(),
        Some(5) => "REFUSED".to_owned(),
        Some(code) => format!("response code {code}"),
        None => "a malformed response".to_owned(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_has_its_labels_and_a_response_its_code() {
        assert_eq!(&encode("a.bc.", TYPE_A)[12..], b"\x01a\x02bc\0\0\x01\0\x01");
        assert_eq!(&encode(".", TYPE_NS)[12..], [0, 0, 2, 0, 1]);
        assert_eq!(outcome(&[0x6c, 0x38, 0x81, 0x80, 0, 1, 0, 0]), Ok(false));
        assert_eq!(outcome(&[0x6c, 0x38, 0x81, 0x80, 0, 1, 0, 2]), Ok(true));
        assert_eq!(outcome(&[0x6c, 0x38, 0x81, 0x82]), Err(ProbeFailure::Failed("SERVFAIL".into())));
        assert!(outcome(&[0, 0, 0x81, 0x80]).is_err() && outcome(&[0x6c]).is_err());
    }
}
