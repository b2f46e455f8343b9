//! The settings that all clients share. It chooses no certificates to trust, and no policy for redirects.

use std::error::Error;
use std::time::Duration;

use reqwest::{Client, ClientBuilder, Proxy, Url};
use rustls::ClientConfig;

use crate::Proxies;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a server may send nothing.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// A client that obeys the environment's proxy variables, and gives up on a server that stalls.
pub fn builder(tls: ClientConfig) -> ClientBuilder {
    with_proxies(tls, Proxies::read(|name| std::env::var(name).ok()))
}

fn with_proxies(tls: ClientConfig, proxies: Proxies) -> ClientBuilder {
    for (variable, url) in [("HTTP_PROXY", &proxies.http), ("HTTPS_PROXY", &proxies.https)] {
        if url.as_deref().is_some_and(|url| Url::parse(url).is_err()) {
            tracing::warn!("failed to parse {variable} as a URL, so connections use no proxy");
        }
    }
    let select = move |url: &Url| Url::parse(proxies.select(url.scheme(), url.host_str()?, url.port())?).ok();
    Client::builder()
        .user_agent(concat!("litek8s/", env!("CARGO_PKG_VERSION")))
        .connect_timeout(CONNECT_TIMEOUT)
        .read_timeout(STALL_TIMEOUT)
        .proxy(Proxy::custom(select))
        .tls_backend_preconfigured(tls)
}

/// The deepest cause of a failed request. The outer errors add only the URL, which may hold a secret.
pub fn root_cause(error: reqwest::Error) -> String {
    let error = error.without_url();
    let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
    causes.last().map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use litek8s_daemon::tls::ServerVerifier;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::{BodyError, read_body};

    #[tokio::test]
    async fn a_request_logs_in_to_its_proxy_and_an_endless_body_is_cut_off() {
        let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("jane:secret@{}", proxy.local_addr().unwrap());
        let proxies = Proxies::read(|name| (name == "HTTP_PROXY").then(|| url.clone()));
        let tls = ServerVerifier::trusting(Vec::new()).client().unwrap().with_no_client_auth();
        let client = with_proxies(tls, proxies).build().unwrap();
        let serve = async {
            let (mut stream, _) = proxy.accept().await.unwrap();
            let mut request = [0; 4096];
            let length = stream.read(&mut request).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            stream.write_all(&[0; 2000]).await.unwrap();
            // The connection stays open, so the body has no end.
            (String::from_utf8_lossy(&request[..length]).into_owned(), stream)
        };
        let fetch =
            async { read_body(client.get("http://nas.invalid/file").send().await.unwrap(), 1000).await };
        let ((request, _stream), body) = tokio::join!(serve, fetch);
        assert!(request.starts_with("GET http://nas.invalid/file "), "{request}");
        assert!(request.contains("proxy-authorization: Basic amFuZTpzZWNyZXQ="), "{request}");
        assert!(matches!(body, Err(BodyError::TooLarge(1000))), "{body:?}");
    }
}
