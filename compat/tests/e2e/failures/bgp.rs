//! VIPs that real routers learn by BGP, through restarts, deaths and boots.
//!
//! Hold and restart times are longer than any test, so no route goes because a timer of the router ends.

#[path = "bgp/mistakes.rs"]
mod mistakes;
#[path = "bgp/page.rs"]
mod page;
#[path = "bgp/routers.rs"]
pub(super) mod routers;
#[path = "bgp/sharing.rs"]
mod sharing;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Background, Cluster, Counters, KernelWatch, Traffic, within};
use litek8s_lab::{Layout, Member, Role};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::{START_TIMEOUT, await_checkpoint, get, service, start, web_template, workload};
use crate::manifests::dual_config;
use crate::ui::visits::page_shows_sessions;

const SAMPLE: &str = include_str!("../../../../docs/samples/bgp/routed.yaml");
const VIPS: [&str; 2] = ["198.19.0.10", "2001:db8:19::10"];
const TARGETS: [&str; 2] = ["198.19.0.10", "[2001:db8:19::10]"];

fn patch(cluster: &Cluster, object: &str, spec: &Value) -> Result<()> {
    cluster.kubectl.ok(&["patch", object, "--type=merge", "-p", &json!({"spec": spec}).to_string()]).map(drop)
}

fn set_password(cluster: &Cluster, password: &str) -> Result<()> {
    let metadata = json!({"namespace": "kube-system", "name": "netwrangler-bgp"});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"router": password}});
    cluster.kubectl.apply(&secret.to_string()).map(drop)
}

/// Waits until a condition, written as `STATUS REASON: MESSAGE`, contains a text.
fn await_condition(cluster: &Cluster, object: &str, kind: &str, text: &str) -> Result<()> {
    cluster.api().within(START_TIMEOUT).await_condition(&[object], kind, text)
}

/// Nodes with a pod each, which answers with its node's name, behind a VIP of each family.
struct Site {
    cluster: Cluster,
    nodes: Vec<Member>,
}

impl Site {
    /// `sample` is applied as it is, and once more for IPv6.
    async fn start(
        name: &str,
        nodes: u8,
        router: fn(&Cluster) -> Result<Background>,
        sample: &str,
    ) -> Result<(Self, Background)> {
        let cluster = start(name, Layout::lan(nodes)).await?;
        let router = router(&cluster)?;
        set_password(&cluster, routers::PASSWORD)?;
        let ipv4 =
            sample.replace("passwordKey", "holdTimeSeconds: 180\n  restartTimeSeconds: 4095\n  passwordKey");
        let ipv6 = ipv4
            .replace("name: ", "name: ipv6-")
            .replace("192.0.2.", "2001:db8:192::")
            .replace("198.19.0.0/24", "2001:db8:19::/64")
            .replace("198.19.0.", "2001:db8:19::")
            .replace("0.0.0.0/0", "'::/0'");
        for manifest in [dual_config().to_string(), ipv4, ipv6] {
            cluster.kubectl.apply(&manifest)?;
        }
        let mut template = web_template("web");
        let container = &mut template["spec"]["containers"][0];
        container["env"] =
            json!([{"name": "NODE", "valueFrom": {"fieldRef": {"fieldPath": "spec.nodeName"}}}]);
        container["args"][2] = json!("echo $NODE >/tmp/index.html; trap exit TERM; httpd -f -h /tmp & wait");
        workload(&cluster, "DaemonSet", "web", 0, template)?;
        let spec = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ipFamilyPolicy": "RequireDualStack"});
        service(&cluster, "web", "web", spec)?;
        let nodes = cluster.lab.topology().nodes().collect();
        Ok((Self { cluster, nodes }, router))
    }

    /// The nodes to which the router's kernel sends the packets of a VIP.
    fn next_hops(&self, vip: &str) -> Result<BTreeSet<String>> {
        let family = if vip.contains(':') { "-6" } else { "-4" };
        let route = self.cluster.run(&Member::Outside, &["ip", family, "route", "show", vip])?;
        let is_hop = |node: &&Member| {
            self.cluster
                .lab
                .topology()
                .reached_at(node)
                .iter()
                .any(|hop| route.contains(&format!("via {hop} ")))
        };
        Ok(self.nodes.iter().filter(is_hop).map(Member::to_string).collect())
    }

    /// Waits until the router has the paths that `is_right` wants for each VIP, and their pods answer.
    fn await_paths(&self, what: &str, is_right: impl Fn(&str, &BTreeSet<String>) -> bool) -> Result<()> {
        let client = self.cluster.lab.namespace(&Member::Outside)?;
        within(START_TIMEOUT, what, || {
            for (vip, target) in VIPS.into_iter().zip(TARGETS) {
                let hops = self.next_hops(vip)?;
                ensure!(is_right(vip, &hops), "{vip} is routed to {hops:?}");
                let answers =
                    (0..8 * hops.len()).map(|_| get(&client, target)).collect::<Result<BTreeSet<_>>>()?;
                ensure!(answers == hops, "{vip} is routed to {hops:?}, and {answers:?} answer");
            }
            Ok(())
        })
    }

