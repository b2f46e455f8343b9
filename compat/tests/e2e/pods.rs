//! Pods on a node: started by command line, and connected by the CNI plugin as container runtimes call it.

use std::io::Write;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Lab, Member, Role, RunningPod};
use serde_json::{Value, json};

const NODE: Member = Member::Node(1);

/// The remaining state of pods on the node.
fn left(cluster: &Cluster) -> Result<String> {
    cluster.run(&NODE, &["sh", "-c", "ip -o link | grep -o 'litek8s[-0-9]*[0-9]' || true"])
}

#[tokio::test]
async fn pods_run_by_command_line_talk_at_their_addresses() -> Result<()> {
    let cluster = Cluster::up("podrun", 1).await?;
    let [web, client] = ["web", "client"].map(|name| RunningPod::start(&cluster.lab, &NODE, name));
    let (web, client) = (web?, client?);
    let address = web.address;
    let ask = |path: &str| {
        eventually("an answer", || cluster.ask(&client.member, &format!("http://{address}{path}"), None))
    };
    ensure!(ask("/")? == "web");
    ensure!(ask("/client")? == client.address.to_string(), "a pod sees the address of who asks");
    let status =
        cluster.kubectl.ok(&["get", "pod", "client", "-o", "jsonpath={.status.phase} {.status.podIP}"])?;
    ensure!(status == format!("Running {}", client.address), "{status}");
    ensure!(cluster.answer(&NODE, &format!("http://{address}/"))? == "web");

    // Hosts outside do not know the pods' addresses, so pods leave with the node's address.
    let _outside = cluster.responder(&Member::Outside, 8080)?;
    ensure!(cluster.answer(&client.member, "http://192.0.2.254:8080/client")? == "192.0.2.1");

    // A pod that connects to a Service may be its own endpoint. These rules replace kube-proxy, and forward the
    // Service's address to the pod.
    let proxy = format!(
        "table ip proxy {{
            chain services {{ type nat hook prerouting priority -100; ip daddr 10.43.7.7 dnat to {address}; }}
            chain hairpin {{ type nat hook postrouting priority 100; ip saddr {address} ip daddr {address} masquerade; }}
        }}"
    );
    cluster.run(&NODE, &["nft", &proxy])?;
    ensure!(eventually("itself", || cluster.ask(&web.member, "http://10.43.7.7/", None))? == "web");

    // Some firewalls flush the whole rule set when they are reloaded.
    cluster.run(&NODE, &["nft", "flush", "ruleset"])?;
    eventually("the node's address outside", || {
        let seen = cluster.ask(&client.member, "http://192.0.2.254:8080/client", None)?;
        ensure!(seen == "192.0.2.1", "{seen}");
        Ok(())
    })?;

    // The Pod objects are complete, so controllers create endpoints for them.
    cluster.kubectl.ok(&["expose", "pod", "web", "--port", "80"])?;
    eventually("an endpoint", || {
        let slices = cluster.kubectl.ok(&["get", "endpointslices", "-o", "yaml"])?;
        ensure!(slices.contains(&format!("- {address}\n")) && slices.contains("ready: true"), "{slices}");
        Ok(())
    })?;

    // The exit code is that of the command, a second pod with the same name is refused, and running pods are not
    // disturbed.
    let run = |name: &str, line: &[&str]| -> Result<(Option<i32>, String)> {
        let mut command = Command::new(cluster.program());
        command.args(["dev", "pod", "run", "--name", "podrun", "node-1", name, "--"]).args(line);
        let output = command.output()?;
        Ok((output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned()))
    };
    ensure!(run("seven", &["sh", "-c", "exit 7"])?.0 == Some(7));
    let (code, complaint) = run("web", &["true"])?;
    ensure!(code == Some(1) && complaint.contains("is there a pod web already"), "{complaint}");
    ensure!(ask("/")? == "web");

    // When a Pod object is deleted, its command ends; when the command is stopped, the object is deleted.
    cluster.kubectl.ok(&["delete", "pod", "web", "--timeout=20s"])?;
    web.stop()?;
    client.stop()?;
    let pods = cluster.kubectl.ok(&["get", "pods", "-o", "name"])?;
    ensure!(pods.is_empty(), "{pods}");
    ensure!(left(&cluster)?.trim() == "litek8s0", "{}", left(&cluster)?);
    cluster.passed()
}

