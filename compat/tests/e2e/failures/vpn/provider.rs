//! A VPN provider on the lab's router, with wireguard-go and a name server, and the sample's gateway pods
//! as its customers.

use anyhow::{Context, Result};
use litek8s_compat::{Background, Cluster, tool, within};
use litek8s_lab::Member;
use serde_json::json;

use crate::failures::{IMAGE, START_TIMEOUT};

const SAMPLE: &str = include_str!("../../../../../docs/samples/vpn/gateway.yaml");
/// Runs `$0` with the configuration `$1`. The control socket is in a `/run` of its own.
const TUNNEL: &str = r#"
    mount -t tmpfs tmpfs /run
    (
        for _ in $(seq 600); do [ -S /run/wireguard/wg0.sock ] && break; sleep 0.1; done
        echo "$1" | wg setconf wg0 /dev/stdin
        ip link set wg0 up; ip address add fd64::1/64 dev wg0; ip address add 10.64.0.1/24 dev wg0
    ) &
    exec "$0" --foreground wg0"#;

/// Starts the provider, and for each name and node the sample under that name. The first has the tunnel addresses
/// 10.64.0.2 and fd64::2 and the table 302, the next 10.64.0.3, and so on.
pub(super) fn start(cluster: &Cluster, gateways: &[(&str, Member)]) -> Result<[Background; 2]> {
    let program = tool("bin/wireguard-go")?.canonicalize()?.display().to_string();
    let (private, public) = key_pair(cluster)?;
    let mut provider = format!("[Interface]\nPrivateKey={private}\nListenPort=51999\n");
    for (number, (name, node)) in (2..).zip(gateways) {
        let (own, addresses) = (key_pair(cluster)?, format!("10.64.0.{number}/32,fd64::{number}/128"));
        provider.extend(["[Peer]\nPublicKey=", &own.1, "\nAllowedIPs=", &addresses, "\n"]);
        let file = format!(
            "\u{feff}[Interface]\n# Device: {name}\nPrivateKey = {}\nAddress = {addresses}\nDNS = 10.64.0.1, lan\nMTU = 1420\n\
             PostUp = false; false\n\n[Peer]\nPublicKey = {public}\nEndpoint = 192.0.2.254:51999\nAllowedIPs = 0.0.0.0/0, ::/0",
            own.0
        );
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "wireguard", "namespace": name},
            "stringData": {"wg0.conf": file.replace('\n', "\r\n")}});
        let sample =
            sample(name, node, &program).replace("routeTable: 300", &format!("routeTable: 30{number}"));
        cluster.kubectl.apply(&format!("{sample}---\n{secret}"))?;
    }
    let tunnel =
        cluster.start(&Member::Outside, &["unshare", "--mount", "sh", "-ec", TUNNEL, &program, &provider])?;
    within(START_TIMEOUT, "the provider's tunnel", || {
        cluster.run(&Member::Outside, &["sh", "-c", "ip address show wg0 | grep 10.64.0.1"])
    })?;
    let resolver = include_str!("../../dns_resolver.py").replace("127.0.0.53", "10.64.0.1");
    Ok([tunnel, cluster.start(&Member::Outside, &["python3", "-c", &resolver])?])
}

/// With the machine's programs instead of Alpine's, and for the pods of `default`.
fn sample(name: &str, node: &Member, program: &str) -> String {
    let (mut volumes, mut mounts) =
        (vec![format!("nodeName: {node}\n      volumes:")], vec!["volumeMounts:".to_owned()]);
    let paths = [("/usr", "/usr"), ("/lib", "/lib"), ("/lib64", "/lib64"), (program, "/bin/wireguard-go")];
    for (index, (from, to)) in paths.into_iter().enumerate() {
        volumes.push(format!("        - {{name: host-{index}, hostPath: {{path: {from}}}}}"));
        mounts.push(format!("            - {{name: host-{index}, mountPath: {to}, readOnly: true}}"));
    }
    SAMPLE
        .replace("vpn", name)
        .replace("[media]", "[default]")
        .replace("docker.io/library/alpine:3.22", IMAGE)
        .replace("volumes:", &volumes.join("\n"))
        .replace("volumeMounts:", &mounts.join("\n"))
}

fn key_pair(cluster: &Cluster) -> Result<(String, String)> {
    let both = cluster
        .run(&Member::Outside, &["sh", "-ec", "key=$(wg genkey); echo $key $(echo $key | wg pubkey)"])?;
    let (private, public) = both.trim().split_once(' ').context("no keys")?;
    Ok((private.to_owned(), public.to_owned()))
}
