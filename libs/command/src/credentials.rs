//! A kubeconfig that no longer works: its certificate has expired, or it belongs to an earlier CA.

use std::fmt;
use std::time::SystemTime;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use kube::Config;
use litek8s_daemon::pki;

/// How to replace a kubeconfig that no longer works.
pub const NEW_KUBECONFIG: &str = "to get a new kubeconfig, copy /etc/litek8s/kubeconfig.yaml from a server and run \
     `litek8s kubeconfig merge FILE --server URL`, or ask an administrator to run `litek8s kubeconfig create NAME`";
/// The TLS alerts with which a server refuses a client's certificate (RFC 8446, 6.2), as rustls names them.
const REFUSALS: [&str; 5] =
    ["UnknownCA", "BadCertificate", "CertificateRevoked", "CertificateUnknown", "DecryptError"];

/// The client certificate of a context has expired.
#[derive(Debug)]
pub struct Expired {
    context: String,
    on: SystemTime,
}

impl fmt::Display for Expired {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (context, day) = (&self.context, pki::date(self.on));
        write!(
            formatter,
            "the kubeconfig's certificate for the context {context:?} expired on {day}; {NEW_KUBECONFIG}"
        )
    }
}

impl std::error::Error for Expired {}

/// Fails if a certificate that has expired is the only credential. Everything else is left to the server.
pub(crate) fn check_expiry(context: &str, config: &Config, now: SystemTime) -> Result<(), Expired> {
    let user = &config.auth_info;
    let has_other = user.token.is_some()
        || user.token_file.is_some()
        || user.exec.is_some()
        || user.auth_provider.is_some();
    let pem = match &user.client_certificate_data {
        Some(data) => BASE64.decode(data).ok(),
        None => user.client_certificate.as_ref().and_then(|path| std::fs::read(path).ok()),
    };
    let certificate = pem.and_then(|pem| pki::inspect(&String::from_utf8_lossy(&pem)).ok());
    match certificate.map(|certificate| certificate.not_after).filter(|end| *end < now && !has_other) {
        Some(on) => Err(Expired { context: context.to_owned(), on }),
        None => Ok(()),
    }
}

/// Why TLS has failed with a server that does answer. Its text says what to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsFailure {
    /// By the server's clock, the client's certificate has expired or is not valid yet.
    ClientExpired,
    /// The server does not accept the client's certificate.
    ClientRefused,
    /// The kubeconfig's CA has not signed the server's certificate.
    UnknownServer,
    /// By this machine's clock, the server's certificate has expired or is not valid yet.
    ServerExpired,
    /// The server's certificate does not have the name in the URL.
    WrongName,
}

impl TlsFailure {
    /// Reads the message of a request without a response. The HTTP client keeps only the text of rustls' errors.
    pub fn of(message: &str) -> Option<Self> {
        if let Some((_, alert)) = message.split_once("received fatal alert: ") {
            let is_refused = REFUSALS.iter().any(|name| alert.starts_with(name));
            let expired = alert.starts_with("CertificateExpired").then_some(Self::ClientExpired);
            return expired.or(is_refused.then_some(Self::ClientRefused));
        }
        let cause = message.split_once("invalid peer certificate: ")?.1.to_lowercase().replace(' ', "");
        let has = |words: &[&str]| words.iter().any(|word| cause.contains(word));
        if has(&["unknownissuer", "badsignature"]) {
            Some(Self::UnknownServer)
        } else if has(&["notvalidforname"]) {
            Some(Self::WrongName)
        } else {
            has(&["expired", "notvalidyet"]).then_some(Self::ServerExpired)
        }
    }

    /// Whether the server has refused the client, and not the other way round.
    pub fn is_refusal(self) -> bool {
        matches!(self, Self::ClientExpired | Self::ClientRefused)
    }
}

impl fmt::Display for TlsFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClientExpired => write!(
                formatter,
                "by the server's clock, the kubeconfig's certificate has expired or is not valid yet; check the \
                 clocks of both machines, or, {NEW_KUBECONFIG}"
            ),
            Self::ClientRefused => write!(
                formatter,
                "the server does not accept the kubeconfig's certificate, which was revoked when the cluster's CA \
                 was replaced, or belongs to another cluster; {NEW_KUBECONFIG}"
            ),
            Self::UnknownServer => write!(
                formatter,
                "the kubeconfig's CA has not signed the server's certificate, so the kubeconfig was revoked when \
                 the cluster's CA was replaced, or another cluster answers at that address; {NEW_KUBECONFIG}"
            ),
            Self::ServerExpired => formatter.write_str(
                "by this machine's clock, the server's certificate has expired or is not valid yet; check the \
                 clocks of both machines",
            ),
            Self::WrongName => formatter.write_str(
                "use a name or an address that is in the server's certificate, or add this one with the server's \
                 --tls-san",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_of_tls_is_blamed_on_certificates() {
        for (message, expected) in [
            ("connection error: received fatal alert: CertificateExpired", Some(TlsFailure::ClientExpired)),
            ("received fatal alert: UnknownCA", Some(TlsFailure::ClientRefused)),
            (
                "failed to connect to a:1: invalid peer certificate: UnknownIssuer",
                Some(TlsFailure::UnknownServer),
            ),
            (
                "invalid peer certificate: certificate not valid for name \"expired\"",
                Some(TlsFailure::WrongName),
            ),
            (
                "invalid peer certificate: certificate expired: verification time",
                Some(TlsFailure::ServerExpired),
            ),
            ("received fatal alert: InternalError", None),
            ("failed to connect to expired.example:6443: Connection refused", None),
        ] {
            assert_eq!(TlsFailure::of(message), expected, "{message}");
            let advised = crate::failure(None, message).to_string();
            assert_eq!(advised.contains("firewall"), expected.is_none(), "{advised}");
        }
    }
}
