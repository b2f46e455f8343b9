//! Many `.local` names on one VIP.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::Member;
use serde_json::json;

use crate::manifests::{classed, endpoints, list, short_form};
use crate::mdns::add_ingress;

const VIP: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 50);

#[tokio::test]
async fn one_responder_answers_for_150_names_and_they_move_with_their_vip() -> Result<()> {
    let cluster = super::cluster_of("names", 2).await?;
    let names = Vec::from_iter((0..150).map(|number| format!("app{number}")));
    let (listed, hosts) = names.split_at(30);
    let mut service = classed("proxy");
    service["metadata"]["annotations"] = json!({"netwrangler.dev/mdns-name": listed.join(",")});
    let mut objects = Vec::from(short_form("lan", &json!({"pool": [VIP]})));
    objects.extend([service, endpoints("proxy", &[("node-1", "192.0.2.1"), ("node-2", "192.0.2.2")])]);
    cluster.kubectl.apply(&list(&objects))?;
    let hosts = Vec::from_iter(hosts.iter().map(|host| format!("{host}.local")));
    add_ingress(&cluster, "apps", &hosts, &VIP.to_string())?;
    await_names(&cluster, &names)?;

    let holder = eventually("the VIP to be ready", || cluster.holder(&VIP.to_string()))?;
    let holder = Member::Node(if holder == "node-1" { 1 } else { 2 });
    let sockets = cluster.run(&holder, &["ss", "-Hua", "sport", "=", ":5353"])?;
    ensure!((1..=2).contains(&sockets.lines().count()), "more than a socket for each family:\n{sockets}");
    cluster.lab.power_off(&holder).await?;
    await_names(&cluster, &names)?;
    cluster.passed()
}

/// Asks for each name as a plain DNS resolver would, which has no cache.
fn await_names(cluster: &Cluster, names: &[String]) -> Result<()> {
    // The source address chooses the link for multicast.
    let socket = cluster.lab.namespace(&Member::Outside)?.run(|| UdpSocket::bind(("192.0.2.254", 0)))??;
    socket.set_read_timeout(Some(Duration::from_secs(1)))?;
    for name in names {
        let question =
            [&[u8::try_from(name.len())?][..], name.as_bytes(), b"\x05local\0\0\x01\0\x01"].concat();
        let query = [&b"\0\x07\0\0\0\x01\0\0\0\0\0\0"[..], &question].concat();
        eventually(&format!("{name}.local to be {VIP}"), || {
            socket.send_to(&query, (Ipv4Addr::new(224, 0, 0, 251), 5353))?;
            let mut packet = [0; 512];
            // Late answers to earlier queries come first.
            for _ in 0..names.len() {
                let length = socket.recv(&mut packet)?;
                if packet[12..].starts_with(&question) && packet[..length].ends_with(&VIP.octets()) {
                    return Ok(());
                }
            }
            anyhow::bail!("only other answers came")
        })?;
    }
    Ok(())
}
