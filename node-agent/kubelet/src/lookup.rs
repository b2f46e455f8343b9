//! Answers the API server's questions about the node's pods: which container a stream is for, and what pods use.

mod node_logs;
mod peers;

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use http::{Response, StatusCode, Uri};
use litek8s_client::local_volumes;
use litek8s_podspec::facts::AGENT_PATH as FACTS_PATH;
use litek8s_protocol::local_path::transfer::{
    CHECK_PATH, PULL_PATH, RECEIVE_PATH, SEND_PATH, STAT_PATH, STOP_PATH,
};
use litek8s_protocol::peer::GRANT_PATH;
use litek8s_runtime::Sandbox;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::backup::{Jobs, points};
use crate::exposition::Exposition;
use crate::facts::Inspector;
use crate::host::Host;
use crate::log_files;
use crate::peer::{self, Peers};
use crate::pod::{name, namespace, uid};
use crate::stats::{self, FilesCache, Sample, Sampler, Scope, VolumeSample};
use crate::streams::{Body, ByteStream, ContainerHandle, Document, PeerConnection, PodLookup, Refusal};
use crate::table::PodView;
use crate::volumes::local_path::pull::Pulls;
use crate::volumes::local_path::{report, transfer};

const JSON: &str = "application/json";
const PROMETHEUS: &str = "text/plain; version=0.0.4";

/// Why the node has no runtime yet.
#[derive(Default)]
pub(crate) enum RuntimeState {
    #[default]
    Starting,
    /// It is installed, and the last attempt to start it ended with this error.
    Failed(String),
    /// It is disabled, or not installed.
    Absent,
}

/// The node, once it has a runtime.
#[derive(Default)]
pub(crate) struct Lookup {
    pub(crate) host: OnceLock<Arc<Host>>,
    pub(crate) sampler: Arc<Sampler>,
    pub(crate) backups: Arc<Jobs>,
    /// It counts until `host` is set.
    pub(crate) runtime_state: watch::Sender<RuntimeState>,
    files: FilesCache,
    inspector: Inspector,
    peers: Peers,
    pulls: Pulls,
}

