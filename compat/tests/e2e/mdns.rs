//! Names of VIPs in multicast DNS, as Debian's Avahi resolves them, in one of two homes that use the same addresses.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use litek8s_compat::{Background, Cluster, eventually, tool};
use litek8s_lab::{Home, Layout, Member};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::manifests::{classed, endpoints, list, short_form};
use super::node_death::answered_neighbours;

const HOME: Member = Member::Home(1);
const VIP: &str = "10.99.0.50";
const GROUP: (Ipv4Addr, u16) = (Ipv4Addr::new(224, 0, 0, 251), 5353);
/// A query for the A record of `photos.local`.
const QUERY: &[u8] = b"\0\0\0\0\0\x01\0\0\0\0\0\0\x06photos\x05local\0\0\x01\0\x01";
/// The end of an A record of the VIP: the length and the address.
const VIP_RECORD_DATA: [u8; 6] = [0, 4, 10, 99, 0, 50];
/// A response that gives `photos.local` the address 10.99.0.103.
const CLAIM: &[u8] =
    b"\0\0\x84\0\0\0\0\x01\0\0\0\0\x06photos\x05local\0\0\x01\x80\x01\0\0\0\x78\0\x04\x0a\x63\0\x67";

struct Avahi {
    _process: Background,
    directory: TempDir,
}

impl Avahi {
    fn start(cluster: &Cluster, member: &Member, name: &str) -> Result<Self> {
        tool("avahi")?;
        let (directory, script) =
            (tempfile::tempdir()?, concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/avahi.sh"));
        let process = cluster.start(member, &[script, &directory.path().display().to_string(), name])?;
        Ok(Self { _process: process, directory })
    }

    /// Asks as libnss-mdns does.
    fn await_address(&self, name: &str, address: &str) -> Result<()> {
        eventually(&format!("{name} to be {address}"), || {
            let mut socket = UnixStream::connect(self.directory.path().join("socket"))?;
            socket.set_read_timeout(Some(Duration::from_secs(10)))?;
            writeln!(socket, "RESOLVE-HOSTNAME-IPV4 {name}")?;
            let mut line = String::new();
            BufReader::new(socket).read_line(&mut line)?;
            ensure!(line.ends_with(&format!(" {name} {address}\n")), "{line}");
            Ok(())
        })
    }
}

#[tokio::test]
async fn a_name_follows_its_vip_and_gives_way_to_a_device() -> Result<()> {
    let homes = [2, 1].map(|nodes| Home { nodes, ..Home::default() }).into();
    let cluster = Cluster::with("mdns", Layout { homes, ..Layout::default() }).await?;
    choose_the_first_home(&cluster)?;
    let _beside_agents = [
        Avahi::start(&cluster, &Member::Node(1), "node-1")?,
        Avahi::start(&cluster, &Member::Node(2), "node-2")?,
    ];
    let laptop = Avahi::start(&cluster, &cluster.lab.add_host("laptop", &HOME, 100).await?, "laptop")?;

    let mut service = classed("web");
    service["metadata"]["annotations"] = json!({"netwrangler.dev/mdns-name": "photos"});
    cluster
        .kubectl
        .apply(&list(&[service, endpoints("web", &[("node-1", "10.44.0.5"), ("node-2", "10.44.1.5")])]))?;
    laptop.await_address("photos.local", VIP)?;
    for (node, own) in [("node-1.local", "10.99.0.2"), ("node-2.local", "10.99.0.3")] {
        laptop.await_address(node, own)?;
    }
    add_ingress(&cluster, "wiki", &["wiki.local".to_owned()], VIP)?;
    laptop.await_address("wiki.local", VIP)?;
    a_flood_of_queries_gets_one_answer_a_second(&cluster, &cluster.lab.add_host("flood", &HOME, 101).await?)?;

    let holder = eventually("the VIP to be ready", || cluster.holder(VIP))?;
    answered_neighbours(&cluster, VIP)?;
    cluster.lab.power_off(&Member::Node(if holder == "node-1" { 1 } else { 2 })).await?;
    // This machine has nothing in its cache.
    let phone = Avahi::start(&cluster, &cluster.lab.add_host("phone", &HOME, 102).await?, "phone")?;
    phone.await_address("photos.local", VIP)?;
    phone.await_address("wiki.local", VIP)?;
    a_device_that_never_probed_gets_the_name(&cluster, &cluster.lab.add_host("camera", &HOME, 103).await?)?;
    phone.await_address("photos-2.local", VIP)?;

    let rename = |name: &str| {
        cluster.kubectl.ok(&[
            "annotate",
            "--overwrite",
            "service/web",
            &format!("netwrangler.dev/mdns-name={name}"),
        ])
    };
    rename("laptop.local,git")?;
    cluster.api().await_event(
        "reason=MdnsNameConflict",
        "answers for laptop.local, so the Service answers to laptop-2.local",
    )?;
    phone.await_address("laptop-2.local", VIP)?;
    phone.await_address("laptop.local", "10.99.0.100")?;
    phone.await_address("git.local", VIP)?;
    rename("my photos")?;
    cluster.api().await_condition(
        &["service/web"],
        "netwrangler.dev/VipsReady",
        r#""my photos" is not a name"#,
    )?;
    cluster.passed()
}

/// Creates an Ingress, and writes its address as an ingress controller would.
pub(crate) fn add_ingress(cluster: &Cluster, name: &str, hosts: &[String], address: &str) -> Result<()> {
    let rules: Vec<Value> = hosts.iter().map(|host| json!({"host": host})).collect();
    let ingress = json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name}, "spec": {"rules": rules}});
    cluster.kubectl.apply(&list(&[ingress]))?;
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}}).to_string();
    cluster.kubectl.ok(&["patch", "ingress", name, "--subresource=status", "--type=merge", "-p", &status])?;
    Ok(())
}

