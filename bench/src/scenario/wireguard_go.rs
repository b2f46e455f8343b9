//! A tunnel of wireguard-go between two machines of a dev cluster: the reference for the throughput of the mesh.

use std::net::{IpAddr, SocketAddr};
use std::process::Stdio;

use anyhow::{Context, ensure};
use litek8s_lab::{Lab, Member};
use tokio::process::Child;

use crate::scenario::objects::until;
use crate::scenario::vip::exec;

const PORT: u16 = 51999;

/// The tunnel. It ends when it is dropped.
pub(super) struct WireguardGo {
    /// The program's name and version.
    pub(super) version: String,
    _ends: [End; 2],
}

struct End {
    device: String,
    public_key: String,
    _process: Child,
}

impl WireguardGo {
    /// Connects two machines.
    ///
    /// # Errors
    /// When `wireguard-go` or `wg` is not installed.
    pub(super) async fn between(lab: &Lab, members: [&Member; 2]) -> anyhow::Result<Self> {
        let ends = [End::start(lab, members[0], 0).await?, End::start(lab, members[1], 1).await?];
        for (own, peer) in [(0, 1), (1, 0)] {
            let at = lab.topology().reached_at(members[peer]).into_iter().next();
            let at = SocketAddr::new(at.context("a node without an address")?, PORT);
            let (device, key) = (&ends[own].device, &ends[peer].public_key);
            let script = format!("wg set {device} peer {key} endpoint {at} allowed-ips 0.0.0.0/0");
            shell(lab, members[own], &script).await?;
        }
        Ok(Self { version: shell(lab, members[0], "wireguard-go --version | head -1").await?, _ends: ends })
    }

    /// The address of the first (0) or the second (1) machine inside the tunnel.
    pub(super) fn address(end: u8) -> IpAddr {
        [10, 98, 0, end + 1].into()
    }
}

impl End {
    async fn start(lab: &Lab, member: &Member, number: u8) -> anyhow::Result<Self> {
        // The control sockets of all namespaces share one directory.
        let device = format!("wg{}-{number}", std::process::id());
        let mut command = exec(lab, member, "wireguard-go")?;
        command.args(["-f", &device]).stdout(Stdio::null()).stderr(Stdio::null());
        let process = command.spawn().context("run wireguard-go: `scripts/tools.sh bench` installs it")?;
        let show = format!("wg show {device} public-key");
        until("wireguard-go to listen", async || Ok(shell(lab, member, &show).await.is_ok())).await?;
        let address = WireguardGo::address(number);
        let script = format!(
            "wg genkey | wg set {device} private-key /dev/stdin listen-port {PORT}
             ip addr add {address}/24 dev {device}; ip link set {device} up; {show}"
        );
        Ok(Self { public_key: shell(lab, member, &script).await?, device, _process: process })
    }
}

impl Drop for End {
    fn drop(&mut self) {
        // The process is killed, and cannot do this itself.
        let _ = std::fs::remove_file(format!("/var/run/wireguard/{}.sock", self.device));
    }
}

async fn shell(lab: &Lab, member: &Member, script: &str) -> anyhow::Result<String> {
    let output = exec(lab, member, "sh")?.args(["-ec", script]).output().await?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
