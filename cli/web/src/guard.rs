//! Decides which requests are answered. Pure, except for making the secret.
//!
//! Every user of the machine and every page in the browser can reach a loopback port. The secret travels in the fragment
//! of the printed address, and from then on in the `Authorization` header. It is no cookie, because browsers send those
//! to every port of a host (RFC 6265 §8.5).

use data_encoding::HEXLOWER;
use http::uri::Authority;
use http::{HeaderMap, Method, header};
use subtle::ConstantTimeEq;

use crate::reply::{Cause, Failure};

/// Names that no DNS server can point elsewhere. The port is not compared, so that `ssh -L` may use another one.
const LOOPBACK_HOSTS: [&str; 3] = ["127.0.0.1", "localhost", "[::1]"];

/// 256 random bits in hexadecimal, valid for one run. It has no `Debug`, to stay out of logs.
pub(crate) struct Secret(String);

impl Secret {
    pub(crate) fn generate() -> anyhow::Result<Self> {
        let mut bytes = [0; 32];
        aws_lc_rs::rand::fill(&mut bytes).map_err(|_| anyhow::anyhow!("failed to get random bytes"))?;
        Ok(Self(HEXLOWER.encode(&bytes)))
    }

    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }

    /// The check for everything that tells about the cluster.
    pub(crate) fn authenticate(&self, headers: &HeaderMap) -> Result<(), Failure> {
        let given =
            headers.get(header::AUTHORIZATION).and_then(|value| value.as_bytes().strip_prefix(b"Bearer "));
        if given.is_some_and(|given| bool::from(given.ct_eq(self.0.as_bytes()))) {
            return Ok(());
        }
        Err(Failure::new(Cause::Unauthenticated, "open the address that `litek8s ui` printed"))
    }
}

/// The checks for every request: it only reads, its host is loopback (against DNS rebinding), and no other page sent it.
pub(crate) fn admit(method: &Method, headers: &HeaderMap) -> Result<(), Failure> {
    let host =
        headers.get(header::HOST).and_then(|value| value.to_str().ok()).filter(|host| is_loopback(host));
    let Some(host) = host else {
        return Err(Failure::new(Cause::Forbidden, "the Host header must be 127.0.0.1, [::1] or localhost"));
    };
    let own = format!("http://{host}");
    if headers.get_all(header::ORIGIN).iter().any(|origin| origin.as_bytes() != own.as_bytes()) {
        return Err(Failure::new(Cause::Forbidden, "requests from other origins are not allowed"));
    }
    if *method != Method::GET {
        return Err(Failure::new(Cause::NotGet, "the web UI is read-only"));
    }
    Ok(())
}

fn is_loopback(host: &str) -> bool {
    !host.contains('@')
        && host.parse::<Authority>().is_ok_and(|parsed| LOOPBACK_HOSTS.contains(&parsed.host()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    fn admits(pairs: &[(&str, &str)]) -> bool {
        admit(&Method::GET, &headers(pairs)).is_ok()
    }

    #[test]
    fn only_loopback_hosts_are_served() {
        for host in ["127.0.0.1:8001", "localhost:9", "[::1]:8001", "localhost"] {
            assert!(admits(&[("host", host)]), "{host}");
        }
        for host in ["example.com:8001", "localhost.example.com", "127.0.0.1.example.com", "a@localhost", ""]
        {
            assert!(!admits(&[("host", host)]), "{host}");
        }
        assert!(!admits(&[]));
    }

    #[test]
    fn another_port_of_loopback_is_another_origin() {
        let from = |origin: &str| admits(&[("host", "127.0.0.1:8001"), ("origin", origin)]);
        assert!(from("http://127.0.0.1:8001"));
        for origin in ["http://127.0.0.1:8002", "http://localhost:8001", "https://example.com", "null", ""] {
            assert!(!from(origin), "{origin}");
        }
    }

    #[test]
    fn only_get_is_admitted() {
        for method in [Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::OPTIONS] {
            let refusal = admit(&method, &headers(&[("host", "localhost")])).unwrap_err();
            assert_eq!(refusal.cause, Cause::NotGet);
        }
    }

    #[test]
    fn only_the_whole_secret_of_this_run_authenticates() {
        let (secret, other) = (Secret::generate().unwrap(), Secret::generate().unwrap());
        let with = |name: &str, value: &str| secret.authenticate(&headers(&[(name, value)])).is_ok();
        let text = secret.reveal();
        assert_eq!(text.len(), 64);
        assert!(with("authorization", &format!("Bearer {text}")));
        for wrong in [other.reveal(), &text[..63], format!("{text}0").as_str(), ""] {
            assert!(!with("authorization", &format!("Bearer {wrong}")));
        }
        assert!(!with("cookie", &format!("secret={text}")));
    }
}
