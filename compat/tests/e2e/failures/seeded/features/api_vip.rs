//! The API answers at its VIP whenever the servers have a quorum.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_lab::Member;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::super::applications::{Client, Probe};
use super::super::model::{Model, Replica};
use super::super::monitor::Monitor;
use super::{Deployed, FeatureClient};

/// On the network of the cloud machines.
pub(crate) const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 230));
const TIMEOUT: Duration = Duration::from_secs(2);

/// A client on the internet that verifies the certificate for the VIP.
struct ApiClient(Arc<ClientConfig>);

pub(super) fn deploy(deployed: &Deployed<'_>) -> Result<Vec<Probe>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(
        deployed.cluster.lab.data_dir(&Member::Server).join("pki/ca.crt"),
    )?)?;
    let client = ApiClient(Arc::new(
        ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth(),
    ));
    let target = SocketAddr::new(ADDRESS, 6443).to_string();
    Ok(vec![Probe { client: Client::Feature(Box::new(client)), app: "api", target }])
}

impl std::fmt::Debug for ApiClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ApiClient")
    }
}

impl FeatureClient for ApiClient {
    fn request(&self, monitor: &Monitor<'_>, target: &str) -> Result<String> {
        let address: SocketAddr = target.parse()?;
        let socket = monitor
            .lab
            .namespace(&Member::Outside)?
            .run(|| TcpStream::connect_timeout(&address, TIMEOUT))??;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut stream =
            StreamOwned::new(ClientConnection::new(self.0.clone(), address.ip().into())?, socket);
        stream.write_all(format!("GET /readyz HTTP/1.1\r\nhost: {target}\r\n\r\n").as_bytes())?;
        let mut status = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut status)?;
        let status = String::from_utf8_lossy(&status).into_owned();
        ensure!(status != "HTTP/1.1 500", "the holder is not ready");
        Ok(status)
    }

    fn verify(&self, response: &str) -> Result<()> {
        ensure!(response == "HTTP/1.1 200", "/readyz was answered with {response}");
        Ok(())
    }

    fn is_due(&self, model: &Model, _: &[&Replica]) -> bool {
        // Servers in homes may have a quorum, but are not on the VIP's network.
        model.has_quorum() && model.has_cloud_server()
    }
}