fn choose_the_first_home(cluster: &Cluster) -> Result<()> {
    let mut spec = json!({"pool": [VIP]});
    cluster.kubectl.apply(&list(&short_form("home", &spec)))?;
    cluster.api().await_condition(
        &["vipnetwork/home"],
        "Ready",
        "False SeveralLinks: nodes behind different routers",
    )?;
    spec["nodeSelector"] = json!({"matchLabels": {"kubernetes.io/hostname": "node-1"}});
    cluster.kubectl.apply(&list(&short_form("home", &spec)))?;
    cluster.api().await_condition(&["vipnetwork/home"], "Ready", "True")?;
    // The choice outlasts the selector.
    cluster.kubectl.apply(&list(&short_form("home", &json!({"pool": [VIP]}))))?;
    let nodes = "{.status.detected.nodes[*].attached} {.status.detected.nodes[2].message}";
    let expected =
        "true true false another router answers it, so it is on another link with the same addresses";
    cluster.api().await_value(&["vipnetwork/home"], nodes, expected)
}

fn socket_of(cluster: &Cluster, host: &Member) -> Result<UdpSocket> {
    let socket = cluster.lab.namespace(host)?.run(|| -> std::io::Result<UdpSocket> {
        let socket = UdpSocket::bind(("0.0.0.0", GROUP.1))?;
        socket.join_multicast_v4(&GROUP.0, &Ipv4Addr::UNSPECIFIED)?;
        Ok(socket)
    })??;
    socket.set_multicast_loop_v4(false)?;
    socket.set_multicast_ttl_v4(255)?;
    socket.set_read_timeout(Some(Duration::from_millis(1)))?;
    Ok(socket)
}

