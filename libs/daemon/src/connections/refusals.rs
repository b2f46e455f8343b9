//! Decides which refused credentials get a line in the log, so that no client can fill it. It reads no clock.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::table::source_of;

const WINDOW: Duration = Duration::from_secs(60);
/// The most lines for one source in a window. By default fail2ban acts on five.
const MAX_PER_SOURCE: u32 = 10;
/// The most lines in a window, which also bounds the sources that are remembered.
const MAX_LINES: u32 = 200;
/// The most characters of a reason, which may quote the client.
const MAX_REASON: usize = 300;

/// The lines of one listener in the present window.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    window_end: Option<Instant>,
    by_source: BTreeMap<IpAddr, u32>,
    lines: u32,
    suppressed: u64,
}

impl Refusals {
    /// If this refusal gets a line: how many have had none since the last line.
    pub(super) fn admit(&mut self, from: IpAddr, now: Instant) -> Option<u64> {
        if self.window_end.is_none_or(|end| now >= end) {
            *self = Self { window_end: Some(now + WINDOW), suppressed: self.suppressed, ..Self::default() };
        }
        let source = source_of(from);
        if self.lines >= MAX_LINES || self.by_source.get(&source) >= Some(&MAX_PER_SOURCE) {
            self.suppressed += 1;
            return None;
        }
        self.lines += 1;
        *self.by_source.entry(source).or_default() += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

pub(super) fn truncated(reason: &str) -> &str {
    reason.char_indices().nth(MAX_REASON).map_or(reason, |(end, _)| &reason[..end])
}

/// Whether a handshake failed because this side refused the other's certificate.
pub(super) fn is_invalid_certificate(error: &io::Error) -> bool {
    matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref()),
        Some(rustls::Error::InvalidCertificate(_))
    )
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn one_network_neither_fills_the_log_nor_hides_another() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        let host = |number| IpAddr::from(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, number));
        assert_eq!((0..1000).filter_map(|number| refusals.admit(host(number), now)).count(), 10);
        assert_eq!(refusals.admit([192, 0, 2, 1].into(), now), Some(990));
        assert_eq!(refusals.admit(host(0), now + WINDOW / 2), None);
        assert_eq!(refusals.admit(host(0), now + WINDOW), Some(1));
    }

    #[test]
    fn many_sources_take_bounded_lines_and_memory() {
        let (mut refusals, now) = (Refusals::default(), Instant::now());
        let lines = (0..10_000).filter_map(|bits| refusals.admit(Ipv4Addr::from_bits(bits).into(), now));
        assert_eq!((lines.count(), refusals.by_source.len()), (200, 200));
        assert_eq!(truncated(&"ä".repeat(1000)), "ä".repeat(MAX_REASON));
    }

    #[test]
    fn a_port_scan_is_no_refused_certificate() {
        let invalid = rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer);
        assert!(is_invalid_certificate(&io::Error::other(invalid)));
        assert!(!is_invalid_certificate(&io::Error::other(rustls::Error::NoCertificatesPresented)));
        assert!(!is_invalid_certificate(&io::ErrorKind::UnexpectedEof.into()));
    }
}
