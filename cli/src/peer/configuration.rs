//! A device's configuration in the format of wg-quick(8), which the WireGuard apps import. Pure.

use std::fmt;
use std::net::IpAddr;

use anyhow::{Context, anyhow};
use ipnet::IpNet;
use litek8s_crds::{Endpoint, MeshPeer};
use litek8s_plan::PeerKey;
use litek8s_plan::mesh::{KEEPALIVE, LEAST_MTU};
use qrcode::render::unicode::Dense1x2;
use qrcode::{EcLevel, QrCode};

use crate::peer::key::KeyPair;

/// Every value is parsed: wg-quick runs lines of the file as root, and a relay writes its own key and endpoint.
pub(crate) struct Configuration {
    pair: Option<KeyPair>,
    addresses: Vec<IpNet>,
    dns: Vec<IpAddr>,
    relay: PeerKey,
    pub(crate) endpoint: Endpoint,
    allowed_ips: Vec<IpNet>,
}

impl Configuration {
    /// Leaves out the `services` and `dns` of a family in which the peer has no address.
    pub(crate) fn of(
        peer: &MeshPeer,
        pair: Option<KeyPair>,
        services: Vec<IpNet>,
        dns: Vec<IpAddr>,
    ) -> anyhow::Result<Self> {
        let status = peer.status.as_ref().context("the MeshPeer has no status")?;
        let is_usable = |other: &IpAddr| peer.addresses().any(|own| own.is_ipv4() == other.is_ipv4());
        let pods = status.pod_networks.iter().filter_map(|network| network.parse::<IpNet>().ok());
        Ok(Self {
            pair,
            addresses: peer.addresses().map(IpNet::from).collect(),
            dns: dns.into_iter().filter(is_usable).collect(),
            relay: status.relay_public_key.parse().ok().context("the relay's public key is malformed")?,
            endpoint: status.endpoint.parse()?,
            allowed_ips: pods.chain(services).filter(|network| is_usable(&network.addr())).collect(),
        })
    }

    /// Routes those of `networks` into the tunnel too, in whose family the peer has an address.
    pub(crate) fn allow(&mut self, mut networks: Vec<IpNet>) {
        networks.retain(|network| {
            self.addresses.iter().any(|own| own.addr().is_ipv4() == network.addr().is_ipv4())
        });
        self.allowed_ips.extend(networks);
    }
}

impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "[Interface]")?;
        match &self.pair {
            Some(pair) => writeln!(f, "PrivateKey = {}", pair.expose_private())?,
            None => writeln!(f, "# PrivateKey = the device's own")?,
        }
        writeln!(f, "Address = {}", joined(&self.addresses))?;
        if !self.dns.is_empty() {
            writeln!(f, "DNS = {}", joined(&self.dns))?;
        }
        writeln!(f, "MTU = {LEAST_MTU}\n\n[Peer]")?;
        writeln!(f, "PublicKey = {}", self.relay)?;
        writeln!(f, "Endpoint = {}", self.endpoint)?;
        writeln!(f, "AllowedIPs = {}", joined(&self.allowed_ips))?;
        writeln!(f, "PersistentKeepalive = {KEEPALIVE}")
    }
}

fn joined(values: &[impl ToString]) -> String {
    values.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// A QR code for a terminal, black on white whatever its theme. The least error correction keeps it within 80 columns.
pub(crate) fn qr_code(text: &str) -> anyhow::Result<String> {
    let code = QrCode::with_error_correction_level(text, EcLevel::L);
    let drawn = code
        .map_err(|error| anyhow!("failed to make the QR code: {error}; --no-vips shortens it"))?
        .render::<Dense1x2>()
        .build();
    Ok(drawn.lines().flat_map(|line| ["\x1b[38;5;16;48;5;231m", line, "\x1b[0m\n"]).collect())
}
