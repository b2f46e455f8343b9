//! A dev cluster under test, with its kubectl.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, bail};
use litek8s_lab::{Lab, LabBuilder, LabOptions, Layout, Member, Runtime};
use serde_json::Value;

use crate::{ApiClient, Background, Kubectl, litek8s};

/// The time limit for an HTTP request that is repeated, in milliseconds. It allows one retransmission of a lost SYN,
/// after one second.
const ANSWER_MS: &str = "1500";
/// The time limit for a request that is made only once, in milliseconds. It allows SYNs after 1, 3 and 7 s.
const SINGLE_MS: &str = "10000";
/// The address of a client behind the router, in none of the nodes' networks.
const FAR_CLIENT: &str = "198.51.100.1";
const FAR_CLIENT_V6: &str = "2001:db8:51::1";

/// A running cluster. It is removed when dropped, and its logs are printed unless the test called [`Cluster::passed`].
#[derive(Debug)]
pub struct Cluster {
    /// The cluster's network and processes.
    pub lab: Lab,
    /// A kubectl with administrator rights.
    pub kubectl: Kubectl,
    program: PathBuf,
    passed: AtomicBool,
}

impl Cluster {
    /// Starts a cluster with this many nodes, which run no pods. Without nodes it is only an API server.
    ///
    /// # Errors
    /// When the cluster does not start, or `make tools` was not run.
    pub async fn up(name: &str, nodes: u8) -> Result<Self> {
        Self::with(name, Layout::lan(nodes)).await
    }

    /// Starts a cluster with the machines of this layout.
    ///
    /// # Errors
    /// As [`Cluster::up`].
    pub async fn with(name: &str, layout: Layout) -> Result<Self> {
        Self::start_lab(name, layout, true, None, Runtime::None).await
    }

    /// Starts a cluster whose nodes run pods, and gives them these images of `scripts/images.py`.
    ///
    /// # Errors
    /// As [`Cluster::up`].
    pub async fn with_pods(name: &str, nodes: u8, runtime: Runtime, images: &[&str]) -> Result<Self> {
        Self::with_layout_and_pods(name, Layout::lan(nodes), runtime, images).await
    }

    /// Like [`Cluster::with_pods`], with the machines of this layout.
    ///
    /// # Errors
    /// As [`Cluster::up`].
    pub async fn with_layout_and_pods(
        name: &str,
        layout: Layout,
        runtime: Runtime,
        images: &[&str],
    ) -> Result<Self> {
        Self::start_lab(name, layout, true, None, runtime).await?.load(images)
    }

    /// Like [`Cluster::with_layout_and_pods`], for tests of power cuts: these lose the writes that were not synced.
    ///
    /// # Errors
    /// As [`Cluster::up`].
    pub async fn with_lossy_disks(
        name: &str,
        layout: Layout,
        runtime: Runtime,
        images: &[&str],
    ) -> Result<Self> {
        let options =
            LabOptions { name: name.to_owned(), layout, program: litek8s()?, suite: true, disks: None };
        Self::of(Lab::builder(options).runtime(runtime).lossy_disks()).await?.load(images)
    }

    /// Gives these images of `scripts/images.py` to the nodes.
    ///
    /// # Errors
    /// When `make tools` has not made one, or a node does not import it.
    pub fn load(self, images: &[&str]) -> Result<Self> {
        for image in images {
            self.lab.load(&crate::tool(&format!("images/{image}.tar"))?)?;
        }
        Ok(self)
    }

    /// Starts several API servers without nodes and without the operator suite. Each gets a disk of its own with `disk`
    /// MiB.
    ///
    /// # Errors
    /// As [`Cluster::up`].
    pub async fn with_servers(name: &str, servers: u8, disk: u32) -> Result<Self> {
        Self::start_lab(name, Layout { servers, ..Layout::default() }, false, Some(disk), Runtime::None).await
    }

