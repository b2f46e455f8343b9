//! The server's CPU time for one request, with 1,000 pods and 1,000 custom objects of ordinary size, beside
//! kube-apiserver and etcd. Only litek8s also runs controllers, and collects its own metrics.
//!
//! The requests have the forms that kubectl and client-go use. Lists have `resourceVersion=0`, which kube-apiserver
//! answers from its cache. Both servers first get an application with three pods, three NetworkPolicies and a Service
//! with an external IP. The measurement begins when litek8s' controllers have acted on it.

pub(super) mod manifests;

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use crate::Options;
use crate::client::{Connection, Target as Peer};
use crate::processor::Meter;
use crate::report::Report;
use crate::scenario::api::JSON;
use crate::scenario::application::compiled_pods;
use crate::scenario::comparison::{Row, compare};
use crate::server::resident_mib;

const PODS: &str = "/api/v1/namespaces/real/pods";
const WIDGETS: &str = "/apis/bench.example.com/v1/namespaces/real/widgets";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";
const METADATA: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
const MERGE_PATCH: &str = "application/merge-patch+json";
const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";

/// The number of nodes that have pods and watch them.
const NODES: usize = 100;
/// How often a whole list is read. The first time finds nothing cached.
const LISTS: usize = 5;
/// How often a list with a selector is read.
const SELECTIONS: usize = 100;
/// How long a server has for the work that follows an answer, such as sending events.
const AFTERMATH: Duration = Duration::from_millis(100);

/// Measures both servers.
///
/// # Errors
/// When a server does not start or refuses a request.
pub(crate) async fn real_objects(
    report: &mut Report,
    binary: &Path,
    options: &Options,
) -> anyhow::Result<()> {
    compare(report, binary, options, async |peer, processes| measure(peer, processes, options.pods).await)
        .await
}

/// The measurement of one server.
struct Run<'a> {
    connection: Connection,
    meter: Meter<'a>,
    rows: Vec<Row>,
}

async fn measure(peer: &Peer, processes: &[u32], count: usize) -> anyhow::Result<Vec<Row>> {
    let mut run = Run { connection: peer.connect().await?, meter: Meter::new(processes), rows: Vec::new() };
    run.prepare().await?;
    let pod = |n: usize, rest: &str| format!("{PODS}/web-{n}{rest}");
    run.writes("create a pod", count, Method::POST, JSON, |n| {
        (PODS.to_owned(), manifests::pod(n, n % NODES))
    })
    .await?;
    let status = |n| (pod(n, "/status"), manifests::running(n));
    run.writes("patch its status", count, Method::PATCH, STRATEGIC_PATCH, status).await?;
    let forms = [("JSON", JSON), ("protobuf", PROTOBUF), ("a Table", TABLE), ("metadata", METADATA)];
    run.lists("pods", PODS, &forms).await?;
    run.selection("list the pods of one node", PODS, "fieldSelector=spec.nodeName%3Dnode-1").await?;
    run.selection("list the failed pods", PODS, "fieldSelector=status.phase%3DFailed").await?;
    run.selection("list the pods with a label", PODS, "labelSelector=shard%3D1").await?;
    run.reads("get a pod as protobuf", count, (PROTOBUF, false), |n| pod(n, "")).await?;
    let initial = |_| format!("{PODS}?watch=true&resourceVersion=0&timeoutSeconds=1");
    run.reads("watch all pods from their beginning, as protobuf", 2, (PROTOBUF, false), initial).await?;

    let mut watches = Vec::new();
    for node in 0..NODES {
        let query = format!("watch=true&resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-{node}");
        let mut watch = peer.watch(&format!("{PODS}?{query}")).await?;
        watches.push(tokio::spawn(async move { tokio::io::copy(&mut watch, &mut tokio::io::sink()).await }));
    }
    // The initial events of the watches are no part of a patch.
    tokio::time::sleep(10 * AFTERMATH).await;
    let label = |n| (pod(n, ""), json!({"metadata": {"labels": {"step": "2"}}}));
    let what = format!("patch a pod while {NODES} nodes watch their own");
    run.writes(&what, count, Method::PATCH, MERGE_PATCH, label).await?;
    anyhow::ensure!(!watches.iter().any(tokio::task::JoinHandle::is_finished), "a node's watch has ended");
    watches.iter().for_each(tokio::task::JoinHandle::abort);

    run.writes("create a custom object", count, Method::POST, JSON, |n| {
        (WIDGETS.to_owned(), manifests::widget(n))
    })
    .await?;
    run.lists("custom objects", WIDGETS, &[forms[0], forms[2], forms[3]]).await?;
    run.selection("list custom objects by a field", WIDGETS, "fieldSelector=spec.zone%3Dzone-1").await?;
    let what = "resident memory after all that".to_owned();
    run.rows.push(Row { what, value: resident_mib(processes)?, unit: "MiB" });
    run.write_under_policy(count..count + count.div_ceil(4)).await?;
    Ok(run.rows)
}

