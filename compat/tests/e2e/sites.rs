//! A public server and two in homes that forward no port and use the same private address. Clients run on the servers'
//! machines, because nothing outside reaches a home.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, litek8s, within};
use litek8s_lab::{Direction, Home, Lab, LabOptions, Latency, Layout, Member, Nat, Role, Runtime, Shape};
use serde_json::Value;

const CLOUD: Member = Member::Server;
const ONE: Member = Member::Peer(2);
const OTHER: Member = Member::Peer(3);
/// A public node, which reaches the homes only in the mesh.
const NODE: Member = Member::Node(1);
const TIMEOUT: Duration = Duration::from_secs(120);
const POD: &str = r#"---
{apiVersion: v1, kind: Pod, metadata: {name: far}, spec: {nodeName: server-3, containers: [
  {name: main, image: "localhost/busybox:debian", args: [sleep, "9999"]}]}}"#;

struct Sites(Cluster);

impl Sites {
    async fn up(name: &str, layout: Layout, runtime: Runtime) -> Result<Self> {
        let suite = layout.servers_are_nodes;
        let options = LabOptions { name: name.to_owned(), layout, program: litek8s()?, suite, disks: None };
        let sites = Self(Cluster::of(Lab::builder(options).runtime(runtime).sites()).await?);
        let mut config = sites.0.kubectl.json(&["config", "view", "--raw"])?;
        config["clusters"][0]["cluster"]["server"] = "https://localhost:6443".into();
        std::fs::write(sites.file("local.kubeconfig"), config.to_string())?;
        Ok(sites)
    }

    /// The servers are nodes, and the homes' NATs allow a direct path.
    async fn in_mesh(name: &str, runtime: Runtime) -> Result<Self> {
        let layout =
            Layout { servers: 3, servers_are_nodes: true, homes: vec![Home::default(); 2], ..Layout::lan(1) };
        Self::up(name, layout, runtime).await
    }

    fn file(&self, name: &str) -> String {
        self.0.lab.kubeconfig().with_file_name(name).display().to_string()
    }

    /// Runs a shell command in which `litek8s` and `kubectl` use the machine's own server. Returns all of its output.
    fn run(&self, on: &Member, line: &str) -> Result<String> {
        let script = format!(
            r#"exec 2>&1; export KUBECONFIG={} HOME={}
            litek8s() {{ timeout 100 {} "$@"; }}; kubectl() {{ timeout 30 {} "$@"; }}; {line}; true"#,
            self.file("local.kubeconfig"),
            self.file(""),
            self.0.program().display(),
            litek8s_compat::tool("bin/kubectl")?.display()
        );
        self.0.run(on, &["sh", "-c", &script])
    }

    /// Waits until a command prints `text` so many times.
    fn prints(&self, on: &Member, line: &str, text: &str, times: usize) -> Result<()> {
        within(TIMEOUT, &format!("{times} times {text:?} from `{line}` on {on}"), || {
            let output = self.run(on, line)?;
            ensure!(output.matches(text).count() == times, "{output}");
            Ok(())
        })?;
        println!("{:.1} {on}: {line}", jiff::Timestamp::now());
        Ok(())
    }

    fn write_on(&self, servers: &[Member]) -> Result<()> {
        let write = "kubectl annotate namespace default --overwrite at=$(date +%s%N)";
        servers.iter().try_for_each(|server| self.prints(server, write, "annotated", 1))
    }

    /// The leader, and the member whose cable is the line of its site.
    fn leader(&self) -> Result<(Member, Member)> {
        let list = self.run(&CLOUD, "litek8s server list | tr -s ' '")?;
        let sites = [(CLOUD, CLOUD), (ONE, Member::Home(1)), (OTHER, Member::Home(2))];
        let leads = |server: &Member| list.lines().any(|line| line.starts_with(&format!("{server} leader ")));
        sites.into_iter().find(|(server, _)| leads(server)).with_context(|| format!("no leader in {list}"))
    }

    /// Delays all that a member sends.
    async fn delay(&self, line: &Member, millis: u64) -> Result<()> {
        self.0.lab.shape(line, Direction::Up, Shape::default().delay(Duration::from_millis(millis))).await
    }

    fn await_redundancy(&self) -> Result<()> {
        self.prints(&ONE, "litek8s server list", "tolerated", 3)
    }

