//! A network namespace with an interface on the VIP network, and an agent in it.

use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use clap::Parser;
use litek8s_kernel::{Links, Netns};
use litek8s_node_agent::{Builder, Options};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use crate::api::Api;

static NEXT: AtomicU32 = AtomicU32::new(0);

#[derive(Debug, clap::Parser)]
struct CommandLine {
    #[command(flatten)]
    options: Options,
}

/// The namespaces and files of a test. They are deleted with it.
pub(crate) struct Place {
    netns: Arc<Netns>,
    pub(crate) outside: Netns,
    directory: tempfile::TempDir,
}

impl Drop for Place {
    fn drop(&mut self) {
        for netns in [self.netns.as_ref(), &self.outside] {
            let _ = Netns::delete(netns.name());
        }
    }
}

impl Place {
    /// Runs a test in a new place, on a runtime whose threads are all in its network namespace.
    pub(crate) fn run<F: Future<Output = ()>>(test: impl FnOnce(Arc<Self>) -> F + Send) {
        // Any test may install the provider first; all of them install the same one.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let name =
            |side| format!("lk-agent-{}-{}-{side}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let create =
            |side| Netns::create(&name(side)).expect("agent tests make network namespaces: run them as root");
        let place = Arc::new(Self {
            netns: Arc::new(create("node")),
            outside: create("out"),
            directory: tempfile::tempdir().unwrap(),
        });
        let own = std::fs::read_link("/proc/thread-self/ns/net").unwrap();
        let netns = place.netns.clone();
        let inside = move || {
            assert_ne!(
                own,
                std::fs::read_link("/proc/thread-self/ns/net").unwrap(),
                "not in a private namespace"
            );
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
            runtime.block_on(async {
                place.wire().await;
                // The directory outlives the runtime, whose tasks write into it.
                test(place.clone()).await;
            });
        };
        netns.run(inside).unwrap();
    }

    async fn wire(&self) {
        let links = Links::open(&self.netns).unwrap();
        links.add_veth("eth1", "far", &self.outside).await.unwrap();
        links.set_up("lo").await.unwrap();
        links.set_up("eth1").await.unwrap();
        Links::open(&self.outside).unwrap().set_up("far").await.unwrap();
    }

    /// Runs a shell command in the node's namespace.
    pub(crate) fn sh(&self, line: &str) -> String {
        let Output { stdout, stderr, status } =
            self.netns.command("sh").unwrap().args(["-c", line]).output().unwrap();
        assert!(status.success(), "{line}: {}", String::from_utf8_lossy(&stderr));
        String::from_utf8(stdout).unwrap()
    }

    /// Creates a table of family `inet` that no other process may change. It ends with the input of the returned `nft`.
    pub(crate) fn own_table(&self, name: &str) -> std::process::Child {
        let mut command = self.netns.command("nft").unwrap();
        let mut nft = command.arg("-i").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        writeln!(nft.stdin.as_mut().unwrap(), "add table inet {name} {{ flags owner; }}").unwrap();
        nft
    }

    /// Records all changes of addresses, routes and rules until [`Changes::end`].
    pub(crate) fn watch_kernel(&self) -> Changes<'_> {
        let file = self.file("changes");
        let output = std::fs::File::create(&file).unwrap();
        let arguments = ["-t", "monitor", "address", "route", "rule"];
        let child = self.netns.command("ip").unwrap().args(arguments).stdout(output).spawn().unwrap();
        let changes = Changes { place: self, child, file };
        changes.await_marker("127.9.9.");
        changes
    }

