//! `dev up --egress`: the default route of the lab's router leads to slirp4netns, which turns packets into sockets of
//! the host. So the host gets no link, route or rule, and nothing can connect inward.

use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::PostParams;
use litek8s_dev::ENGINE_HOST;

use crate::state::{Directory, State};
use crate::{Member, Running, Topology, logs, network, ready, router};

/// The name by which nodes and pods ask for the host's loopback, since `localhost` is their own.
pub(crate) const HOST_ALIAS: &str = "host.litek8s.internal";
const PROGRAM: &str = "slirp4netns";
const DEVICE: &str = "egress0";
/// The network between the router and slirp4netns, which has the host's loopback at .2 and its name server at .3.
const NETWORK: &str = "198.19.0.0/24";
const HOST: Ipv4Addr = Ipv4Addr::new(198, 19, 0, 2);
const NAME_SERVER: Ipv4Addr = Ipv4Addr::new(198, 19, 0, 3);
/// The networks of pods and Services.
const CLUSTER_NETWORKS: [&str; 2] = ["10.42.0.0/15", "10.44.0.0/16"];
/// The ConfigMap of the cluster's DNS, in kube-system.
const DNS_CONFIG: &str = "litek8s-dns";

/// Fails with what is missing, before anything is created.
pub(crate) fn check(topology: &Topology) -> Result<()> {
    ensure!(!topology.layout().ipv6_only, "--egress supports only IPv4, which this topology does not have");
    ensure!(Path::new("/dev/net/tun").exists(), "--egress needs /dev/net/tun: run `modprobe tun`");
    let version = Command::new(PROGRAM).arg("--version").output();
    version.map(drop).with_context(|| format!("--egress needs {PROGRAM}: install the package of that name"))
}

/// The `resolv.conf` of the agents.
pub(crate) fn resolv_conf(directory: &Directory) -> PathBuf {
    directory.path().join("resolv.conf")
}

/// Writes [`resolv_conf`].
pub(crate) fn write_resolv_conf(directory: &Directory) -> Result<()> {
    Ok(fs::write(resolv_conf(directory), format!("nameserver {NAME_SERVER}\n"))?)
}

/// Connects the router unless it is connected, and gives the host its name in the cluster's DNS.
pub(crate) async fn start(directory: &Directory, state: &mut State) -> Result<()> {
    if !state.slirp.is_some_and(|slirp| slirp.alive()) {
        let topology = state.topology();
        router::nft(&network::open(&topology, &Member::Outside)?, &rules(&topology))?;
        start_slirp(directory, state)?;
    }
    let host = if state.reach.in_container { engine_host().await? } else { HOST.into() };
    add_host_name(directory, host)
        .await
        .with_context(|| format!("add {HOST_ALIAS} to the ConfigMap {DNS_CONFIG}"))
}

/// In a cluster's container, loopback is not that of the user's machine.
async fn engine_host() -> Result<IpAddr> {
    let found = tokio::net::lookup_host((ENGINE_HOST, 0)).await.into_iter().flatten();
    let address = found.map(|it| it.ip()).find(IpAddr::is_ipv4);
    address
        .with_context(|| format!("--egress needs the name {ENGINE_HOST}, which the engine does not provide"))
}

fn start_slirp(directory: &Directory, state: &mut State) -> Result<()> {
    let log = directory.path().join("logs/egress.log");
    let namespace = Path::new("/run/netns").join(state.topology().namespace(&Member::Outside));
    let (mut ready, ready_fd) = std::io::pipe()?;
    let child = Command::new(PROGRAM)
        .args(["--configure", "--enable-seccomp", "--cidr", NETWORK, "--ready-fd=0", "--netns-type=path"])
        .args([namespace.as_os_str(), DEVICE.as_ref()])
        .stdin(ready_fd)
        .stdout(Stdio::null())
        .stderr(fs::File::create(&log)?)
        .current_dir("/")
        .process_group(0)
        .spawn()
        .with_context(|| format!("start {PROGRAM}"))?;
    state.slirp = Some(Running::of(child.id()));
    directory.save(state)?;
    ready.read_exact(&mut [0]).with_context(|| format!("{PROGRAM} ended: {}", logs::end(&log, 5)))
}

/// The router's table. Packets for the lab's own networks stay inside, because the host may have the same for real.
fn rules(topology: &Topology) -> String {
    let interfaces = topology.members().into_iter().flat_map(|member| topology.addresses(&member));
    let own =
        interfaces.map(|it| it.address.trunc()).filter(|it| it.addr().is_ipv4()).map(|it| it.to_string());
    let networks: BTreeSet<String> = own.chain(CLUSTER_NETWORKS.map(str::to_owned)).collect();
    let drops = networks
        .iter()
        .map(|it| format!("oifname {DEVICE} ip daddr {it} drop;"))
        .collect::<Vec<_>>()
        .join("\n");
    format!(
        "add table ip dev-egress; flush table ip dev-egress
        table ip dev-egress {{
            chain forward {{ type filter hook forward priority filter; {drops} }}
            chain output {{ type filter hook output priority filter; {drops} }}
            chain postrouting {{ type nat hook postrouting priority srcnat; oifname {DEVICE} masquerade; }}
        }}"
    )
}

/// Adds a line to the static hosts, and keeps those of the user.
async fn add_host_name(directory: &Directory, host: IpAddr) -> Result<()> {
    let maps = Api::<ConfigMap>::namespaced(ready::client(&directory.kubeconfig()).await?, "kube-system");
    let mut map = maps.get_opt(DNS_CONFIG).await?.unwrap_or_default();
    let is_new = map.metadata.name.replace(DNS_CONFIG.to_owned()).is_none();
    let hosts = map.data.get_or_insert_default().entry("hosts".to_owned()).or_default();
    if hosts.split_whitespace().any(|name| name == HOST_ALIAS) {
        return Ok(());
    }
    hosts.insert_str(0, &format!("{host} {HOST_ALIAS}\n"));
    let params = PostParams::default();
    if is_new {
        maps.create(&params, &map).await?;
    } else {
        maps.replace(DNS_CONFIG, &params, &map).await?;
    }
    Ok(())
}
