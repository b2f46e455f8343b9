//! Sends one request to a receiver, in a bounded time. An error has neither the URL nor the receiver's response, which
//! may repeat the URL.

use std::error::Error;
use std::time::Duration;

use litek8s_daemon::tls::ServerVerifier;
use reqwest::{Client, redirect};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::time::{Instant, timeout_at};

use crate::checks::cut;
use crate::destination::CA_KEY;
use crate::format::Request;
use crate::response::{self, Failure};

/// For the whole request, from the DNS query to the end of the response.
const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub(crate) struct Sender {
    client: Client,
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
        // A redirect would turn a POST into a GET, which succeeds without delivering anything.
        let builder = litek8s_http::builder(tls.with_no_client_auth()).redirect(redirect::Policy::none());
        let client = builder.pool_max_idle_per_host(0).build().map_err(|error| unusable(&error))?;
        Ok(Self { client, timeout: TIMEOUT })
    }

    pub(crate) async fn send(&self, request: Request) -> Result<(), Failure> {
        let Request { method, url, headers, body } = request;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let sent = self.client.request(method, url).headers(headers.into_iter().collect()).body(body).send();
        let deadline = Instant::now() + self.timeout;
        let Ok(answer) = timeout_at(deadline, sent).await else {
            return Err(format!("no response within {} s", self.timeout.as_secs()).into());
        };
        let answer = answer.map_err(|error| describe(error, &host))?;
        response::check_status(answer.status(), litek8s_http::retry_after(&answer))?;
        match timeout_at(deadline, litek8s_http::read_body(answer, response::MAX_BODY)).await {
            Ok(Ok(body)) => Ok(response::check_body(&body)?),
            // A body that is long or breaks off is no reason to send an accepted message again.
            Ok(Err(_)) | Err(_) => Ok(()),
        }
    }
}

fn describe(error: reqwest::Error, host: &str) -> String {
    let is_connect = error.is_connect();
    let cause = cut(&litek8s_http::root_cause(error).replace(host, "HOST"), 200);
    // OpenSSL marks a self-signed certificate as an authority, which webpki refuses before it looks for an issuer.
    let advice = if cause.contains("UnknownIssuer") || cause.contains("CaUsedAsEndEntity") {
        "; for a self-signed certificate or a private certificate authority, add the key ca.crt to the Secret"
    } else if is_connect {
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
    async fn answered(scheme: &str, response: &str) -> Result<(), Failure> {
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
            let error = result.unwrap_err().message;
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("hunter2") && !error.contains("127.0.0.1"), "{error}");
        }
    }

    #[tokio::test]
    async fn a_failure_says_whether_and_when_to_try_again() {
        for (head, expected) in [
            ("429 Too Many Requests\r\nretry-after: 90", (false, 90)),
            ("503 Service Unavailable\r\nretry-after: 18446744073709551615", (false, 3600)),
            ("401 Unauthorized", (false, 0)),
            ("404 Not Found", (false, 0)),
            ("400 Bad Request", (true, 0)),
            ("413 Content Too Large", (true, 0)),
            ("413 Content Too Large\r\nretry-after: 5", (false, 5)),
        ] {
            let failure = answered("http", &format!("HTTP/1.1 {head}\r\n\r\n")).await.unwrap_err();
            assert_eq!((failure.is_final, failure.retry_after.as_secs()), expected, "{head}");
        }
    }

    #[tokio::test]
    async fn a_receiver_that_hangs_is_given_up() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let sender = Sender { timeout: Duration::from_secs(1), ..Sender::new(None).unwrap() };
        let result = sender.send(request("http", silent.local_addr().unwrap())).await;
        assert_eq!(result.unwrap_err().message, "no response within 1 s");
    }

    #[test]
    fn a_certificate_authority_must_be_pem() {
        assert!(Sender::new(Some(b"hunter2")).err().unwrap().contains("ca.crt: expected certificates"));
    }
}
