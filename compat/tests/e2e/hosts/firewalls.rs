//! `--manage-firewall` beside Debian's iptables, nft, ufw and firewalld, judged by packets.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, eventually, tool, within};
use litek8s_lab::{Member, Role, Runtime};

use super::{NODE, on_node};
use crate::forwarding::make_router;

const MANAGED: &str = "--manage-firewall true --open-port 9001/tcp";
/// The last flag has no effect, but units of 0.4.0 may have it.
const OF_0_4_0: &str = "--manage-firewall true --open-port 9001/tcp --strict-firewall false";
const TIMEOUT: Duration = Duration::from_secs(90);

struct Machine {
    _outside: Background,
    cluster: Cluster,
    files: tempfile::TempDir,
    /// Defines the functions of firewalls.sh, and mounts the packages.
    preamble: String,
}

impl Machine {
    async fn up(name: &str) -> Result<Self> {
        Self::among(name, 1).await
    }

    async fn among(name: &str, nodes: u8) -> Result<Self> {
        let (files, packages) = (tempfile::tempdir()?, tool("firewalls")?);
        let functions = files.path().join("firewalls.sh");
        fs::write(&functions, include_str!("firewalls.sh"))?;
        let preamble = format!(". {functions:?}; mount_packages {packages:?}");
        let cluster = Cluster::with_pods(name, nodes, Runtime::Auto, &["busybox"]).await?;
        make_router(&cluster, &NODE).await?;
        cluster.kubectl.apply(include_str!("web.yaml"))?;
        cluster.run(&Member::Outside, &["ip", "route", "replace", "10.42.0.0/16", "via", "192.0.2.1"])?;
        let machine = Self { _outside: cluster.responder(&Member::Outside, 8080)?, cluster, files, preamble };
        machine.await_traffic()?;
        // Without a firewall, all that is to be closed answers.
        for url in machine.closed_urls()? {
            machine.cluster.answer(&Member::Outside, &url)?;
        }
        Ok(machine)
    }

    fn run(&self, script: &str) -> Result<String> {
        on_node(&self.cluster, &format!("{}; {script}", self.preamble))
    }

    fn stop_agent(&self) -> Result<()> {
        let agent = self.cluster.lab.process(Role::Agent, &NODE)?;
        self.cluster.lab.kill(Role::Agent, &NODE)?;
        eventually("the agent to end", || (!agent.alive()).then_some(()).context("it runs"))
    }

    /// The flags hold after a reboot too.
    async fn restart_agent(&self, flags: &str) -> Result<()> {
        self.stop_agent()?;
        let (script, program) = (self.files.path().join("agent"), self.cluster.program());
        fs::write(&script, format!("#!/bin/sh -e\n{}\nexec {program:?} \"$@\" {flags}\n", self.preamble))?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
        self.cluster.lab.set_agent_program(&NODE, Some(&script))?;
        self.cluster.lab.revive().await?;
        self.cluster.await_agent(&NODE)
    }

    fn clean_up(&self) -> Result<()> {
        self.stop_agent()?;
        let (program, state_dir) = (self.cluster.program(), self.cluster.lab.state_dir(&NODE));
        let rules = self
            .run(&format!("{program:?} agent --cleanup --state-dir {state_dir:?} >&2; nft list ruleset"))?;
        ensure!(!["LITEK8S", "litek8s0", "litek8s-"].iter().any(|ours| rules.contains(ours)), "{rules}");
        Ok(())
    }

    fn await_traffic(&self) -> Result<()> {
        within(TIMEOUT, "the traffic of pods and Services", || {
            for (port, name) in [(8080, "web"), (8081, "web"), (8082, "host"), (9001, "host")] {
                ensure!(
                    self.cluster.ask(&Member::Outside, &format!("http://192.0.2.1:{port}/"), None)? == name
                );
            }
            ensure!(self.cluster.ask(&NODE, "http://192.0.2.1:8080/", None)? == "web");
            let fetch = "timeout 5 nslookup -type=a web.default.svc.cluster.local && for to in 192.0.2.254:8080 \
                         192.0.2.1:8082; do timeout 5 wget -Y off -qO- http://$to/ || exit 1; done";
            self.cluster.pod("web").shell(fetch).map(drop)
        })
    }

    /// A pod's own address, a port of the machine, one that a pod there declares, and a port that another program translates.
    fn closed_urls(&self) -> Result<[String; 4]> {
        self.run("foreign_dnat")?;
        let pod = self.cluster.kubectl.ok(&["get", "pod", "web", "-o", "jsonpath={.status.podIP}"])?;
        Ok([(pod.trim(), 80), ("192.0.2.1", 9000), ("192.0.2.1", 9002), ("192.0.2.1", 7000)]
            .map(|(ip, port)| format!("http://{ip}:{port}/")))
    }