impl Lookup {
    /// The agent connects to a server before its runtime has started. Clients repeat a request after 503, not after 501.
    fn host(&self) -> Result<&Arc<Host>, Refusal> {
        self.host.get().ok_or_else(|| match &*self.runtime_state.borrow() {
            RuntimeState::Starting => {
                Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "the container runtime is starting")
            }
            RuntimeState::Failed(error) => Refusal::new(
                StatusCode::SERVICE_UNAVAILABLE,
                format!("failed to start the container runtime, retrying: {error}"),
            ),
            RuntimeState::Absent => Refusal::new(StatusCode::NOT_IMPLEMENTED, "this node runs no containers"),
        })
    }

    fn pod(&self, namespace: &str, pod: &str) -> Result<Arc<PodView>, Refusal> {
        let missing =
            || Refusal::new(StatusCode::NOT_FOUND, format!("pod \"{namespace}/{pod}\" is not on this node"));
        self.host()?.table.named(namespace, pod).ok_or_else(missing)
    }

    async fn volumes(&self, measure: bool) -> Result<String, Refusal> {
        let host = self.host()?;
        let (store, node) = (host.local_volumes.clone(), host.client.node_name().to_owned());
        let listed =
            if measure { report::measured(store, node).await } else { report::unmeasured(store, node).await };
        let encode = || anyhow::Ok(serde_json::to_string(&listed?)?);
        encode().map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    }

    async fn document(&self, path: &str, query: &str) -> Result<Document, Refusal> {
        let flag = |name: &str| {
            form_urlencoded::parse(query.as_bytes()).any(|(key, value)| key == name && value == "true")
        };
        let (content_type, body) = match path.trim_matches('/') {
            "pods" => (JSON, pod_list(self.host()?.table.all().iter().map(|view| &*view.pod))),
            "runningpods" => {
                (JSON, pod_list(self.host()?.table.all().iter().filter_map(|view| running(view))))
            }
            "stats/summary" => (JSON, self.summary(flag("only_cpu_and_memory")).await?),
            "metrics" => {
                let (host, mut out) = (self.host()?, Exposition::open_metrics());
                stats::kubelet(host, &mut out);
                host.standbys.write_metrics(&mut out);
                VolumeSample::take(host).await.write(&mut out);
                (PROMETHEUS, out.finish())
            }
            "metrics/resource" => {
                let scope = if flag("extended") { Scope::Traffic } else { Scope::Usage };
                (PROMETHEUS, self.measure(scope, |_, sample| stats::resource(sample)).await?)
            }
            "metrics/cadvisor" => (PROMETHEUS, self.measure(Scope::Details, stats::cadvisor).await?),
            "metrics/probes" => (PROMETHEUS, self.host()?.metrics.probes()),
            local_volumes::PATH => (JSON, self.volumes(true).await?),
            local_volumes::UNMEASURED_PATH => (JSON, self.volumes(false).await?),
            other => match Vec::from_iter(other.split('/'))[..] {
                [FACTS_PATH, namespace, pod] => {
                    (JSON, self.inspector.facts(self.host()?, self.pod(namespace, pod)?).await?)
                }
                _ => return Err(Refusal::no_such_path(path)),
            },
        };
        Ok(Document { content_type, body: body.into() })
    }

    async fn summary(&self, only_cpu_and_memory: bool) -> Result<String, Refusal> {
        let host = self.host()?;
        let (scope, (volumes, files)) = match only_cpu_and_memory {
            false => (Scope::Details, tokio::join!(VolumeSample::take(host), self.files.get(&host.table))),
            true => (Scope::Usage, Default::default()),
        };
        self.measure(scope, move |host, sample| stats::summary(host, sample, &volumes, &files)).await
    }

    /// Takes a sample and writes it, on a thread that may block.
    async fn measure(
        &self,
        scope: Scope,
        write: impl FnOnce(&Host, &Sample) -> String + Send + 'static,
    ) -> Result<String, Refusal> {
        let (host, sampler) = (self.host()?.clone(), self.sampler.clone());
        let text = tokio::task::spawn_blocking(move || {
            sampler.sample_in(scope, &host).map(|sample| write(&host, &sample))
        })
        .await;
        let failed = |error| {
            Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, format!("failed to measure the node: {error}"))
        };
        text.unwrap_or_else(|error| Err(error.into())).map_err(failed)
    }
}

impl PodLookup for Lookup {
    fn container(&self, namespace: &str, pod: &str, container: &str) -> Result<ContainerHandle, Refusal> {
        let view = self.pod(namespace, pod)?;
        let Some(run) = view.containers.get(container) else {
            let message = format!("container {container:?} in pod {pod:?} {}", not_started(&view, container));
            return Err(Refusal::new(StatusCode::BAD_REQUEST, message));
        };
        // `--previous` is the run that the status shows as `lastState`.
        let previous = if run.is_last_state { run.restart_count } else { run.restart_count - 1 };
        Ok(ContainerHandle {
            sandbox: view.sandbox.clone(),
            id: run.id.clone(),
            log_path: log_files::path(&view.pod, container, run.restart_count),
            previous_log_path: (previous >= 0).then(|| log_files::path(&view.pod, container, previous)),
        })
    }

    fn sandbox(&self, namespace: &str, pod: &str) -> Result<Sandbox, Refusal> {
        let missing = || Refusal::new(StatusCode::BAD_REQUEST, format!("pod {pod:?} is not running"));
        self.pod(namespace, pod)?.sandbox.clone().ok_or_else(missing)
    }

    fn post<'a>(&'a self, uri: &'a Uri, body: ByteStream) -> BoxFuture<'a, Result<ByteStream, Refusal>> {
        Box::pin(async move {
            if let Some(path) = uri.path().strip_prefix(litek8s_protocol::backup::JOBS_PATH) {
                return self.backups.clone().serve(self.host()?.clone(), path, body);
            }
            if points::has_path(uri.path()) {
                return points::serve(self.host()?.clone(), uri.path(), body).await;
            }
            let (request, store) = (transfer::Request::of(uri), self.host()?.local_volumes.clone());
            match uri.path().trim_matches('/') {
                GRANT_PATH => self.grant(body).await,
                litek8s_protocol::backup::PROBE_PATH => peers::probe(body).await,
                PULL_PATH => self.pull(body).await,
                STOP_PATH => Ok(self.stop_pull(&request.volume).await),
                CHECK_PATH => request.check(store).await,
                STAT_PATH => Ok(request.stat().await),
                SEND_PATH => {
                    if let Some(writer) = peers::writer(self.host()?, &request.claim) {
                        return Err(Refusal::new(StatusCode::CONFLICT, writer));
                    }
                    request.send(store).await
                }
                RECEIVE_PATH => request.receive(&store, body),
                path => Err(Refusal::no_such_path(path)),
            }
        })
    }

