//! `dev pod run`: creates a Pod bound to a node, and runs its command in a network namespace. The node's CNI plugin
//! connects the namespace, called as a container runtime calls it. There are no containers: the command sees this
//! machine's files and users.

use std::ffi::OsString;
use std::io::Write;
use std::net::IpAddr;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use kube::runtime::watcher::Event;
use kube::{Api, ResourceExt};
use litek8s_client::transport::http1_client;
use litek8s_client::{Selector, watcher};
use litek8s_daemon::eprintln;
use litek8s_dev::PodOptions;
use litek8s_kernel::Netns;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::state::Directory;
use crate::{Member, Topology, down, faults, network, ready};

/// The annotation that tells the node's kubelet to leave a pod alone.
const EXTERNAL_RUNTIME: &str = "litek8s.dev/external-runtime";
/// How long to wait for a node that has no pod network yet.
const PATIENCE: Duration = Duration::from_secs(30);
/// The pause between two calls of the plugin.
const PAUSE: Duration = Duration::from_millis(200);
/// CNI's codes for temporary errors: "try again later" and "plugin not available".
const PASSING: [u64; 2] = [11, 50];
/// How long a command may take to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(5);
/// What precedes the addresses in the line that reports a started pod.
const BEFORE_ADDRESSES: &str = " at ";

/// Runs the pod until its command ends, the Pod is deleted, or `stop` is cancelled, and then removes everything of it.
/// Returns the command's exit code, or 0 if it was told to end.
pub(crate) async fn run(options: &PodOptions, stop: CancellationToken) -> Result<i32> {
    let (directory, state) = faults::load(&options.cluster.name)?;
    let topology = state.topology();
    let PodOptions { node, pod: name, .. } = options;
    ensure!(topology.agents().contains(node), "{node} is not a node of cluster {}", topology.name());
    let pods = Api::<Pod>::default_namespaced(http1_client(ready::config(&directory.kubeconfig()).await?)?);
    let member = Member::Pod(name.clone());
    let netns = topology.namespace(&member);
    drop(Netns::create(&netns).with_context(|| format!("is there a pod {name} already?"))?);
    let place = Place { topology, directory, node: node.clone(), member, netns };
    let ran = match pods.create(&PostParams::default(), &object(options, &place.topology)?).await {
        Ok(pod) => {
            let ran = place.run(&pods, &pod, &options.command, stop).await;
            // Whoever deletes a Pod waits until its node confirms the deletion.
            let gone = pods.delete(name, &DeleteParams::default().grace_period(0)).await;
            match gone {
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                Err(error) => eprintln!("litek8s: failed to delete the Pod {name}: {error}"),
                Ok(_) => {}
            }
            ran
        }
        Err(kube::Error::Api(refused)) => Err(anyhow!("{}", refused.message)),
        Err(error) => Err(error).with_context(|| format!("failed to create the Pod {name}")),
    };
    down::remove_namespace(&place.netns)?;
    ran
}

/// The node and the namespace of a pod.
struct Place {
    topology: Topology,
    directory: Directory,
    node: Member,
    member: Member,
    /// The name of the pod's network namespace.
    netns: String,
}

impl Place {
    async fn run(
        &self,
        pods: &Api<Pod>,
        pod: &Pod,
        command: &[OsString],
        stop: CancellationToken,
    ) -> Result<i32> {
        let container = pod.uid().context("the Pod has no UID")?;
        let ran = match self.connect(&container).await {
            Ok(network) => self.run_connected(pods, pod, &network, command, stop).await,
            Err(error) => Err(error),
        };
        let (_, disconnected) = self
            .plugin("DEL", &container)
            .with_context(|| format!("disconnect the pod: is {} gone?", self.node))?;
        ensure!(disconnected.is_null(), "failed to remove the pod's network: {disconnected}");
        ran
    }

    /// Calls the plugin until it succeeds, and returns its output.
    async fn connect(&self, container: &str) -> Result<Value> {
        let end = Instant::now() + PATIENCE;
        loop {
            let (connected, printed) = self.plugin("ADD", container)?;
            if connected {
                return Ok(printed);
            }
            let passes = printed["code"].as_u64().is_some_and(|code| PASSING.contains(&code));
            if !passes || Instant::now() > end {
                let text = |key: &str| printed[key].as_str().unwrap_or_default().to_owned();
                bail!("{}: {} {}", self.node, text("msg"), text("details"));
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Calls the plugin in the node's namespace. Returns whether it succeeded, and its output.
    fn plugin(&self, verb: &str, container: &str) -> Result<(bool, Value)> {
        let socket = self.directory.node_data(&self.node.to_string()).join("cni.sock");
        let configuration =
            json!({"cniVersion": "1.1.0", "name": "litek8s", "type": "litek8s-cni", "socket": socket});
        let mut command = network::open(&self.topology, &self.node)?.command(std::env::current_exe()?)?;
        command.arg("cni").envs([
            ("CNI_COMMAND", verb),
            ("CNI_CONTAINERID", container),
            ("CNI_NETNS", &format!("/run/netns/{}", self.netns)),
            ("CNI_IFNAME", "eth0"),
        ]);
        if let Member::Pod(name) = &self.member {
            command.env(
                "CNI_ARGS",
                format!("K8S_POD_NAMESPACE=default;K8S_POD_NAME={name};K8S_POD_UID={container}"),
            );
        }
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            stdin.write_all(configuration.to_string().as_bytes())?;
        }
        let output = child.wait_with_output()?;
        let printed =
            if output.stdout.is_empty() { Value::Null } else { serde_json::from_slice(&output.stdout)? };
        Ok((output.status.success(), printed))
    }

    async fn run_connected(
        &self,
        pods: &Api<Pod>,
        pod: &Pod,
        network: &Value,
        command: &[OsString],
        stop: CancellationToken,
    ) -> Result<i32> {
        let (program, arguments) = command.split_first().context("no command given")?;
        let mut command = network::open(&self.topology, &self.member)?.command(program)?;
        command.args(arguments);
        let mut child = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("run {}", program.display()))?;
        let addresses = addresses(network);
        let status = Patch::Merge(json!({"status": self.running(pod, &addresses)}));
        pods.patch_status(&pod.name_any(), &PatchParams::default(), &status).await?;
        let name = pod.name_any();
        eprintln!("{}", started_line(&name, &self.node, &addresses));
        tokio::select! {
            ended = child.wait() => return Ok(code(ended?)),
            () = stop.cancelled() => {}
            () = deleted(pods, &name) => {}
        }
        if let Some(pid) = child.id().and_then(|pid| i32::try_from(pid).ok()) {
            let _ =
                nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGTERM);
        }
        if tokio::time::timeout(GRACE, child.wait()).await.is_err() {
            child.kill().await?;
        }
        Ok(0)
    }