    fn passes_all_but(&self, closed: &[String]) -> Result<()> {
        self.await_traffic()?;
        for url in closed {
            ensure!(self.cluster.ask(&Member::Outside, url, None).is_err(), "{url} is open");
        }
        Ok(())
    }

    fn passes_only_ours(&self) -> Result<()> {
        self.passes_all_but(&self.closed_urls()?)
    }

    /// Waits until a pod reaches a port of the machine, or until it does not.
    fn await_port_for_pods(&self, port: u16, is_open: bool) -> Result<()> {
        let fetch = format!("timeout 5 wget -Y off -qO- http://192.0.2.1:{port}/ || echo closed");
        self.cluster.pod("web").await_output(&fetch, if is_open { "host\n" } else { "closed\n" })
    }

    /// The pod also reaches the API and the kubelet, and the node the pod.
    fn passes_only_the_clusters_ports(&self) -> Result<()> {
        self.await_traffic()?;
        self.await_port_for_pods(9002, true)?;
        self.cluster
            .pod("web")
            .shell("timeout 5 nc 10.43.0.1 443 </dev/null && timeout 5 nc 192.0.2.1 10250 </dev/null")?;
        let pod = self.cluster.pod("web").get("{.status.podIP}")?;
        ensure!(self.cluster.ask(&NODE, &format!("http://{pod}/"), None)? == "web");
        self.await_port_for_pods(9000, false)
    }