    fn serve_peer(&self, connection: PeerConnection) -> BoxFuture<'_, std::io::Result<()>> {
        Box::pin(async move {
            let host = self.host().map_err(|refusal| std::io::Error::other(refusal.message))?.clone();
            if peer::is_mutual(&connection.handshake.client_hello()) {
                return peers::serve_mutual(&host, connection).await.map_err(std::io::Error::other);
            }
            self.peers.serve(connection.handshake, connection.slot, host).await.map_err(std::io::Error::other)
        })
    }

    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Document, Refusal>> {
        Box::pin(self.document(path, ""))
    }

    fn respond<'a>(&'a self, uri: &'a Uri) -> BoxFuture<'a, Result<Response<Body>, Refusal>> {
        Box::pin(async move {
            match uri.path().strip_prefix("/logs").filter(|rest| rest.is_empty() || rest.starts_with('/')) {
                Some(_) if uri.query().is_some_and(|query| query.contains("query=")) => Err(Refusal::new(
                    StatusCode::NOT_IMPLEMENTED,
                    "the journal cannot be queried; /logs/ has the files of /var/log",
                )),
                Some(file) => node_logs::respond(file).await,
                None => self.document(uri.path(), uri.query().unwrap_or_default()).await.map(Response::from),
            }
        })
    }
}

fn pod_list(pods: impl Iterator<Item = impl Serialize>) -> String {
    let items = serde_json::to_string(&pods.collect::<Vec<_>>()).unwrap_or_default();
    format!(r#"{{"kind":"PodList","apiVersion":"v1","metadata":{{}},"items":{items}}}"#)
}

/// What the runtime knows of a pod that has a sandbox.
fn running(view: &PodView) -> Option<Value> {
    let pod = view.sandbox.as_ref().map(|_| &view.pod)?;
    let running = view.containers.iter().filter(|(_, run)| run.running);
    let containers: Value = running.map(|(name, run)| json!({"name": name, "image": run.image})).collect();
    let metadata = json!({"name": name(pod), "namespace": namespace(pod), "uid": uid(pod)});
    Some(json!({"metadata": metadata, "spec": {"containers": containers}, "status": {}}))
}

fn not_started(view: &PodView, container: &str) -> String {
    let status = view.pod.status.iter();
    let lists = status.flat_map(|of| {
        [&of.init_container_statuses, &of.container_statuses, &of.ephemeral_container_statuses]
    });
    let status = lists.flatten().flatten().find(|status| status.name == container);
    let reason = status.and_then(|status| status.state.as_ref()?.waiting.as_ref()?.reason.as_deref());
    match view.progress.terminating {
        true => "is terminated".to_owned(),
        false => format!("is waiting to start: {}", reason.unwrap_or("ContainerCreating")),
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;

    #[tokio::test]
    async fn a_starting_or_failed_runtime_is_not_a_missing_one() {
        let lookup = Lookup::default();
        let job: Uri = format!("{}/1/status", litek8s_protocol::backup::JOBS_PATH).parse().unwrap();
        let codes = async || {
            let refusals = [
                lookup.post(&job, futures::stream::empty().boxed()).await.err(),
                lookup.get(local_volumes::PATH).await.err(),
                lookup.container("default", "web", "c").err(),
            ];
            refusals.map(|refusal| refusal.unwrap().code)
        };
        assert_eq!(codes().await, [StatusCode::SERVICE_UNAVAILABLE; 3]);
        lookup.runtime_state.send_replace(RuntimeState::Failed("the disk is full".to_owned()));
        assert_eq!(codes().await, [StatusCode::SERVICE_UNAVAILABLE; 3]);
        lookup.runtime_state.send_replace(RuntimeState::Absent);
        assert_eq!(codes().await, [StatusCode::NOT_IMPLEMENTED; 3]);
    }
}