    /// The status that a kubelet reports for a running pod.
    fn running(&self, pod: &Pod, addresses: &[String]) -> Value {
        let now = Timestamp::now().to_string();
        let condition = |kind| json!({"type": kind, "status": "True", "lastTransitionTime": now});
        let kinds = ["PodScheduled", "Initialized", "ContainersReady", "Ready"];
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers).map(|container| {
            json!({"name": container.name, "image": container.image, "imageID": "", "ready": true, "started": true,
                "restartCount": 0, "state": {"running": {"startedAt": now}}})
        });
        json!({
            "phase": "Running",
            "startTime": now,
            "hostIP": self.topology.reached_at(&self.node).first(),
            "podIP": addresses.first(),
            "podIPs": addresses.iter().map(|address| json!({"ip": address})).collect::<Vec<_>>(),
            "conditions": kinds.map(condition),
            "containerStatuses": containers.collect::<Vec<_>>(),
        })
    }
}

/// The exit code as a shell reports it, also for a command that was killed by a signal.
fn code(ended: ExitStatus) -> i32 {
    ended.code().or_else(|| ended.signal().map(|signal| 128 + signal)).unwrap_or(1)
}

/// Waits until the Pod is deleted. While the API is unreachable, it counts as existing.
async fn deleted(pods: &Api<Pod>, name: &str) {
    let selector = Selector::named(name).in_namespace(pods.namespace().unwrap_or_default());
    let mut events = watcher::<Pod, _>(pods.clone().into_client(), selector, |_| None).boxed();
    let mut exists = false;
    while let Some(event) = events.next().await {
        match event {
            Event::Init => exists = false,
            Event::InitApply(pod) | Event::Apply(pod) if pod.metadata.deletion_timestamp.is_none() => {
                exists = true;
            }
            Event::InitDone if exists => {}
            Event::InitApply(_) | Event::InitDone | Event::Apply(_) | Event::Delete(_) => return,
        }
    }
}

/// The addresses in the plugin's result, without their prefix lengths.
fn addresses(network: &Value) -> Vec<String> {
    let ips = network["ips"].as_array().into_iter().flatten();
    let addresses = ips.filter_map(|ip| ip["address"].as_str()?.split('/').next());
    addresses.map(str::to_owned).collect()
}

fn object(options: &PodOptions, topology: &Topology) -> Result<Pod> {
    let command: Vec<_> = options.command.iter().map(|word| word.to_string_lossy()).collect();
    let labels: serde_json::Map<String, Value> =
        options.labels.iter().map(|(key, value)| (key.clone(), json!(value))).collect();
    Ok(litek8s_codec::decode_value(&json!({
        "metadata": {"name": options.pod, "labels": labels, "annotations": {EXTERNAL_RUNTIME: "true"}},
        "spec": {
            "nodeName": topology.node_name(&options.node),
            "automountServiceAccountToken": false,
            "containers": [{"name": "main", "image": "this-machine", "command": command}],
        },
    }))?)
}

/// The line that `dev pod run` prints once the pod has its network.
fn started_line(name: &str, node: &Member, addresses: &[String]) -> String {
    format!("pod {name} runs on {node}{BEFORE_ADDRESSES}{}", addresses.join(" and "))
}

/// The pod's first address, if this is the line that reports its start.
pub(crate) fn started_address(line: &str) -> Option<IpAddr> {
    line.rsplit_once(BEFORE_ADDRESSES)?.1.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_address_is_read_back_from_the_line_of_a_started_pod() {
        let node: Member = "node-1".parse().unwrap();
        let line = started_line("at", &node, &["10.42.1.2".to_owned(), "fd42::2".to_owned()]);
        assert_eq!(started_address(&line), Some(IpAddr::from([10, 42, 1, 2])));
        assert_eq!(started_address("failed to reach 10.42.1.2"), None);
    }
}