    /// Runs a shell command at the other end of the VIP network.
    pub(crate) fn outside(&self, line: &str) -> String {
        let output = self.outside.command("sh").unwrap().args(["-c", line]).output().unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Adds a second link with the node's default route, and a server behind the VIP, set up like a Service proxy.
    /// Replies that do not use the VIP's own interface leave by this link.
    pub(crate) async fn second_way(&self) {
        Links::open(&self.netns).unwrap().add_veth("eth0", "lan", &self.outside).await.unwrap();
        self.sh(
            "ip link set eth0 up; ip addr add 192.0.2.1/24 dev eth0; ip addr add 198.18.0.1/32 dev lo; \
             ip route add default via 192.0.2.254; sysctl -qw net.ipv4.conf.all.rp_filter=0; \
             nft 'table ip proxy { chain p { type nat hook prerouting priority dstnat; ip daddr 203.0.113.10 dnat to 198.18.0.1; }; }'",
        );
        self.outside(
            "ip link set lan up; ip link set lo up; ip addr add 192.0.2.254/24 dev lan; \
             ip addr add 203.0.113.254/24 dev far; ip addr add 198.51.100.1/32 dev lo; \
             nft 'table ip w { counter astray { }; chain c { type filter hook prerouting priority -400; \
                  iifname lan ip saddr 203.0.113.10 counter name astray; }; }'",
        );
    }

    /// The hardware address of the other end of the VIP network.
    pub(crate) fn stranger(&self) -> String {
        let link = self.outside("ip -o link show far");
        link.split("link/ether ").nth(1).unwrap().split(' ').next().unwrap().to_owned()
    }

    /// All kernel state that an agent may have created.
    pub(crate) fn state(&self) -> String {
        self.sh("ip rule show; ip route show table 20001; ip -4 addr show dev eth1 | grep -v valid_lft; nft list ruleset")
    }

    pub(crate) fn has_vip(&self) -> bool {
        let state = self.state();
        ["203.0.113.10/24", "lookup 20001 proto 110", "default via 203.0.113.254", "goto mark-00000001"]
            .iter()
            .all(|part| state.contains(part))
    }

    fn options(&self, arguments: &[&str]) -> Options {
        let state = self.directory.path().join("state");
        let common = ["agent", "--node-name", "n1", "--node-ip", "192.0.2.1", "--mesh", "false"];
        let common = [&common[..], &["--state-dir", path(&state)]].concat();
        CommandLine::parse_from(common.iter().chain(arguments)).options
    }

    /// Starts an agent that uses the API at `server`.
    pub(crate) fn agent(&self, server: SocketAddr) -> Agent {
        let kubeconfig = self.directory.path().join("kubeconfig");
        let text = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{"name": "test", "cluster": {"server": format!("http://{server}")}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "users": [{"name": "test", "user": {}}],
        });
        std::fs::write(&kubeconfig, text.to_string()).unwrap();
        start(self.options(&["--kubeconfig", path(&kubeconfig), "--listen", "127.0.0.1:9099"]))
    }

    /// Starts an agent that joins with this token.
    pub(crate) fn joining_agent(&self, server: SocketAddr, token: &str) -> Agent {
        start(self.joining(server, token))
    }

    /// The same, with the mesh enabled.
    pub(crate) fn joining_member(&self, server: SocketAddr, token: &str) -> Agent {
        start(Options { mesh: Some(true), ..self.joining(server, token) })
    }

    fn joining(&self, server: SocketAddr, token: &str) -> Options {
        std::fs::write(self.file("token"), token).unwrap();
        self.options(&["--join", &format!("https://{server}"), "--token-file", path(&self.file("token"))])
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) async fn cleanup(&self) {
        Builder::new(self.options(&["--cleanup"])).run(CancellationToken::new()).await.unwrap();
    }

    /// The value of one of the agent's counters.
    pub(crate) fn counter(&self, name: &str) -> u64 {
        let text = self.sh("curl -s http://127.0.0.1:9099/metrics");
        let line =
            text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_else(|| panic!("{name}\n{text}"));
        line.trim().parse().unwrap()
    }
}

fn start(options: Options) -> Agent {
    let shutdown = CancellationToken::new();
    let task = tokio::spawn(Builder::new(options).run(shutdown.clone()));
    Agent { shutdown, task }
}