    /// A request to each agent passes the server that the agent has chosen.
    fn reaches_agents(&self, from: &Member, nodes: &[Member]) -> Result<()> {
        nodes.iter().try_for_each(|node| {
            self.prints(
                from,
                &format!("kubectl get --raw /api/v1/nodes/{node}/proxy/healthz && echo answered"),
                "answered\n",
                1,
            )
        })
    }

    /// Waits until the public node has saved both homes' addresses in the mesh.
    fn await_mesh_urls(&self) -> Result<()> {
        let saved = self.0.lab.state_dir(&NODE).join("servers.json");
        self.prints(&NODE, &format!("cat {}", saved.display()), "//10.42.", 2)
    }
}

#[tokio::test]
async fn the_homes_go_on_without_the_public_server() -> Result<()> {
    let sites = Sites(Sites::in_mesh("sites", Runtime::Auto).await?.0.load(&["busybox"])?);
    let lab = &sites.0.lab;
    within(TIMEOUT, "the pod", || sites.0.kubectl.apply(POD))?;
    sites.await_redundancy()?;
    sites.prints(&ONE, "litek8s doctor --no-probes", "any one server can fail", 1)?;
    sites.await_mesh_urls()?;
    sites.prints(&CLOUD, "kubectl get endpointslice kubernetes", "10.42.", 2)?;

    lab.power_off(&CLOUD).await?;
    sites.write_on(&[ONE, OTHER])?;
    sites.reaches_agents(&ONE, &[ONE, OTHER, NODE])?;
    sites.prints(&ONE, "litek8s server list", "ends-quorum", 2)?;
    let echo = "head -c 3000000 /dev/zero | kubectl exec -i far -- cat | wc -c";
    sites.prints(&ONE, echo, "3000000", 1)?;

    lab.start(&CLOUD).await?;
    sites.prints(&CLOUD, echo, "3000000", 1)?;
    lab.power_off(&OTHER).await?;
    lab.renumber(&Member::Home(1)).await?;
    sites.write_on(&[CLOUD, ONE])?;
    sites.0.passed()
}

#[tokio::test]
async fn without_a_mesh_the_public_server_relays_and_is_named() -> Result<()> {
    let homes = [0, 0, 1].map(|nodes| Home { nodes, nat: Nat::FullyRandom, ..Home::default() }).to_vec();
    let sites =
        Sites::up("relayed", Layout { servers: 3, homes, ..Layout::default() }, Runtime::None).await?;
    let (lab, spare) = (&sites.0.lab, Member::Node(1));
    sites.prints(&CLOUD, "litek8s server list", ": via server", 2)?;
    sites.prints(&ONE, "litek8s server list", "the loss of server would break the quorum", 1)?;
    sites.prints(&ONE, "litek8s doctor --no-probes", "SinglePointOfFailure", 1)?;
    sites.prints(
        &ONE,
        "kubectl get --raw /metrics",
        r#"litek8s_raft_peer_path{peer="server-3",path="relayed"} 1"#,
        1,
    )?;
    within(TIMEOUT, "the certificates of all servers", || {
        let report: Value =
            serde_json::from_str(&sites.run(&ONE, "kubectl get --raw /v1-litek8s/servers/:certificates")?)?;
        let rows = report["rows"].as_array().context("no rows")?;
        ensure!(
            rows.iter().filter(|row| row["holder"] == "server" && row["current"] == true).count() == 3,
            "{report}"
        );
        Ok(())
    })?;

    let token = lab.data_dir(&CLOUD).join("server-token");
    let join =
        format!("--node-name spare --server https://192.0.2.250:6443 --token-file {}", token.display());
    let closed =
        "table ip closed { chain lost { type filter hook forward priority 0; tcp dport 6444 drop; }; }";
    sites.0.run(&Member::Home(3), &["nft", closed])?;
    let server = format!(
        "litek8s apiserver --listen 0.0.0.0:6443 --data-dir {} {join}; echo status $?",
        sites.file("spare")
    );
    let refusal = sites.run(&spare, &server)?;
    ensure!(refusal.contains("open TCP port 6444 of server") && refusal.ends_with("status 1\n"), "{refusal}");
    sites.prints(&CLOUD, "litek8s server list", "spare", 0)?;

    sites.0.run(&Member::Home(3), &["nft", "delete table ip closed"])?;
    let witness = format!("{} witness --data-dir {} {join}", lab.program().display(), sites.file("witness"));
    let _witness = sites.0.start(&spare, &witness.split(' ').collect::<Vec<_>>())?;
    sites.prints(&ONE, "litek8s server list | tr -s ' '", "spare witness yes", 1)?;

    lab.kill(Role::Apiserver, &CLOUD)?;
    let recover = format!("litek8s server recover --data-dir {}", lab.data_dir(&CLOUD).display());
    sites.prints(&CLOUD, &recover, "nothing was changed: a server behind 192.0.2.10", 1)?;
    for server in [ONE, OTHER, CLOUD] {
        lab.reboot(&server).await?;
    }
    sites.write_on(&[CLOUD, ONE, OTHER])?;
    sites.0.passed()
}

