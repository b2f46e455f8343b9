//! Sends one request to a receiver, in a bounded time. An error has neither the URL nor the receiver's response, which
//! may repeat the URL.

use std::error::Error;
use std::net::IpAddr;
use std::time::Duration;

use litek8s_daemon::tls::ServerVerifier;
use reqwest::{Client, redirect};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::time::{Instant, timeout_at};

use crate::checks::cut;
use crate::destination::CA_KEY;
use crate::format::Request;
use crate::response;

/// For the whole request, from the DNS query to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub(crate) struct Sender {
    /// Obeys `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
    remote: Client,
    loopback: Client,
    timeout: Duration,
}

impl Sender {
    /// Trusts the machine's certificate authorities and those in `ca_pem`. Blocks to read the former.
    pub(crate) fn new(ca_pem: Option<&[u8]>) -> Result<Self, String> {
        let given = CertificateDer::pem_slice_iter(ca_pem.unwrap_or_default()).map_while(Result::ok);
        let mut trusted = Vec::from_iter(given);
        if ca_pem.is_some() && trusted.is_empty() {
            return Err(format!(
                "has an invalid value in the key {CA_KEY}: expected certificates in PEM format"
            ));
        }
        trusted.extend(rustls_native_certs::load_native_certs().certs);
        let unusable =
            |error: &dyn Error| format!("cannot be used, because TLS could not be set up: {error}");
        let tls = ServerVerifier::trusting(trusted).client().map_err(|error| unusable(&error))?;
        let tls = tls.with_no_client_auth();
        // A redirect would turn a POST into a GET, which succeeds without delivering anything.
        let builder = || {
            Client::builder()
                .user_agent(concat!("litek8s/", env!("CARGO_PKG_VERSION")))
                .redirect(redirect::Policy::none())
                .pool_max_idle_per_host(0)
                .tls_backend_preconfigured(tls.clone())
        };
        Ok(Self {
            remote: builder().build().map_err(|error| unusable(&error))?,
            loopback: builder().no_proxy().build().map_err(|error| unusable(&error))?,
            timeout: TIMEOUT,
        })
    }

    pub(crate) async fn send(&self, request: Request) -> Result<(), String> {
        let Request { method, url, headers, body } = request;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback());
        let client = if is_loopback { &self.loopback } else { &self.remote };
        let sent = client.request(method, url).headers(headers.into_iter().collect()).body(body).send();
        let deadline = Instant::now() + self.timeout;
        let Ok(answer) = timeout_at(deadline, sent).await else {
            return Err(format!("no response within {} s", self.timeout.as_secs()));
        };
        let mut answer = answer.map_err(|error| describe(error, &host))?;
        response::check_status(answer.status())?;
        // A body that breaks off is no reason to send an accepted message again.
        let mut body = Vec::new();
        while body.len() < response::MAX_BODY
            && let Ok(Ok(Some(chunk))) = timeout_at(deadline, answer.chunk()).await
        {
            body.extend_from_slice(&chunk);
        }
        response::check_body(&body)
    }
}

fn describe(error: reqwest::Error, host: &str) -> String {
    let error = error.without_url();
    let mut cause: &dyn Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    let cause = cut(&cause.to_string().replace(host, "HOST"), 200);
    // OpenSSL marks a self-signed certificate as an authority, which webpki refuses before it looks for an issuer.
    let advice = if cause.contains("UnknownIssuer") || cause.contains("CaUsedAsEndEntity") {
        "; for a self-signed certificate or a private certificate authority, add the key ca.crt to the Secret"
    } else if error.is_connect() {
        "; check the URL's host and port, and that the servers can reach them"
    } else {
        ""
    };
    format!("the request failed: {cause}{advice}")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    fn request(scheme: &str, address: std::net::SocketAddr) -> Request {
        let url = format!("{scheme}://jane:hunter2@{address}/hunter2?token=hunter2").parse().unwrap();
        Request { method: http::Method::GET, url, headers: Vec::new(), body: String::new() }
    }

    /// The result of a request that gets this response.
    async fn answered(scheme: &str, response: &str) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            stream.write_all(response.as_bytes()).await.unwrap();
            stream
        };
        let sender = Sender::new(None).unwrap();
        tokio::join!(sender.send(request(scheme, listener.local_addr().unwrap())), serve).0
    }

    #[tokio::test]
    async fn a_failure_says_what_to_check_and_has_no_part_of_the_url() {
        assert_eq!(answered("http", "HTTP/1.1 204 No Content\r\n\r\n").await, Ok(()));
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let refused = Sender::new(None).unwrap().send(request("http", closed.local_addr().unwrap())).await;
        for (result, expected) in [
            (refused, "check the URL's host and port"),
            (
                answered("http", "HTTP/1.1 403 hunter2\r\ncontent-length: 7\r\n\r\nhunter2").await,
                "check the token",
            ),
            (answered("http", "HTTP/1.1 302 Found\r\nlocation: /hunter2\r\n\r\n").await, "use the final URL"),
            (
                answered("http", "HTTP/1.1 200 OK\r\ncontent-length: 14\r\n\r\nOK (not found)").await,
                "does not know this check",
            ),
            (answered("http", "hunter2\r\n\r\n").await, "the request failed"),
            (answered("https", "HTTP/1.1 400 Bad Request\r\n\r\n").await, "the request failed"),
        ] {
            let error = result.unwrap_err();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("hunter2") && !error.contains("127.0.0.1"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_receiver_that_hangs_is_given_up() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sender = Sender { timeout: Duration::from_secs(1), ..Sender::new(None).unwrap() };
        let result = sender.send(request("http", silent.local_addr().unwrap())).await;
        assert_eq!(result.unwrap_err(), "no response within 1 s");
    }

    #[test]
    fn a_certificate_authority_must_be_pem() {
        assert!(Sender::new(Some(b"hunter2")).err().unwrap().contains("ca.crt: expected certificates"));
    }
}