    fn await_served_by(&self, nodes: &[Member]) -> Result<()> {
        let wanted: BTreeSet<String> = nodes.iter().map(Member::to_string).collect();
        self.await_paths(&format!("paths to {wanted:?}"), |_, hops| *hops == wanted)
    }

    fn await_served_by_holders(&self) -> Result<()> {
        self.await_paths("paths to the holders", |vip, hops| {
            self.cluster.holder(vip).is_ok_and(|holder| hops.iter().eq([&holder]))
        })
    }

    /// The node of the first VIP, and the others.
    fn holder_and_others(&self) -> Result<(Member, Vec<Member>)> {
        let holder = within(START_TIMEOUT, "a holder", || self.cluster.holder(VIPS[0]))?;
        let holder: Member = holder.parse().map_err(anyhow::Error::msg)?;
        let others = self.nodes.iter().filter(|node| **node != holder).cloned().collect();
        Ok((holder, others))
    }

    /// The router's routes do not change, and no request fails, while an agent is stopped or killed and started again.
    async fn restart_loses_nothing(&self, node: &Member) -> Result<()> {
        let Self { cluster, .. } = self;
        let watch = KernelWatch::start(cluster, &Member::Outside)?;
        let clients = TARGETS.map(|target| {
            Traffic::patient(&cluster.lab, &Member::Outside, &format!("http://{target}/"), None)
        });
        let clients = clients.into_iter().collect::<Result<Vec<_>>>()?;
        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            cluster.lab.signal(Role::Agent, node, signal)?;
            within(START_TIMEOUT, "the agent to end", || {
                (!cluster.lab.process(Role::Agent, node)?.alive()).then_some(()).context("it runs")
            })?;
            clients.iter().try_for_each(|client| client.await_answers(20))?;
            cluster.lab.start(node).await?;
            cluster.await_agent(node)?;
            within(START_TIMEOUT, "both sessions", || {
                let metrics = cluster.api().raw(&format!("/api/v1/nodes/{node}/proxy/metrics"))?;
                ensure!(
                    litek8s_lab::Samples::parse(&metrics).sum("litek8s_agent_bgp_session_up", &[]) == 2.0
                );
                Ok(())
            })?;
            clients.iter().try_for_each(|client| client.await_answers(20))?;
        }
        let failures: Vec<String> = clients.into_iter().flat_map(|client| client.stop().1).collect();
        let changes = watch.touched(&VIPS)?;
        ensure!(failures.is_empty() && changes.is_empty(), "{failures:?}\n{changes:#?}");
        Ok(())
    }

    /// The worst death: the router has seen the agent end, and waits for its restart.
    async fn die_during_restart(&self, node: &Member) -> Result<()> {
        self.cluster.lab.kill(Role::Agent, node)?;
        self.cluster.lab.power_off(node).await
    }

    fn no_route_is_learned(&self) -> Result<()> {
        let routes = self.cluster.run(&self.nodes[0], &["ip", "route", "show", "table", "all"])?;
        ensure!(!routes.contains(routers::EXPORTED), "{routes}");
        Ok(())
    }
}

#[tokio::test]
async fn bird_spreads_over_the_nodes_with_ready_pods() -> Result<()> {
    let (site, _router) = Site::start("bgpbird", 3, routers::bird, SAMPLE).await?;
    let Site { cluster, nodes } = &site;
    site.await_served_by(nodes)?;
    site.no_route_is_learned()?;
    let (holder, others) = site.holder_and_others()?;
    site.restart_loses_nothing(&others[0]).await?;

    site.die_during_restart(&others[0]).await?;
    site.await_served_by(&[holder.clone(), others[1].clone()])?;
    let only = json!({"template": {"spec": {"nodeSelector": {"kubernetes.io/hostname": others[1].to_string()}}},
        "updateStrategy": {"type": "OnDelete", "rollingUpdate": null}});
    patch(cluster, "daemonset/web", &only)?;
    site.await_served_by(&others[1..]).context("the holder has lost its pod")?;
    cluster.passed()
}

