//! Builds a [`kube::Client`] whose connections are few, and are given up within seconds when they are dead.
//!
//! | failure | noticed by | after |
//! | --- | --- | --- |
//! | the peer or the path is gone | TCP keepalive and `TCP_USER_TIMEOUT` | 4 s; up to 15 s on a slow path |
//! | the process behind an open socket hangs | HTTP/2 PING | 45 s |
//! | one response stalls | the read timeout | 90 s |

mod dial;
mod pool;
mod proxy;

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use http::{Request, Response};
use kube::Config;
use kube::client::retry::RetryPolicy;
use kube::client::{Body, ConfigExt};
use kube::config::{KubeConfigOptions, Kubeconfig};
use tower::retry::RetryLayer;
use tower::util::BoxService;
use tower::{BoxError, ServiceBuilder};

use dial::{Dialer, HANDSHAKE_TIMEOUT, LONG_HANDSHAKE_TIMEOUT, Purpose};
use pool::Pools;

/// The longest silence within a response, unless the configuration has its own.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(90);

/// A client for `config`. Needs a Tokio runtime.
///
/// # Errors
/// When the certificates, the credentials or the proxy of `config` cannot be used.
pub fn client(config: Config) -> anyhow::Result<kube::Client> {
    observed_client(config, |_| {})
}

/// Like [`client`], for a command, which has no other server to turn to. It waits 15 s for a busy one's TLS.
///
/// # Errors
/// As for [`client`].
pub fn command_client(config: Config) -> anyhow::Result<kube::Client> {
    let service = service(&config, Purpose::Requests, LONG_HANDSHAKE_TIMEOUT)?;
    Ok(kube::Client::new(service, config.default_namespace))
}

/// The credentials of a client that has a certificate and its key in memory.
pub fn auth_info(identity: &litek8s_daemon::pki::Identity) -> kube::config::AuthInfo {
    let encode = |pem: &str| base64::Engine::encode(&base64::prelude::BASE64_STANDARD, pem);
    kube::config::AuthInfo {
        client_certificate_data: Some(encode(&identity.certificate)),
        client_key_data: Some(encode(&identity.key).into()),
        ..Default::default()
    }
}

/// Like [`command_client`], but each request has an HTTP/1.1 connection to itself, which outlasts a silence of 15 s.
///
/// # Errors
/// As for [`client`].
pub fn http1_client(config: Config) -> anyhow::Result<kube::Client> {
    let service = service(&config, Purpose::Exclusive, LONG_HANDSHAKE_TIMEOUT)?;
    Ok(kube::Client::new(service, config.default_namespace))
}

/// Like [`client`]; `observe` sees every request before it is sent.
///
/// # Errors
/// As for [`client`].
pub fn observed_client(
    config: Config,
    observe: impl Fn(&Request<Body>) + Send + 'static,
) -> anyhow::Result<kube::Client> {
    let service = service(&config, Purpose::Requests, HANDSHAKE_TIMEOUT)?;
    let service = tower::ServiceExt::map_request(service, move |request| {
        observe(&request);
        request
    });
    Ok(kube::Client::new(service, config.default_namespace))
}

fn service(
    config: &Config,
    purpose: Purpose,
    handshake_timeout: Duration,
) -> anyhow::Result<BoxService<Request<Body>, Response<pool::Body>, BoxError>> {
    let dialer = Dialer::new(config, handshake_timeout)?;
    let pools = Pools::new(dialer, purpose, config.read_timeout.unwrap_or(READ_TIMEOUT));
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .option_layer(config.default_retry.then(|| RetryLayer::new(RetryPolicy::server_retry())))
        .option_layer(config.auth_layer()?)
        .layer(config.extra_headers_layer()?)
        .service(pools);
    Ok(BoxService::new(service))
}

/// The current context of a kubeconfig file, with the proxy that kubectl would use.
///
/// # Errors
/// When the file cannot be read or has no usable context.
pub async fn read_kubeconfig(path: &Path) -> anyhow::Result<Config> {
    let file = Kubeconfig::read_from(path).with_context(|| format!("reading {}", path.display()))?;
    from_kubeconfig(file).await.with_context(|| format!("using {}", path.display()))
}

/// The configuration in `KUBECONFIG` or `~/.kube/config`, or else that of the pod's ServiceAccount.
///
/// # Errors
/// When there is none; the error names every place that was tried.
pub async fn infer_config() -> anyhow::Result<Config> {
    if let Ok(file) = Kubeconfig::read()
        && let Ok(config) = from_kubeconfig(file).await
    {
        return Ok(config);
    }
    Ok(Config::infer().await?)
}

/// The current context of a parsed kubeconfig, with the proxy that kubectl would use.
///
/// # Errors
/// When it has no usable context.
pub async fn from_kubeconfig(file: Kubeconfig) -> anyhow::Result<Config> {
    let declared = proxy::declared(&file);
    let mut config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    // kube compares NO_PROXY with the proxy's name and not with the server's.
    config.proxy_url = proxy::select(&config.cluster_url, declared, |name| std::env::var(name).ok())?;
    Ok(config)
}