/// As when two links are joined: the conflict begins after both hosts have announced the name.
fn a_device_that_never_probed_gets_the_name(cluster: &Cluster, host: &Member) -> Result<()> {
    let (socket, start, mut packet) = (socket_of(cluster, host)?, Instant::now(), [0; 1500]);
    socket.send_to(CLAIM, GROUP)?;
    while start.elapsed() < litek8s_compat::PATIENCE {
        let Ok(length) = socket.recv(&mut packet) else { continue };
        let mentions = |label: &[u8]| packet[..length].windows(label.len()).any(|found| found == label);
        if mentions(b"\x08photos-2") {
            let message = "answers for photos.local, so the Service answers to photos-2.local";
            return cluster.api().await_event("reason=MdnsNameConflict", message);
        }
        if packet[2] & 0x80 == 0 && mentions(b"\x06photos") {
            socket.send_to(CLAIM, GROUP)?;
        }
    }
    bail!("the Service did not give up photos.local")
}

fn a_flood_of_queries_gets_one_answer_a_second(cluster: &Cluster, host: &Member) -> Result<()> {
    let socket = socket_of(cluster, host)?;
    let (start, mut queries, mut answers, mut packet) = (Instant::now(), 0, 0, [0; 1500]);
    while (queries < 500 || answers < 2) && start.elapsed() < litek8s_compat::PATIENCE {
        socket.send_to(QUERY, GROUP)?;
        queries += 1;
        let Ok(length) = socket.recv(&mut packet) else { continue };
        let is_response = packet[2] & 0x80 != 0;
        // The limit is per record, so a response that says only that there is no IPv6 address does not count.
        let has = |part: &[u8]| packet[..length].windows(part.len()).any(|found| found == part);
        answers += u64::from(is_response && has(b"\x06photos") && has(&VIP_RECORD_DATA));
    }
    // The two announcements of a new name come on top.
    let limit = start.elapsed().as_secs() + 3;
    ensure!(
        (2..=limit).contains(&answers),
        "{answers} answers to {queries} queries in {:?}",
        start.elapsed()
    );
    Ok(())
}

mod long {
    use litek8s_lab::{Direction, Shape};

    use super::*;

    /// Resolves the name on a new machine, which has nothing in its cache.
    async fn resolve_on_new_host(cluster: &Cluster, number: u8) -> Result<()> {
        let name = format!("host{number}");
        let host = cluster.lab.add_host(&name, &HOME, number).await?;
        Avahi::start(cluster, &host, &name)?.await_address("photos.local", VIP)
    }

    #[tokio::test]
    async fn a_detected_network_and_its_names_need_neither_a_fast_line_nor_a_server() -> Result<()> {
        let homes = vec![Home { nodes: 2, ..Home::default() }];
        let cluster = Cluster::with("mdnsoffline", Layout { homes, ..Layout::default() }).await?;
        let slow = Shape::default().delay(Duration::from_millis(400));
        cluster.lab.shape(&HOME, Direction::Both, slow).await?;
        let mut service = classed("web");
        service["metadata"]["annotations"] = json!({"netwrangler.dev/mdns-name": "photos"});
        let mut objects = Vec::from(short_form("home", &json!({"pool": [VIP]})));
        objects.extend([service, endpoints("web", &[("node-1", "10.44.0.5"), ("node-2", "10.44.1.5")])]);
        cluster.kubectl.apply(&list(&objects))?;
        let api = cluster.api().within(Duration::from_secs(90));
        let successors = "{.items[*].status.successors[*].node}";
        let successor = api.await_text(&["vipaddresses"], successors, "to be set", |all| !all.is_empty())?;
        let (holder, successor) = if successor == "node-2" { (1, 2) } else { (2, 1) };
        let (holder, successor) = (Member::Node(holder), Member::Node(successor));
        resolve_on_new_host(&cluster, 100).await?;
        let state = cluster.lab.state_dir(&successor).join("last-known.json");
        eventually("the successor to save the name", || {
            ensure!(std::fs::read_to_string(&state)?.contains("photos"), "it is not in {}", state.display());
            Ok(())
        })?;

        cluster.lab.cut_line(&HOME).await?;
        cluster.lab.power_off(&holder).await?;
        resolve_on_new_host(&cluster, 101).await?;

        cluster.lab.power_off(&successor).await?;
        cluster.lab.start(&holder).await?;
        resolve_on_new_host(&cluster, 102).await?;
        cluster.passed()
    }
}
