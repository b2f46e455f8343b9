//! The server's CPU time for what add-ons ask of it, each step with the second after it, beside kube-apiserver and
//! etcd. The definitions and objects are those of the `--manifests` folders, sent by server-side apply.
//!
//! The recorded folders are checkouts of prometheus-operator/kube-prometheus at 4d719f1d and rook/rook at d0c3b9ce6.
//! Objects lose their `null` fields, and get new names and the namespace `default`. A row counts those that were
//! accepted, and the run fails if the servers differ in that. litek8s builds an OpenAPI document when it is first read,
//! so those rows include that work. kube-apiserver builds it when a definition is installed.

mod manifests;

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use crate::Options;
use crate::client::{Connection, Target as Peer};
use crate::processor::Meter;
use crate::report::Report;
use crate::scenario::api::JSON;
use crate::scenario::comparison::{Row, compare};
use crate::server::{peak_mib, resident_mib};
use manifests::{Apply, Manifests};

/// How long a server has for the work that follows a step, such as publishing a definition.
const AFTERMATH: Duration = Duration::from_secs(1);
/// The number of Helm's releases, and the compressed bytes of one.
const RELEASES: usize = 300;
const RELEASE_BYTES: usize = 150_000;
/// The number of Leases, that of all their renewals, and the pause after each.
const LEASES: usize = 20;
const RENEWALS: usize = 100;
const RENEWAL_PAUSE: Duration = Duration::from_millis(100);

/// Measures both servers.
///
/// # Errors
/// When a server does not start, or the two do not accept the same number of objects.
pub(crate) async fn add_ons(report: &mut Report, binary: &Path, options: &Options) -> anyhow::Result<()> {
    let manifests = Manifests::read(&options.manifests)?;
    let bytes: usize = manifests.definitions.iter().map(|(_, body)| body.len()).sum();
    report.note(format!("The definitions have {} kB as JSON.", bytes / 1000));
    compare(report, binary, options, async |peer, processes| measure(peer, processes, &manifests).await).await
}

async fn measure(peer: &Peer, processes: &[u32], manifests: &Manifests) -> anyhow::Result<Vec<Row>> {
    // What follows the creation of the application is no part of the first step.
    tokio::time::sleep(AFTERMATH).await;
    let meter = Meter::new(processes);
    let mut run =
        Run { connection: peer.connect().await?, meter, used: meter.read()?.server, rows: Vec::new() };
    run.apply("install", "definitions", &manifests.definitions).await?;
    run.apply("apply", "unchanged definitions", &manifests.definitions).await?;
    run.apply("create", "custom objects", &manifests.objects).await?;
    run.apply("apply", "unchanged custom objects", &manifests.objects).await?;
    run.apply("apply a change to", "custom objects", &manifests.changed_objects).await?;
    run.read_openapi().await?;
    run.memory("resident memory after that", resident_mib(processes)?);
    run.store_releases().await?;
    run.renew_leases().await?;
    run.memory("resident memory at the end", resident_mib(processes)?);
    run.memory("peak memory", peak_mib(processes)?);
    Ok(run.rows)
}

/// The measurement of one server.
struct Run<'a> {
    connection: Connection,
    meter: Meter<'a>,
    /// The server's CPU seconds at the end of the last step.
    used: f64,
    rows: Vec<Row>,
}

impl Run<'_> {
    /// Some examples of operators are invalid. The row counts the others, so both servers have to agree on the number.
    async fn apply(&mut self, verb: &str, noun: &str, applies: &[Apply]) -> anyhow::Result<()> {
        let mut accepted = 0;
        for (path, body) in applies {
            let (status, _) = self
                .connection
                .answer(Method::PATCH, path, "application/apply-patch+yaml", body.clone())
                .await?;
            accepted += usize::from(status.is_success());
        }
        anyhow::ensure!(accepted > 0, "the folders of --manifests have no valid {noun}");
        self.end_step(&format!("{verb} {accepted} {noun}")).await
    }

    async fn read_openapi(&mut self) -> anyhow::Result<()> {
        #[derive(Deserialize)]
        struct Index {
            paths: BTreeMap<String, Document>,
        }
        #[derive(Deserialize)]
        struct Document {
            #[serde(rename = "serverRelativeURL")]
            url: String,
        }
        let index: Index = serde_json::from_slice(&self.connection.get("/openapi/v3").await?)?;
        for document in index.paths.values() {
            self.connection.length(&document.url).await?;
        }
        self.end_step("read OpenAPI v3 of every group").await?;
        self.connection.length("/openapi/v2").await?;
        self.end_step("read OpenAPI v2").await
    }

    async fn store_releases(&mut self) -> anyhow::Result<()> {
        let mut compressed = vec![0; RELEASE_BYTES];
        std::fs::File::open("/dev/urandom")?.read_exact(&mut compressed)?;
        // Helm encodes a release, and the API encodes it again.
        let release = STANDARD.encode(STANDARD.encode(compressed));
        for number in 0..RELEASES {
            let secret = format!(r#"{{"metadata":{{"name":"r{number}"}},"data":{{"release":"{release}"}}}}"#);
            self.connection
                .call(Method::POST, "/api/v1/namespaces/default/secrets", JSON, secret.into())
                .await?;
        }
        self.end_step(&format!("store {RELEASES} Helm releases of {} kB", RELEASE_BYTES / 1000)).await
    }

    async fn renew_leases(&mut self) -> anyhow::Result<()> {
        let leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
        for number in 0..LEASES {
            let lease = json!({"metadata": {"name": format!("l{number}")}, "spec": {"holderIdentity": "a"}});
            self.connection.call(Method::POST, leases, JSON, lease.to_string().into()).await?;
        }
        for number in 1..=RENEWALS {
            let path = format!("{leases}/l{}", number % LEASES);
            let patch = json!({"spec": {"leaseTransitions": number}}).to_string();
            self.connection.call(Method::PATCH, &path, "application/merge-patch+json", patch.into()).await?;
            tokio::time::sleep(RENEWAL_PAUSE).await;
        }
        self.end_step(&format!("renew Leases {RENEWALS} times, {RENEWAL_PAUSE:?} apart")).await
    }

    /// Adds the row of the processor time since the last step.
    async fn end_step(&mut self, what: &str) -> anyhow::Result<()> {
        tokio::time::sleep(AFTERMATH).await;
        let before = std::mem::replace(&mut self.used, self.meter.read()?.server);
        self.rows.push(Row { what: what.to_owned(), value: (self.used - before) * 1e3, unit: "ms" });
        Ok(())
    }

    fn memory(&mut self, what: &str, value: f64) {
        self.rows.push(Row { what: what.to_owned(), value, unit: "MiB" });
    }
}