impl Run<'_> {
    async fn prepare(&mut self) -> anyhow::Result<()> {
        let objects = [
            ("/api/v1/namespaces", json!({"metadata": {"name": "real"}})),
            ("/api/v1/namespaces/real/serviceaccounts", json!({"metadata": {"name": "web"}})),
            ("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", manifests::definition()),
        ];
        let nodes = (0..NODES).map(|node| ("/api/v1/nodes", manifests::node(node)));
        for (path, object) in objects.into_iter().chain(nodes) {
            self.connection.call(Method::POST, path, JSON, object.to_string().into()).await?;
        }
        for _ in 0..600 {
            if self.connection.get(WIDGETS).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        anyhow::bail!("{WIDGETS} is not served after a minute")
    }

    /// litek8s' policy controller then also compiles and stores the rules of the pods' nodes. Beside kube-apiserver
    /// nothing does.
    async fn write_under_policy(&mut self, numbers: Range<usize>) -> anyhow::Result<()> {
        let policies = "/apis/networking.k8s.io/v1/namespaces/real/networkpolicies";
        let policy = json!({"metadata": {"name": "deny-ingress"}, "spec": {"podSelector": {}}});
        self.connection.call(Method::POST, policies, JSON, policy.to_string().into()).await?;
        // The rules for the pods that exist are no part of a create.
        tokio::time::sleep(10 * AFTERMATH).await;
        let (first, count) = (numbers.start, numbers.len());
        let pod = |n: usize| (PODS.to_owned(), manifests::pod(first + n, (first + n) % NODES));
        self.writes("create a pod that a NetworkPolicy isolates", count, Method::POST, JSON, pod).await?;
        let compiled = compiled_pods(&mut self.connection, "real").await?;
        anyhow::ensure!(
            compiled.is_none_or(|compiled| compiled == numbers.end),
            "the measurement ended before the rules of all pods were stored"
        );
        let status = |n: usize| (format!("{PODS}/web-{}/status", first + n), manifests::running(first + n));
        self.writes("patch the status of such a pod", count, Method::PATCH, STRATEGIC_PATCH, status).await
    }

    /// Reads a whole collection in each form, plain and compressed.
    async fn lists(&mut self, of: &str, path: &str, forms: &[(&str, &'static str)]) -> anyhow::Result<()> {
        for &(form, accept) in forms {
            for gzip in [false, true] {
                let what = format!("list {of} as {form}{}", if gzip { ", gzip" } else { "" });
                self.reads(&what, LISTS, (accept, gzip), |_| format!("{path}?resourceVersion=0")).await?;
            }
        }
        Ok(())
    }

    async fn selection(&mut self, what: &str, path: &str, selector: &str) -> anyhow::Result<()> {
        self.reads(what, SELECTIONS, (JSON, false), |_| format!("{path}?resourceVersion=0&{selector}")).await
    }

    async fn reads(
        &mut self,
        what: &str,
        count: usize,
        (accept, gzip): (&'static str, bool),
        path: impl Fn(usize) -> String,
    ) -> anyhow::Result<()> {
        let begin = self.meter.read()?.server;
        for number in 0..count {
            self.connection.length_as(&path(number), accept, gzip).await?;
        }
        self.record(what, count, begin).await
    }

    async fn writes(
        &mut self,
        what: &str,
        count: usize,
        method: Method,
        content_type: &'static str,
        request: impl Fn(usize) -> (String, Value),
    ) -> anyhow::Result<()> {
        let requests: Vec<_> = (0..count).map(request).map(|(path, body)| (path, body.to_string())).collect();
        let begin = self.meter.read()?.server;
        for (path, body) in requests {
            self.connection.call(method.clone(), &path, content_type, body.into()).await?;
        }
        self.record(what, count, begin).await
    }

    /// Adds the row of `count` requests that began when the server had used `begin` seconds.
    async fn record(&mut self, what: &str, count: usize, begin: f64) -> anyhow::Result<()> {
        tokio::time::sleep(AFTERMATH).await;
        let value = (self.meter.read()?.server - begin) * 1e3 / f64::from(u32::try_from(count)?);
        self.rows.push(Row { what: what.to_owned(), value, unit: "ms" });
        Ok(())
    }
}