#[tokio::test]
async fn packets_for_an_ended_pod_reach_neither_other_pods_nor_the_router() -> Result<()> {
    let cluster = Cluster::up("podended", 1).await?;
    let [web, other] = ["web", "other"].map(|name| RunningPod::start(&cluster.lab, &NODE, name));
    let (web, other) = (web?, other?);
    let address = web.address.to_string();
    ensure!(cluster.answer(&NODE, &format!("http://{address}/"))? == "web");
    let neighbour = || cluster.run(&NODE, &["ip", "neighbour", "show", &address]);
    ensure!(neighbour()?.contains("lladdr"));
    web.stop()?;
    ensure!(!neighbour()?.contains("lladdr"), "the node still sends to the pod");

    let is_routed_to_bridge = || {
        let route = cluster.run(&NODE, &["ip", "route", "get", &address])?;
        ensure!(route.contains("dev litek8s0"), "{route}");
        Ok(())
    };
    other.stop()?;
    is_routed_to_bridge()?;

    // The next pod finds the bridge, and gets its tables again.
    let (next, _outside) =
        (RunningPod::start(&cluster.lab, &NODE, "next")?, cluster.responder(&Member::Outside, 8080)?);
    ensure!(cluster.answer(&next.member, "http://192.0.2.254:8080/client")? == "192.0.2.1");
    next.stop()?;

    cluster.lab.reboot(&NODE).await?;
    eventually("the route after a boot", is_routed_to_bridge)?;

    // Another node gets the network.
    let all = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "all"}, "spec": {"podCIDR": "10.42.0.0/16"}});
    cluster.kubectl.apply(&all.to_string())?;
    cluster.kubectl.ok(&["delete", "node", "node-1"])?;
    cluster.let_rejoin(&NODE)?;
    eventually("the bridge's removal", || {
        ensure!(left(&cluster)?.is_empty());
        Ok(())
    })?;
    cluster.passed()
}

#[tokio::test]
async fn running_pods_stay_guarded_while_the_cni_socket_is_blocked() -> Result<()> {
    let cluster = Cluster::up("podguard", 1).await?;
    let web = RunningPod::start(&cluster.lab, &NODE, "web")?;
    let has_address = |family: &str| {
        let table = cluster.run(&NODE, &["nft", "list", "table", family, "litek8s-policy"])?;
        ensure!(table.contains(&web.address.to_string()), "{table}");
        Ok(())
    };
    has_address("netdev")?;

    cluster.lab.kill(Role::Agent, &NODE)?;
    let socket = cluster.lab.state_dir(&NODE).join("cni.sock");
    std::fs::remove_file(&socket)?;
    std::fs::create_dir(&socket)?;
    cluster.lab.revive().await?;
    let policy = json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"name": "deny"}, "spec": {"podSelector": {}}});
    cluster.kubectl.apply(&policy.to_string())?;
    eventually("the new policy in the kernel", || has_address("inet"))?;
    has_address("netdev").context("the pod can forge its source address")?;

    std::fs::remove_dir(&socket)?;
    eventually("the socket", || Ok(UnixStream::connect(&socket)?))?;
    web.stop()?;
    cluster.passed()
}

/// The plugin under its proper name, and a container's network namespace.
struct Runtime<'a> {
    lab: &'a Lab,
    plugin: PathBuf,
    configuration: Value,
    netns: String,
}

impl Runtime<'_> {
    /// Calls the plugin. Returns whether it succeeded, and its output, which for a failure is the error.
    fn call(&self, command: &str, container: &str, more: Value) -> Result<(bool, Value)> {
        let mut configuration = self.configuration.clone();
        for (key, value) in more.as_object().into_iter().flatten() {
            configuration[key] = value.clone();
        }
        let mut plugin = self.lab.namespace(&NODE)?.command(&self.plugin)?;
        plugin.env_clear().envs([
            ("CNI_COMMAND", command),
            ("CNI_CONTAINERID", container),
            ("CNI_IFNAME", "eth0"),
        ]);
        plugin.env("CNI_NETNS", &self.netns).env("CNI_PATH", self.plugin.parent().unwrap_or(Path::new("/")));
        let mut child = plugin.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        child.stdin.take().context("no stdin")?.write_all(configuration.to_string().as_bytes())?;
        let output = child.wait_with_output()?;
        let printed =
            if output.stdout.is_empty() { Value::Null } else { serde_json::from_slice(&output.stdout)? };
        Ok((output.status.success(), printed))
    }

    fn done(&self, command: &str, container: &str, more: Value) -> Result<Value> {
        match self.call(command, container, more)? {
            (true, printed) => Ok(printed),
            (false, failure) => bail!("{command} {container}: {failure}"),
        }
    }

    fn refused(&self, command: &str, container: &str, more: Value) -> Result<u64> {
        match self.call(command, container, more)? {
            (true, printed) => bail!("{command} {container} was done: {printed}"),
            (false, failure) => failure["code"].as_u64().with_context(|| failure.to_string()),
        }
    }
}

fn first_address(result: &Value) -> String {
    result["ips"][0]["address"].as_str().unwrap_or_default().to_owned()
}