    /// Starts an API server and machines without controllers and agents, like a cluster that was installed by other
    /// means.
    ///
    /// # Errors
    /// As [`Cluster::up`].
    pub async fn without_suite(name: &str, machines: u8) -> Result<Self> {
        Self::start_lab(name, Layout::lan(machines), false, None, Runtime::None).await
    }

    async fn start_lab(
        name: &str,
        layout: Layout,
        suite: bool,
        disks: Option<u32>,
        runtime: Runtime,
    ) -> Result<Self> {
        let options = LabOptions { name: name.to_owned(), layout, program: litek8s()?, suite, disks };
        Self::of(Lab::builder(options).runtime(runtime)).await
    }

    /// Starts a cluster with any of the lab's settings.
    ///
    /// # Errors
    /// As [`Cluster::up`].
    pub async fn of(builder: LabBuilder) -> Result<Self> {
        // Another test of this process may have installed the provider already.
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let lab = builder.up().await?;
        let program = lab.program().to_owned();
        let kubectl = Kubectl::new(&lab.kubeconfig())?;
        Ok(Self { lab, kubectl, program, passed: AtomicBool::new(false) })
    }

    /// The client that reads objects and waits for them.
    pub fn api(&self) -> &ApiClient {
        self.kubectl.api()
    }

    /// Runs a program in a member until it ends, and returns its output.
    ///
    /// # Errors
    /// When the program fails.
    pub fn run(&self, member: &Member, line: &[&str]) -> Result<String> {
        let (program, arguments) = line.split_first().context("no program")?;
        let output = self.lab.command(member, program)?.args(arguments).output()?;
        printed(&output).with_context(|| format!("{} in {member}", line.join(" ")))
    }

