//! Addresses and ports that the machine uses stay the machine's.

use anyhow::{Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Runtime};

use super::{NODE, on_node};

#[tokio::test]
async fn a_routers_address_and_a_programs_socket_are_not_taken() -> Result<()> {
    let cluster = Cluster::with_pods("inuse", 1, Runtime::Auto, &["busybox"]).await?;
    let list = "ip -4 -o address";
    let network = eventually("the node's address in the mesh", || {
        let cidr = cluster.kubectl.ok(&["get", "node", "node-1", "-o", "jsonpath={.spec.podCIDR}"])?;
        let network = cidr.trim().trim_end_matches(".0/24").to_owned();
        ensure!(on_node(&cluster, list)?.contains(&format!(" {network}.1/")));
        Ok(network)
    })?;
    let lan = format!(
        "ip link add lan up type bridge; ip address add {network}.11/24 dev lan; ip -4 address flush litek8s-wg"
    );
    on_node(&cluster, &lan)?;
    cluster.kubectl.apply(include_str!("web.yaml"))?;
    for (kind, name) in [("pod", "web"), ("node", "node-1")] {
        eventually("the conflict to be named", || {
            let said = cluster.kubectl.ok(&["describe", kind, name])?;
            ensure!(said.contains(&format!("it contains {network}.11")), "{said}");
            Ok(())
        })?;
    }
    ensure!(!on_node(&cluster, list)?.contains(&format!(" {network}.1/")));

    on_node(&cluster, "ip address flush lan; ip address add 192.168.122.1/24 dev lan")?;
    cluster.pod("web").await_ready()?;
    let answers = |from: &Member, address: &str, name: &str| {
        eventually(name, || {
            ensure!(cluster.ask(from, &format!("http://{address}:8080/"), None)? == name);
            Ok(())
        })
    };
    answers(&NODE, "192.168.122.1", "web")?;
    let files = tempfile::tempdir()?;
    std::fs::write(files.path().join("index.html"), "program")?;
    let home = files.path().display().to_string();
    let _program =
        cluster.start(&NODE, &["busybox", "httpd", "-f", "-p", "192.168.122.1:8080", "-h", &home])?;
    answers(&NODE, "192.168.122.1", "program")?;
    answers(&Member::Outside, "192.0.2.1", "web")?;
    cluster.passed()
}
