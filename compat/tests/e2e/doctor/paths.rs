//! Faults between two nodes: `doctor` names the WireGuard port only if the routes and the MTU are in order.

use anyhow::{Result, ensure};
use litek8s_compat::Cluster;

use super::{NODE, Operator, SERVER};

const PORT: &str = "open the WireGuard port (UDP 51820)";

const CLOSED: &str = "nft 'table inet fault { chain in { type filter hook prerouting priority -400; udp dport 51820 drop; }; }'";
const INTO_VPN: &str = "for family in -4 -6; do ip $family route add default dev vpn table 52
    ip $family rule add priority 5270 ipproto udp sport 51820 lookup 52; done";

#[tokio::test]
async fn a_broken_path_gets_the_fix_for_its_cause() -> Result<()> {
    let cluster = Cluster::up("doctorpaths", 2).await?;
    let admin = Operator::new(&cluster, SERVER, None)?;
    let on_node = |script: &str| cluster.run(&NODE, &["sh", "-ec", script]);
    let is_well = || admin.reads("doctor", true, &["mesh      ok", "1 direct"]).map(drop);
    is_well()?;
    let pods = cluster.kubectl.ok(&["get", "node", "node-2", "-o", "jsonpath={.spec.podCIDR}"])?;
    on_node("ip link add vpn up type veth peer name nowhere; ip link set nowhere up")?;

    let blackhole =
        |verb| format!("for to in 192.0.2.2 2001:db8:192::2; do ip route {verb} blackhole $to; done");
    for (fault, words, repair) in [
        (CLOSED, "answers pings of 1500 bytes", "nft delete table inet fault"),
        (
            &format!("ip route add {pods} dev vpn"),
            "in the pod network of node-2, through vpn",
            "ip route flush dev vpn",
        ),
        (
            INTO_VPN,
            "an address of node-2, through vpn (table 52)",
            "ip rule del priority 5270; ip -6 rule del priority 5270",
        ),
        (&blackhole("add"), "no usable route to 192.0.2.2", &blackhole("del")),
    ] {
        on_node(fault)?;
        let text = admin.reads("doctor", false, &[": Unreachable: ", words])?;
        ensure!(text.contains(PORT) == (fault == CLOSED), "{text}");
        let unprobed = admin.reads("doctor --no-probes", false, &[": Unreachable: "])?;
        ensure!(!unprobed.contains("WireGuard port"), "{unprobed}");
        on_node(repair)?;
        is_well()?;
    }
    cluster.passed()
}