#[tokio::test]
async fn the_network_plugin_speaks_cni() -> Result<()> {
    let cluster = Cluster::up("podcni", 1).await?;
    // The namespaces that a container runtime creates before it calls a plugin. They are removed together with the
    // cluster.
    let names = ["litek8s-podcni-pod-one", "litek8s-podcni-pod-two"];
    for name in names {
        ensure!(Command::new("ip").args(["netns", "add", name]).status()?.success(), "{name}");
    }
    let directory = tempfile::tempdir()?;
    let plugin = directory.path().join("litek8s-cni");
    std::os::unix::fs::symlink(cluster.program(), &plugin)?;
    let socket = cluster.lab.state_dir(&NODE).join("cni.sock");
    let configuration =
        json!({"cniVersion": "1.1.0", "name": "pods", "type": "litek8s-cni", "socket": socket});
    let runtime = |netns: &str| Runtime {
        lab: &cluster.lab,
        plugin: plugin.clone(),
        configuration: configuration.clone(),
        netns: format!("/run/netns/{netns}"),
    };
    let (first, second) = (runtime(names[0]), runtime(names[1]));
    let none = || json!({});
    eventually("the plugin to be ready", || first.done("STATUS", "", none()))?;

    let added = first.done("ADD", "a", none())?;
    let other = second.done("ADD", "b", none())?;
    ensure!(added["interfaces"][1]["sandbox"] == format!("/run/netns/{}", names[0]), "{added}");
    ensure!(first_address(&added) != first_address(&other), "{added} {other}");
    let gateway = added["ips"][0]["gateway"].as_str().context("no gateway")?;
    cluster.run(&Member::Pod("one".to_owned()), &["ping", "-c1", "-w10", gateway])?;

    // A connected interface is not connected again, and namespaces that do not belong to a container are left alone.
    ensure!(first.refused("ADD", "a", none())? == 4);
    ensure!(first.refused("ADD", "c", none())? == 4, "its interface is there");
    ensure!(runtime("nonexistent").refused("ADD", "c", none())? == 4);
    ensure!(Runtime { netns: "/etc/hostname".to_owned(), ..runtime("") }.refused("ADD", "c", none())? == 4);
    let own = cluster.lab.topology().namespace(&NODE);
    ensure!(runtime(&own).refused("ADD", "c", none())? == 4, "the node's own namespace");

    // While the agent is dead, the plugin reports a temporary error. The next agent knows the existing pods, and does
    // not assign their addresses to others.
    let previous = || json!({"prevResult": added.clone()});
    first.done("CHECK", "a", previous())?;
    cluster.lab.kill(Role::Agent, &NODE)?;
    ensure!(first.refused("CHECK", "a", previous())? == 11 && first.refused("STATUS", "", none())? == 50);
    cluster.lab.revive().await?;
    eventually("the next agent", || first.done("CHECK", "a", previous()))?;
    ensure!(first.refused("CHECK", "b", previous())? == 100, "an address of another pod");
    ensure!(first.refused("CHECK", "x", previous())? == 3);
    cluster
        .run(&Member::Pod("one".to_owned()), &["ip", "addr", "del", &first_address(&added), "dev", "eth0"])?;
    ensure!(first.refused("CHECK", "a", previous())? == 100);

    // Garbage collection disconnects every interface that the request does not list.
    second.done("GC", "", json!({"cni.dev/valid-attachments": [{"containerID": "b", "ifname": "eth0"}]}))?;
    ensure!(first.refused("CHECK", "a", previous())? == 3);
    second.done("CHECK", "b", json!({"prevResult": other}))?;
    for _ in 0..2 {
        second.done("DEL", "b", none())?;
        first.done("DEL", "a", none())?;
    }
    ensure!(left(&cluster)?.trim() == "litek8s0", "{}", left(&cluster)?);
    let tables = cluster.run(&NODE, &["nft", "list", "tables"])?;
    ensure!(!tables.contains("litek8s-pods"), "{tables}");
    let again = first.done("ADD", "a", json!({"cniVersion": "1.0.0"}))?;
    ensure!(first_address(&again) != first_address(&added), "an address rests before it is given again");

    // The network of a deleted Node may go to another, so no further pod gets an address of it. The agent registers
    // anew, and finds all networks taken.
    let all = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "all"}, "spec": {"podCIDR": "10.42.0.0/16"}});
    cluster.kubectl.apply(&all.to_string())?;
    cluster.kubectl.ok(&["delete", "node", "node-1"])?;
    cluster.let_rejoin(&NODE)?;
    eventually("the plugin to have no network", || first.refused("STATUS", "", none()))?;
    ensure!(second.refused("ADD", "b", none())? == 50);
    first.done("DEL", "a", none())?;
    ensure!(left(&cluster)?.is_empty(), "{}", left(&cluster)?);
    cluster.passed()
}
