//! The port's certificate. It is requested when a client connects, and its key is never stored: without a server no
//! client could be authorized anyway.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use futures::FutureExt;
use litek8s_client::{Client, Session};
use litek8s_daemon::pki::{self, CertificateInfo, Identity};
use litek8s_daemon::tls::{Roots, ServingCertificate};
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;

use crate::peer::ask_server;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The least time between the beginnings of two requests.
const REQUEST_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Certificate {
    client: Client,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    issued: Option<Issued>,
    requested_at: Option<Instant>,
    is_failing: bool,
}

struct Issued {
    acceptor: TlsAcceptor,
    info: CertificateInfo,
    /// The Node's addresses at the time.
    addresses: Vec<IpAddr>,
    /// It is disconnected when the cluster's CA is replaced.
    session: Session,
}

#[derive(Deserialize)]
struct Signed {
    certificate: String,
    /// The CAs of clients' certificates.
    ca: String,
}

impl Certificate {
    pub(super) fn new(client: Client) -> Self {
        Self { client, state: Mutex::default() }
    }

    /// An outdated certificate is used while no server gives another.
    pub(super) async fn acceptor(&self) -> anyhow::Result<TlsAcceptor> {
        let mut state = self.state.lock().await;
        let addresses = self.addresses();
        if !state.issued.as_ref().is_some_and(|issued| issued.is_current(&addresses))
            && state.requested_at.is_none_or(|time| time.elapsed() >= REQUEST_INTERVAL)
        {
            state.requested_at = Some(Instant::now());
            let result = timeout(REQUEST_TIMEOUT, self.request(addresses))
                .await
                .context("no server answers")
                .flatten();
            let was_failing = std::mem::replace(&mut state.is_failing, result.is_err());
            match result {
                Ok(issued) => state.issued = Some(issued),
                Err(_) if was_failing => {}
                Err(error) => tracing::warn!(
                    error = format!("{error:#}"),
                    retry = true,
                    "failed to get a certificate for the kubelet's port, retrying; servers of earlier \
                     releases do not issue one"
                ),
            }
        }
        Ok(state.issued.as_ref().context("there is no certificate")?.acceptor.clone())
    }

    fn addresses(&self) -> Vec<IpAddr> {
        let node = self.client.node().borrow().clone();
        let addresses =
            node.iter().flat_map(|node| &node.status).flat_map(|status| status.addresses.iter().flatten());
        addresses.filter_map(|one| one.address.parse().ok()).collect()
    }

    async fn request(&self, addresses: Vec<IpAddr>) -> anyhow::Result<Issued> {
        let session = self.client.session().await;
        let pki::KeyAndRequest { key, request } = pki::key_and_request(self.client.node_name())?;
        let Signed { certificate, ca } =
            ask_server(&self.client, "certificate", request.into_bytes()).await?;
        let info = pki::inspect(&certificate)?;
        for address in addresses.iter().filter(|address| !info.addresses.contains(address)) {
            tracing::warn!(
                %address,
                "failed to get a certificate for an address that the API server also uses; clients that \
                 verify the kubelet's certificate reject it at that address"
            );
        }
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(Arc::new(Roots::new(&pki::ders_of_pem(&ca)?)?).clients(false))
            .with_cert_resolver(Arc::new(ServingCertificate::new(&Identity { certificate, key })?));
        Ok(Issued { acceptor: Arc::new(config).into(), info, addresses, session })
    }
}

impl Issued {
    fn is_current(&self, addresses: &[IpAddr]) -> bool {
        let is_connected =
            self.session.run_while_connected(std::future::pending::<()>()).now_or_never().is_none();
        is_connected && self.addresses == addresses && !pki::renewal_due(&self.info, SystemTime::now())
    }
}
