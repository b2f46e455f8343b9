//! What `make up` shows, on each runtime: the sample's nginx on three nodes, behind its virtual IPs.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use litek8s_compat::{Cluster, eventually};
use litek8s_lab::{Member, Runtime};

use super::{handlers, label_keys, run_all, streams};
use crate::dev_cluster::left_of;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/samples");
const ADDRESSES: [&str; 4] = ["203.0.113.10", "203.0.113.11", "203.0.113.12", "203.0.113.13"];

/// A pod that may leave only by its Service's address, and prints the source of its first connection.
const EGRESS: &str = r#"
apiVersion: v1
kind: Service
metadata: {name: out, labels: {netwrangler.dev/ingress: enabled, netwrangler.dev/egress: required}}
spec: {selector: {app: out}, externalIPs: [203.0.113.20], ports: [{port: 80}]}
---
apiVersion: v1
kind: Pod
metadata: {name: out, labels: {app: out}}
spec:
  restartPolicy: Never
  containers:
    - name: main
      image: localhost/nginx:debian
      command: [sh, -c, 'until timeout 2 wget -qO- http://198.51.100.1:8080/client; do sleep 0.05; done 2>/dev/null']
"#;

#[tokio::test]
async fn nginx_answers_behind_the_vips_on_crun() -> Result<()> {
    sample_on("nginxcrun", Runtime::Crun).await
}

async fn sample_on(name: &str, runtime: Runtime) -> Result<()> {
    let cluster = Cluster::with_pods(name, 3, runtime, &["nginx"]).await?;
    for sample in ["1-vipconfig.yaml", "2-vipnetwork.yaml", "pods"] {
        cluster.kubectl.ok(&["apply", "-f", &format!("{SAMPLES}/{sample}")])?;
    }
    cluster.kubectl.ok(&["rollout", "status", "deployment/web", "--timeout=90s"])?;
    crate::doctor::finds_nothing(&cluster)?;
    cluster.kubectl.apply(&[streams::MANIFEST, handlers::MANIFEST].join("\n---\n"))?;
    let versions = cluster.kubectl.ok(&["get", "nodes", "-o", "jsonpath={..containerRuntimeVersion}"])?;
    ensure!(versions.matches(&format!("{runtime}://")).count() == 3, "{versions}");
    run_all(
        &cluster,
        &[
            ("virtual IPs", each_vip_is_answered_by_the_pod_of_its_node),
            ("exec", streams::exec),
            ("attach", streams::attach),
            ("port-forward", streams::port_forward),
            ("gRPC probe", handlers::a_grpc_probe_follows_the_serving_status),
            ("warnings", handlers::a_foreign_redirect_and_a_dropped_name_server_are_events),
            ("HTTP hook", handlers::an_http_hook_comes_before_the_stop_signal),
            ("matchLabelKeys", label_keys::a_new_revision_gets_a_pod_on_each_node),
            ("top", top_shows_each_pod),
            ("egress", required_egress_holds_from_the_first_packet),
            ("scaling", vips_follow_the_last_pod),
            ("slow server", streams::exec_outlasts_a_slow_server),
        ],
    )?;
    cluster.passed()?;
    drop(cluster);
    ensure!(left_of(name)?.is_empty(), "{:?}", left_of(name)?);
    Ok(())
}

/// The pod that answers an address from outside, which must be on the node that holds it.
fn answering_pod(cluster: &Cluster, address: &str) -> Result<String> {
    eventually(&format!("an answer from {address}"), || {
        let answer = cluster.ask_from_outside(&format!("http://{address}/"))?;
        let (pod, node) = answer.split_once(" on ").with_context(|| answer.clone())?;
        ensure!(node == cluster.holder(address)?, "{answer}");
        Ok(pod.to_owned())
    })
}

fn each_vip_is_answered_by_the_pod_of_its_node(cluster: &Cluster) -> Result<()> {
    for address in ADDRESSES {
        let name = answering_pod(cluster, address)?;
        let pod = cluster.pod(&name);
        pod.wait("the request in its log, with the client's address", || {
            let log = pod.logs(&[])?;
            let logged = |line: &str| line.starts_with("198.51.100.1 ");
            ensure!(log.lines().any(logged), "{log}");
            Ok(())
        })?;
    }
    let nodes = cluster.kubectl.ok(&["get", "pods", "-l", "app=web", "-o", "jsonpath={..nodeName}"])?;
    ensure!(nodes.split(' ').collect::<BTreeSet<_>>().len() == 3, "{nodes}");
    Ok(())
}

fn top_shows_each_pod(cluster: &Cluster) -> Result<()> {
    eventually("metrics", || {
        let pods = cluster.kubectl.ok(&["top", "pods", "-l", "app=web", "--no-headers"])?;
        ensure!(pods.lines().filter(|line| line.trim_end().ends_with("Mi")).count() == 3, "{pods}");
        let nodes = cluster.kubectl.ok(&["top", "nodes", "--no-headers"])?;
        ensure!(nodes.matches("Mi ").count() == 3, "{nodes}");
        Ok(())
    })
}

fn required_egress_holds_from_the_first_packet(cluster: &Cluster) -> Result<()> {
    let _responder = cluster.responder(&Member::Outside, 8080)?;
    cluster.kubectl.apply(EGRESS)?;
    let pod = cluster.pod("out");
    pod.await_value("{.status.phase}", "Succeeded")?;
    let log = pod.logs(&[])?;
    ensure!(log == "203.0.113.20\n", "its first connection came from {log}");
    Ok(())
}

fn vips_follow_the_last_pod(cluster: &Cluster) -> Result<()> {
    cluster.kubectl.ok(&["scale", "deployment/web", "--replicas=1"])?;
    let last = eventually("two pods to be gone", || {
        let names = cluster.kubectl.ok(&["get", "pods", "-l", "app=web", "-o", "name"])?;
        ensure!(names.lines().count() == 1, "{names}");
        Ok(names.trim().replace("pod/", ""))
    })?;
    for address in ADDRESSES {
        ensure!(answering_pod(cluster, address)? == last);
    }
    Ok(())
}

mod long {
    use super::*;

    #[tokio::test]
    async fn nginx_answers_behind_the_vips_on_runc() -> Result<()> {
        sample_on("nginxrunc", Runtime::Runc).await
    }
}