#[tokio::test]
async fn a_leader_on_a_slow_line_hands_over_and_goes_on_serving() -> Result<()> {
    let sites = Sites::in_mesh("sitesslow", Runtime::None).await?;
    sites.await_redundancy()?;
    let (slow, line) = within(TIMEOUT, "a leader", || sites.leader())?;
    sites.delay(&line, 400).await?;
    within(TIMEOUT, "another leader", || {
        ensure!(sites.leader()?.0 != slow, "{slow} leads");
        Ok(())
    })?;
    sites.write_on(&[CLOUD, ONE, OTHER])?;
    sites.0.passed()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn servers_a_second_apart_replace_their_leader_and_boot() -> Result<()> {
        let sites = Sites::in_mesh("sitesfar", Runtime::None).await?;
        let (lab, servers) = (&sites.0.lab, [CLOUD, ONE, OTHER]);
        sites.await_redundancy()?;
        for line in [CLOUD, Member::Home(1), Member::Home(2)] {
            sites.delay(&line, 500).await?;
        }
        sites.write_on(&servers)?;
        let (leader, _) = within(TIMEOUT, "a leader", || sites.leader())?;
        let others: Vec<_> = servers.iter().filter(|server| **server != leader).cloned().collect();
        lab.power_off(&leader).await?;
        sites.write_on(&others)?;
        for server in &others {
            lab.power_off(server).await?;
        }
        for server in &servers {
            lab.start(server).await?;
        }
        sites.write_on(&servers)?;
        sites.reaches_agents(&CLOUD, &[ONE, OTHER, NODE])?;
        sites.0.passed()
    }

    #[tokio::test]
    async fn homes_behind_ipv6_firewalls_go_on_alone() -> Result<()> {
        let homes = vec![Home { ipv6: true, ..Home::default() }; 2];
        let layout =
            Layout { servers: 3, servers_are_nodes: true, ipv6_only: true, homes, ..Layout::default() };
        let sites = Sites::up("sitessix", layout, Runtime::None).await?;
        sites.await_redundancy()?;
        let mesh_urls = r#"kubectl get --raw /v1-litek8s/servers | sed 's/.*"meshUrls"//; s/"].*//'"#;
        sites.prints(&CLOUD, mesh_urls, "[fd42:", 2)?;
        sites.reaches_agents(&CLOUD, &[ONE, OTHER])?;
        sites.0.lab.power_off(&CLOUD).await?;
        sites.write_on(&[ONE, OTHER])?;
        sites.0.passed()
    }

    #[tokio::test]
    async fn the_homes_boot_alone_and_find_each_other_after_a_new_address() -> Result<()> {
        let sites = Sites::in_mesh("sitesboot", Runtime::None).await?;
        let lab = &sites.0.lab;
        let _latency = Latency::start(lab, Duration::from_millis(40)).await?;
        sites.await_redundancy()?;
        sites.await_mesh_urls()?;
        for machine in [CLOUD, ONE, OTHER, NODE] {
            lab.power_off(&machine).await?;
        }
        for home in [1, 2].map(Member::Home) {
            lab.router_off(&home).await?;
            lab.router_on(&home).await?;
        }
        for machine in [ONE, OTHER] {
            lab.start(&machine).await?;
        }
        sites.write_on(&[ONE, OTHER])?;
        lab.start(&NODE).await?;
        sites.reaches_agents(&OTHER, &[ONE, OTHER, NODE])?;

        lab.start(&CLOUD).await?;
        sites.await_redundancy()?;
        lab.power_off(&NODE).await?;
        let address = lab.renumber(&Member::Home(1)).await?;
        sites.write_on(&[CLOUD, ONE, OTHER])?;
        let seen =
            r"kubectl get node server-3 -o 'jsonpath={.metadata.annotations.litek8s\.dev/wireguard-peers}'";
        sites.prints(&CLOUD, seen, &address.to_string(), 1)?;
        sites.await_redundancy()?;
        lab.power_off(&CLOUD).await?;
        sites.write_on(&[ONE, OTHER])?;
        sites.0.passed()
    }
}