fn path(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// A running agent.
pub(crate) struct Agent {
    shutdown: CancellationToken,
    task: tokio::task::JoinHandle<anyhow::Result<()>>,
}

impl Agent {
    /// Stops the agent as SIGTERM does.
    pub(crate) async fn stop(self) {
        self.shutdown.cancel();
        self.task.await.unwrap().unwrap();
    }

    /// Waits until the agent fails, and returns its error.
    pub(crate) async fn failure(self) -> String {
        let ended = tokio::time::timeout(Duration::from_secs(20), self.task).await;
        format!("{:#}", ended.expect("the agent goes on").unwrap().unwrap_err())
    }
}

/// An API server with a VipNetwork, a VipConfig, one VIP on this node, and one on another node.
pub(crate) fn api() -> Api {
    let api = Api::new();
    api.put(
        "vipnetworks",
        json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipNetwork", "metadata": {"name": "public"},
            "spec": {"interface": "eth1", "gatewayIP": "203.0.113.254", "networkCIDR": "203.0.113.0/24", "sourceCIDRs": ["0.0.0.0/0"]}}),
    );
    api.put(
        "vipconfigs",
        json!({"apiVersion": "netwrangler.dev/v1", "kind": "VipConfig", "metadata": {"name": "default"},
            "spec": {"firewallMark": 1, "firewallMarkMask": 127, "routeTable": 20001, "routingPriority": 20001,
                "maxAddressCount": 127, "clusterCIDRs": ["10.42.0.0/16"]}}),
    );
    api.put("vipaddresses", vip("web-1", "n1", "203.0.113.10", 1));
    api.put("vipaddresses", vip("web-2", "n2", "203.0.113.11", 1));
    api
}

pub(crate) fn vip(name: &str, node: &str, address: &str, mark: u32) -> serde_json::Value {
    json!({
        "apiVersion": "netwrangler.dev/v1", "kind": "VipAddress",
        "metadata": {"name": name, "namespace": "default", "generation": 1, "labels": {"netwrangler.dev/node-name": node},
            "ownerReferences": [{"apiVersion": "v1", "kind": "Service", "name": "web", "uid": "uid-of-web"}]},
        "spec": {"service": {"namespace": "default", "name": "web"}, "index": mark, "network": "public", "node": node,
            "interface": "eth1", "virtualCIDR": format!("{address}/24"), "gatewayIP": "203.0.113.254",
            "sourceCIDRs": ["0.0.0.0/0"], "firewallMark": mark, "routeTable": 20000 + mark,
            "routingPriority": 20000 + mark, "egressEnabled": true},
    })
}

/// The status and reason of a VIP's condition.
pub(crate) fn condition(api: &Api, vip: &str, kind: &str) -> Option<(String, String)> {
    let object = api.get("vipaddresses", &format!("default/{vip}"))?;
    let list = object["status"]["conditions"].as_array()?.clone();
    let found = list.into_iter().find(|condition| condition["type"] == kind)?;
    Some((found["status"].as_str()?.to_owned(), found["reason"].as_str()?.to_owned()))
}

pub(crate) fn is_ready(api: &Api, vip: &str) -> bool {
    condition(api, vip, "Ready").is_some_and(|(status, _)| status == "True")
}

/// The changes that [`Place::watch_kernel`] records.
pub(crate) struct Changes<'a> {
    place: &'a Place,
    child: std::process::Child,
    file: PathBuf,
}

impl Changes<'_> {
    /// Adds addresses with this prefix until the monitor reports one. It then listens, and has written all earlier changes.
    fn await_marker(&self, prefix: &str) {
        for number in 1..250 {
            self.place.sh(&format!("ip addr add {prefix}{number}/32 dev lo"));
            std::thread::sleep(Duration::from_millis(100));
            if std::fs::read_to_string(&self.file).unwrap().contains(prefix) {
                return;
            }
        }
        panic!("ip monitor hears nothing");
    }

    /// Stops recording, and returns all changes.
    pub(crate) fn end(mut self) -> String {
        self.await_marker("127.9.8.");
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        std::fs::read_to_string(&self.file).unwrap()
    }
}