#[tokio::test]
async fn frr_follows_the_holder_also_without_a_server() -> Result<()> {
    let sample = SAMPLE
        .replace("4200000000", "4200000001")
        .replace("advertiseFrom: ReadyNodes", "localPreference: 200");
    let (site, router) = Site::start("bgpfrr", 2, routers::frr, &sample).await?;
    let Site { cluster, .. } = &site;
    let announcement = format!("arp saddr ip {0} arp daddr ip {0}", VIPS[0]);
    let arp = Counters::of_arp(cluster, &Member::Outside, &[("announced", announcement.as_str())])?;
    site.await_served_by_holders()?;
    site.no_route_is_learned()?;
    let (holder, others) = site.holder_and_others()?;
    // With the default policy, half of the requests go on through the mesh.
    patch(cluster, "service/web", &json!({"externalTrafficPolicy": "Cluster"}))?;
    let client = cluster.lab.namespace(&Member::Outside)?;
    for target in TARGETS {
        within(START_TIMEOUT, "the pods of both nodes", || {
            let answers = (0..16).map(|_| get(&client, target)).collect::<Result<BTreeSet<_>>>()?;
            ensure!(answers.len() == 2, "{answers:?}");
            Ok(())
        })?;
    }
    site.restart_loses_nothing(&holder).await?;
    patch(cluster, "service/web", &json!({"externalTrafficPolicy": "Local"}))?;
    site.await_served_by_holders()?;

    site.die_during_restart(&holder).await?;
    site.await_served_by(&others)?;
    site.await_served_by_holders()?;
    page_shows_sessions(cluster, &[(&others[0], "established"), (&holder, "unknown")], "bgp")?;
    await_checkpoint(cluster, &others[0])?;
    cluster.lab.kill(Role::Apiserver, &Member::Server)?;
    // A power cut, after which the router has no routes to keep.
    cluster.lab.power_off(&others[0]).await?;
    drop(router);
    cluster
        .run(&Member::Outside, &["sh", "-ec", "ip -4 route flush proto bgp; ip -6 route flush proto bgp"])?;
    site.await_served_by(&[])?;
    cluster.lab.start(&others[0]).await?;
    let _router = routers::frr(cluster)?;
    site.await_served_by(&others).context("after a boot without a server")?;
    ensure!(arp.read(cluster, "announced")? == 0, "the VIP was announced by ARP");
    cluster.passed()
}

mod long {
    use super::*;

    #[tokio::test]
    async fn without_a_server_a_dead_advertiser_is_outranked_and_returns() -> Result<()> {
        let (site, _router) = Site::start("bgpalone", 3, routers::bird, SAMPLE).await?;
        let Site { cluster, nodes } = &site;
        let advertise_from = |nodes: &str| {
            let spec = json!({"bgp": {"advertiseFrom": nodes}});
            ["vipnetwork/routed", "vipnetwork/ipv6-routed"]
                .iter()
                .try_for_each(|network| patch(cluster, network, &spec))
        };
        site.await_served_by(nodes)?;
        advertise_from("Holder")?;
        site.await_served_by_holders()?;
        advertise_from("ReadyNodes")?;
        site.await_served_by(nodes)?;

        let (holder, others) = site.holder_and_others()?;
        await_checkpoint(cluster, &holder)?;
        cluster.lab.kill(Role::Apiserver, &Member::Server)?;
        site.die_during_restart(&holder).await?;
        site.await_served_by(&others)?;
        cluster.lab.start(&holder).await?;
        site.await_served_by(nodes)?;
        cluster.passed()
    }

    #[tokio::test]
    async fn a_vip_with_egress_has_one_node_and_leaves_it_with_the_session() -> Result<()> {
        let (site, _router) = Site::start("bgpegress", 2, routers::bird, SAMPLE).await?;
        let Site { cluster, nodes } = &site;
        site.await_served_by(nodes)?;
        cluster.kubectl.ok(&["label", "service", "web", "netwrangler.dev/egress=enabled"])?;
        site.await_served_by_holders()?;

        let (_, others) = site.holder_and_others()?;
        let only =
            json!({"nodeSelector": {"matchLabels": {"kubernetes.io/hostname": others[0].to_string()}}});
        ["bgppeer/router", "bgppeer/ipv6-router"].iter().try_for_each(|peer| patch(cluster, peer, &only))?;
        site.await_served_by(&others)?;
        let _mirror = cluster.responder(&Member::Outside, 80)?;
        let pod = cluster.lab.running_pods(&others[0])?.into_keys().next().context("no pod")?;
        within(START_TIMEOUT, "the VIP as the pod's source", || {
            let source = get(&cluster.lab.pod_network(&others[0], &pod)?, "198.51.100.1/client")?;
            ensure!(source.contains(VIPS[0]), "{source}");
            Ok(())
        })?;

        cluster.kubectl.ok(&["delete", "service", "web"])?;
        site.await_served_by(&[])?;
        cluster.passed()
    }

    #[tokio::test]
    async fn without_a_server_the_successors_route_wins() -> Result<()> {
        let (site, _router) =
            Site::start("bgpnext", 2, routers::bird, &SAMPLE.replace("ReadyNodes", "Holder")).await?;
        site.await_served_by_holders()?;
        let (holder, others) = site.holder_and_others()?;
        within(START_TIMEOUT, "the successor to know both VIPs", || {
            let saved =
                std::fs::read_to_string(site.cluster.lab.state_dir(&others[0]).join("last-known.json"))?;
            ensure!(VIPS.iter().all(|vip| saved.contains(vip)));
            Ok(())
        })?;
        site.cluster.lab.kill(Role::Apiserver, &Member::Server)?;
        site.die_during_restart(&holder).await?;
        site.await_served_by(&others)?;
        site.cluster.passed()
    }
}