    /// Starts a program in a member. It is killed when the handle is dropped.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(&self, member: &Member, line: &[&str]) -> Result<Background> {
        let (program, arguments) = line.split_first().context("no program")?;
        let mut command = self.lab.command(member, program)?;
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        Background::start(command)
    }

    /// Waits until a node's running agent has applied all objects once. [`Lab::revive`] does not: the Node is still
    /// Ready from the previous agent.
    ///
    /// # Errors
    /// When the agent does not become ready.
    pub fn await_agent(&self, node: &Member) -> Result<()> {
        let path = format!("/api/v1/nodes/{node}/proxy/readyz");
        crate::eventually("the agent's first pass", || self.kubectl.api().raw(&path).map(drop))
    }

    /// Lets the agent of a deleted Node use the lab's token once more, as if it had been given a new one.
    ///
    /// # Errors
    /// When the agent has not recorded a token as used.
    pub fn let_rejoin(&self, node: &Member) -> Result<()> {
        std::fs::remove_file(self.lab.state_dir(node).join("used-token"))
            .context("the agent has used no token")
    }

    /// Starts a small HTTP server in a member, and waits until it answers.
    ///
    /// # Errors
    /// When it does not answer.
    pub fn responder(&self, member: &Member, port: u16) -> Result<Background> {
        let program = self.program.display().to_string();
        let name = member.to_string();
        let line = [&program, "dev", "respond", "--name", &name, "--port", &port.to_string()];
        let running = self.start(member, &line)?;
        crate::eventually("the responder", || self.ask(member, &format!("http://127.0.0.1:{port}/"), None))?;
        Ok(running)
    }

    /// Starts the answerers for a VIP of the Service `web`, and opens their port, which is not the Service's.
    ///
    /// # Errors
    /// When there is no such Service, or the answerers cannot be started.
    pub fn answerers(&self, vip: &str) -> Result<crate::Answerers> {
        self.kubectl.ok(&[
            "annotate",
            "service",
            "web",
            "netwrangler.dev/other-ports=open",
            "--overwrite",
        ])?;
        crate::Answerers::start(&self.lab, vip)
    }

    /// Sends one HTTP request from a member and returns the response. The time limit is long enough for a busy machine.
    ///
    /// # Errors
    /// When there is no answer within [`SINGLE_MS`].
    pub fn answer(&self, from: &Member, url: &str) -> Result<String> {
        self.request(from, url, None, SINGLE_MS)
    }

    /// Sends one HTTP request from a member and returns the response, for callers that repeat failed requests.
    ///
    /// # Errors
    /// When there is no answer within [`ANSWER_MS`].
    pub fn ask(&self, from: &Member, url: &str, source: Option<&str>) -> Result<String> {
        self.request(from, url, source, ANSWER_MS)
    }

    /// Opens a single connection from a member, and returns the error that it fails with.
    ///
    /// An ICMP error that arrives while `connect` still holds the socket lock is only recorded, so a later SYN has to
    /// trigger it again. The kernel spends two rate limit tokens on an ICMP error, and a peer gets one token a second
    /// (`ip_error`, `icmp_send`). A client that opens a new connection every other second uses them all up for first
    /// SYNs, and never sees an error.
    ///
    /// # Errors
    /// When the connection succeeds.
    pub fn refusal(&self, from: &Member, url: &str) -> Result<String> {
        match self.request(from, url, None, SINGLE_MS) {
            Ok(answer) => bail!("answered: {answer}"),
            Err(error) => Ok(format!("{error:#}")),
        }
    }

    fn request(&self, from: &Member, url: &str, source: Option<&str>, timeout: &str) -> Result<String> {
        let program = self.program.display().to_string();
        let mut line = vec![program.as_str(), "dev", "request", "--timeout", timeout, url];
        line.extend(source.into_iter().flat_map(|source| ["--source", source]));
        Ok(self.run(from, &line)?.trim().to_owned())
    }

    /// The `litek8s` binary under test.
    pub fn program(&self) -> &Path {
        &self.program
    }

    /// Sends one HTTP request from the client behind the router.
    ///
    /// # Errors
    /// When there is no answer within [`ANSWER_MS`].
    pub fn ask_from_outside(&self, url: &str) -> Result<String> {
        let client = if url.contains("//[") { FAR_CLIENT_V6 } else { FAR_CLIENT };
        self.ask(&Member::Outside, url, Some(client))
    }

    /// All VipAddresses: the address without its prefix length, its node, and whether it is Ready.
    ///
    /// # Errors
    /// When the API does not answer.
    pub fn vips(&self) -> Result<Vec<(String, String, bool)>> {
        let list = self.kubectl.api().get(&["vipaddresses", "-A"])?;
        let items = list["items"].as_array().cloned().unwrap_or_default();
        Ok(items.iter().map(vip).collect())
    }

    /// The node that holds an address, once it is Ready there.
    ///
    /// # Errors
    /// When no node holds it, or it is not Ready yet.
    pub fn holder(&self, address: &str) -> Result<String> {
        let vips = self.vips()?;
        let held = vips.iter().find(|(vip, _, ready)| vip == address && *ready);
        held.map(|(_, node, _)| node.clone()).with_context(|| format!("{address} is not ready in {vips:?}"))
    }

    /// Marks the test as passed, so that the cluster's logs are not printed. Every test ends with this call instead of
    /// `Ok(())`.
    ///
    /// # Errors
    /// None.
    pub fn passed(&self) -> Result<()> {
        self.passed.store(true, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !self.passed.load(Ordering::Relaxed) {
            eprint!("{}", litek8s_lab::logs(self.lab.topology().name()));
        }
    }
}

fn vip(item: &Value) -> (String, String, bool) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let cidr = text(&item["spec"]["virtualCIDR"]);
    let address = cidr.split('/').next().unwrap_or_default().to_owned();
    let conditions = item["status"]["conditions"].as_array();
    let ready =
        conditions.is_some_and(|all| all.iter().any(|one| one["type"] == "Ready" && one["status"] == "True"));
    (address, text(&item["spec"]["node"]), ready)
}

pub(crate) fn printed(output: &Output) -> Result<String> {
    if !output.status.success() {
        bail!("{}\n{}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