    fn doctor(&self) -> Result<String> {
        let mut doctor = Command::new(self.cluster.program());
        let output = doctor.arg("doctor").env("KUBECONFIG", self.cluster.lab.kubeconfig()).output()?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Applies the advice in the Node's condition with `apply`, which gets its commands and rules in order. Pods then
    /// reach the network, the API and the kubelet, and no other port of the machine.
    fn follow_advice(&self, apply: impl Fn(&[&str]) -> String) -> Result<()> {
        let advice = eventually("the advice", || {
            self.cluster
                .pod("web")
                .shell("for _ in 1 2 3; do nc -w1 192.0.2.254 8080 </dev/null; done; true")?;
            let path = "{.status.conditions[?(@.reason=='ForwardingDropped')].message}";
            let message = self.cluster.api().value(&["node", "node-1"], path)?;
            ensure!(!message.is_empty(), "no drops are reported");
            Ok(message)
        })?;
        let script = self.files.path().join("advice");
        fs::write(&script, apply(&Vec::from_iter(advice.split('`').skip(1).step_by(2))))?;
        self.run(&format!("bash -e {script:?}"))?;
        let reach = "timeout 5 nslookup -type=a web.default.svc.cluster.local && timeout 5 ping -c1 192.0.2.1 && \
                     for to in '192.0.2.254 8080' '10.43.0.1 443' '192.0.2.1 8082' '192.0.2.1 10250'; do \
                     timeout 5 nc $to </dev/null || exit 1; done";
        within(TIMEOUT, "what pods need", || self.cluster.pod("web").shell(reach))?;
        self.await_port_for_pods(9000, false)
    }

    /// `load` starts a firewall that passes pods only on the bridge, and closes port 9000 only there. Its rules apply to
    /// the running pod and to a new one. After `fix`, a new pod has its own link again.
    fn obeys_rules_for_the_bridge(&self, load: &str, fix: &str) -> Result<()> {
        let (cluster, web) = (&self.cluster, || self.cluster.pod("web"));
        let await_ports = |count: u8| {
            let check = format!("[ $(ip -o link show master litek8s0 | wc -l) = {count} ]");
            within(TIMEOUT, "the ports of the bridge", || self.run(&check))
        };
        let rules_apply = |ports: u8| {
            await_ports(ports)?;
            let reach = "timeout 5 nslookup -type=a web.default.svc.cluster.local && timeout 5 nc 192.0.2.254 8080 </dev/null";
            within(TIMEOUT, "the pod's traffic", || web().shell(reach))?;
            self.await_port_for_pods(9001, true)?;
            self.await_port_for_pods(9000, false)
        };
        let replace_pod = || {
            cluster.kubectl.ok(&["delete", "pod", "web", "--grace-period=1"])?;
            cluster.kubectl.apply(include_str!("web.yaml"))?;
            web().await_output("echo runs", "runs\n")
        };
        await_ports(0)?;
        web().shell(
            "mkfifo /w/request; (cat /w/request | nc 192.0.2.1 9001 >/w/answer) >/dev/null 2>&1 </dev/null &",
        )?;
        eventually("an open connection", || self.run("ss -Htn state established sport 9001 | grep 10.42."))?;
        self.run(load)?;
        await_ports(1)?;
        web().shell("printf 'GET / HTTP/1.0\\r\\n\\r\\n' >/w/request")?;
        web().await_output("tail -n1 /w/answer", "host\n").context("the open connection")?;
        rules_apply(1).context("a running pod")?;
        replace_pod()?;
        rules_apply(1).context("a new pod")?;
        let said = self.doctor()?;
        ensure!(said.contains("PodsOnBridge") && said.contains("names litek8s0"), "{said}");

        self.run(fix)?;
        eventually("the warning to end", || {
            let path = "{.status.conditions[?(@.type=='litek8s.dev/PodsOnBridge')].reason}";
            let reason = cluster.api().value(&["node", "node-1"], path)?;
            ensure!(reason == "OwnLinks", "{reason}");
            Ok(())
        })?;
        replace_pod()?;
        rules_apply(0).context("after the fix")
    }

    /// Switching the flag off restores what `list` has printed `before`.
    async fn switch_off(&self, list: &str, before: &str) -> Result<()> {
        self.restart_agent("").await?;
        eventually("the host's own rules", || {
            let after = self.run(list)?;
            ensure!(after == before, "{before}\nbecame\n{after}");
            Ok(())
        })
    }
}

#[tokio::test]
async fn iptables_and_nftables_pass_pods_and_services_and_nothing_else() -> Result<()> {
    let machine = Machine::up("filter").await?;
    machine.obeys_rules_for_the_bridge("admit_with_nftables litek8s0", "admit_with_nftables 'litek8s*'")?;
    machine.run("nft delete table inet owner")?;
    let before = machine.run("load_iptables iptables-nft; list_iptables iptables-nft")?;
    let said = machine.doctor()?;
    ensure!(
        said.contains("ClusterIPFails")
            && said.contains("but not a pod")
            && said.contains("--manage-firewall"),
        "{said}"
    );
    machine.follow_advice(|parts| parts[0].to_owned()).context("iptables")?;
    machine.run("load_iptables iptables-nft")?;

    machine.restart_agent(MANAGED).await?;
    machine.passes_only_ours()?;
    let said = machine.doctor()?;
    ensure!(said.contains("1 of 1 probes") && !said.contains("but not a pod"), "{said}");
    eventually("the probes' link to go", || machine.run("[ $(ip -o link | grep -c ' litek8s-[0-9]') = 1 ]"))?;
    machine.run("load_iptables iptables-nft")?;
    machine.await_traffic()?;
    ensure!(machine.run("list_iptables iptables-nft")?.matches("-j LITEK8S").count() == 2);
    machine.passes_only_the_clusters_ports()?;
    machine.switch_off("list_iptables iptables-nft", &before).await?;

    machine.run("load_nftables; nft flush chain inet filter output; nft 'chain inet filter output { policy accept; }'")?;
    let insert = |chain: &str, rules: &str| {
        String::from_iter(
            rules.split(';').map(|rule| format!("nft 'insert rule inet filter {chain} {rule}'\n")),
        )
    };
    machine
        .follow_advice(|parts| insert("input", parts[1]) + &insert("forward", parts[2]))
        .context("nftables")?;

    let before = machine.run("load_nftables; nft list table inet filter")?;
    machine.restart_agent(OF_0_4_0).await?;
    machine.await_traffic()?;
    machine.run("load_nftables")?;
    machine.passes_only_ours()?;
    machine.passes_only_the_clusters_ports()?;
    machine.clean_up()?;
    ensure!(machine.run("nft list table inet filter")? == before);
    machine.cluster.passed()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn ufw_and_legacy_iptables_are_handled_across_reloads_and_a_reboot() -> Result<()> {
        let machine = Machine::up("ufw").await?;
        let list = "list_iptables iptables; list_iptables ip6tables";
        let before = machine.run(&format!("start_ufw >&2; {list}"))?;
        machine.restart_agent(MANAGED).await?;
        machine.passes_only_ours()?;
        machine.passes_only_the_clusters_ports()?;
        machine.run("ip6tables -C FORWARD -j LITEK8S-FORWARD; ufw reload")?;
        machine.passes_only_ours()?;
        machine.cluster.lab.reboot(&NODE).await?;
        machine.cluster.await_agent(&NODE)?;
        machine.run("/lib/ufw/ufw-init start")?;
        machine.passes_only_ours()?;
        machine.switch_off(list, &before).await?;

        let before =
            machine.run("ufw disable >&2; load_iptables iptables-legacy; list_iptables iptables-legacy")?;
        machine.restart_agent(MANAGED).await?;
        machine.await_traffic()?;
        machine.run("load_iptables iptables-legacy")?;
        machine.passes_only_ours()?;
        machine.clean_up()?;
        ensure!(machine.run("list_iptables iptables-legacy")? == before);
        machine.cluster.passed()
    }

    #[tokio::test]
    async fn every_firewall_that_names_the_bridge_still_applies_to_pods() -> Result<()> {
        let machine = Machine::up("bridged").await?;
        for program in ["iptables-nft", "iptables-legacy"] {
            let [load, fix] =
                ["litek8s0", "litek8s+"].map(|link| format!("admit_with_iptables {program} {link}"));
            machine.obeys_rules_for_the_bridge(&load, &fix).context(program)?;
            machine.run(&format!("{program} -P FORWARD ACCEPT; {program} -F"))?;
        }
        let (load, fix) = ("start_ufw >&2; admit_with_ufw '' litek8s0", "admit_with_ufw '' litek8s+");
        let fix = format!("{fix}; admit_with_ufw delete litek8s0");
        machine.obeys_rules_for_the_bridge(load, &fix).context("ufw")?;
        machine.run("ufw disable")?;
        let load = "start_firewalld; admit_with_firewalld litek8s0 litek8s-wg litek8s-dns";
        machine.obeys_rules_for_the_bridge(load, "admit_with_firewalld litek8s+").context("firewalld")?;
        machine.cluster.passed()
    }

    #[tokio::test]
    async fn a_server_reaches_ssh_through_the_mesh_if_the_owner_allows_ssh_from_the_lan() -> Result<()> {
        let machine = Machine::among("sshd", 2).await?;
        let (cluster, other) = (&machine.cluster, Member::Node(2));
        let _sshd = cluster.responder(&NODE, 22)?;
        let address = cluster.api().value(&["node", "node-1"], "{.spec.podCIDR}")?.replace(".0/24", ".1");
        let url = format!("http://{address}:22/");
        let await_ssh = |is_open: bool| {
            within(TIMEOUT, "SSH to open or close", || {
                cluster.run(&other, &["ping", "-c1", "-W1", &address]).context("the mesh is down")?;
                ensure!(cluster.ask(&other, &url, None).is_ok() == is_open, "it has not");
                Ok(())
            })
        };
        let set_role = |role: &str| {
            let label = format!("node-role.kubernetes.io/control-plane{role}");
            cluster.kubectl.ok(&["label", "node", "node-2", &label])
        };
        machine.run("load_nftables; nft insert rule inet filter input udp dport 51820 accept")?;
        machine.restart_agent(MANAGED).await?;
        set_role("=true")?;
        machine.await_traffic()?;
        await_ssh(false).context("nobody may connect")?;
        machine.run("nft insert rule inet filter input ip saddr 192.0.2.0/24 tcp dport 22 accept")?;
        await_ssh(true)?;
        set_role("-")?;
        await_ssh(false).context("from a node that is no server")?;

        set_role("=true")?;
        machine.run("nft delete table inet filter; start_firewalld")?;
        machine.run("firewall-cmd --remove-service=ssh; firewall-cmd --add-port=51820/udp")?;
        await_ssh(false).context("nobody may connect through firewalld")?;
        machine.run("firewall-cmd --add-rich-rule='rule family=ipv4 source address=192.0.2.0/24 service name=ssh accept'")?;
        await_ssh(true)?;
        machine.cluster.passed()
    }

    #[tokio::test]
    async fn firewalld_gets_a_zone_and_keeps_its_runtime_rules() -> Result<()> {
        let machine = Machine::up("firewalld").await?;
        machine.run("start_firewalld; firewall-cmd --add-port=9001/tcp")?;
        ensure!(machine.doctor()?.contains("but not a pod"));
        machine.follow_advice(|parts| parts[3].to_owned())?;
        machine.run(
            "firewall-cmd --permanent --delete-zone=pods; rm -f /etc/firewalld/zones/pods.xml*; firewall-cmd --reload; \
             firewall-cmd --add-port=9001/tcp",
        )?;
        machine.restart_agent(MANAGED).await?;
        // firewalld itself passes whatever is translated.
        let passes = || machine.passes_all_but(&machine.closed_urls()?[..3]);
        passes()?;
        machine.passes_only_the_clusters_ports().context("before a reload")?;
        machine.run("firewall-cmd --add-port=9000/tcp")?;
        machine.await_port_for_pods(9000, true)?;
        machine.run("firewall-cmd --permanent --add-port=9001/tcp; firewall-cmd --reload")?;
        passes()?;
        machine.cluster.lab.reboot(&NODE).await?;
        machine.cluster.await_agent(&NODE)?;
        machine.run("start_firewalld; firewall-cmd --zone=litek8s --query-interface=litek8s0")?;
        passes()?;
        machine.run("[ -z \"$(ip link show master litek8s0)\" ]").context("our own zone has moved a pod")?;
        machine.passes_only_the_clusters_ports()?;
        machine.clean_up()?;
        machine.run("! grep -r litek8s /etc/firewalld")?;
        machine.cluster.passed()
    }
}
