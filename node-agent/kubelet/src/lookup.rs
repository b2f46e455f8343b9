//! Answers the API server's questions about the node's pods: which container a stream is for, and what pods use.

use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use http::{StatusCode, Uri};
use litek8s_client::local_volumes;
use litek8s_podspec::claim_name;
use litek8s_podspec::local_path::transfer::{CHECK_PATH, RECEIVE_PATH, SEND_PATH};
use litek8s_runtime::Sandbox;
use serde_json::json;

use crate::host::Host;
use crate::log_files;
use crate::pod::{name, namespace, pod_spec};
use crate::stats::{self, Sample, Sampler, VolumeSample};
use crate::streams::{ByteStream, ContainerHandle, Document, PodLookup, Refusal};
use crate::table::PodView;
use crate::volumes::local_path::{report, transfer};

const JSON: &str = "application/json";
const PROMETHEUS: &str = "text/plain; version=0.0.4";

/// The node, once it has a runtime.
#[derive(Default)]
pub(crate) struct Lookup {
    pub(crate) host: OnceLock<Arc<Host>>,
    pub(crate) sampler: Arc<Sampler>,
}

impl Lookup {
    fn host(&self) -> Result<&Arc<Host>, Refusal> {
        self.host
            .get()
            .ok_or_else(|| Refusal::new(StatusCode::NOT_IMPLEMENTED, "this node runs no containers"))
    }

    fn pod(&self, namespace: &str, pod: &str) -> Result<Arc<PodView>, Refusal> {
        let missing =
            || Refusal::new(StatusCode::NOT_FOUND, format!("pod \"{namespace}/{pod}\" is not on this node"));
        self.host()?.table.named(namespace, pod).ok_or_else(missing)
    }

    async fn volumes(&self, measure: bool) -> Result<String, Refusal> {
        let store = self.host()?.local_volumes.clone();
        let listed = if measure { report::measured(store).await } else { report::unmeasured(store).await };
        let encode = || anyhow::Ok(serde_json::to_string(&listed?)?);
        encode().map_err(|error| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))
    }

    /// Fails while a pod may write to the claim `NAMESPACE/NAME`, also one that the API no longer has.
    fn check_unused(&self, claim: &str) -> Result<(), Refusal> {
        for view in self.host()?.table.all().iter().filter(|view| !view.progress.finished) {
            let (namespace, pod) = (namespace(&view.pod), name(&view.pod));
            let mut claims =
                pod_spec(&view.pod).volumes.iter().flatten().filter_map(|it| claim_name(pod, it));
            if claims.any(|name| format!("{namespace}/{name}") == claim) {
                return Err(Refusal::new(StatusCode::CONFLICT, format!("the pod {pod} has not ended")));
            }
        }
        Ok(())
    }

    async fn sample(&self) -> Result<Sample, Refusal> {
        let (host, sampler) = (self.host()?.clone(), self.sampler.clone());
        let sample = tokio::task::spawn_blocking(move || sampler.sample(&host)).await;
        let failed = |error| {
            Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, format!("failed to measure the node: {error}"))
        };
        sample.unwrap_or_else(|error| Err(error.into())).map_err(failed)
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
            let (request, store) = (transfer::Request::of(uri), self.host()?.local_volumes.clone());
            match uri.path().trim_matches('/') {
                CHECK_PATH => request.check(store).await,
                SEND_PATH => {
                    self.check_unused(&request.claim)?;
                    request.send(store).await
                }
                RECEIVE_PATH => request.receive(&store, body),
                path => Err(Refusal::no_such_path(path)),
            }
        })
    }

    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Document, Refusal>> {
        Box::pin(async move {
            let (content_type, body) = match path.trim_matches('/') {
                "pods" => {
                    let views = self.host()?.table.all();
                    let items: Vec<_> = views.iter().map(|view| &*view.pod).collect();
                    (
                        JSON,
                        json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items})
                            .to_string(),
                    )
                }
                "stats/summary" => {
                    let host = self.host()?;
                    let (sample, volumes) = tokio::join!(self.sample(), VolumeSample::take(&host.table));
                    (JSON, stats::summary(host.client.node_name(), &sample?, &volumes).to_string())
                }
                "metrics" => (PROMETHEUS, VolumeSample::take(&self.host()?.table).await.metrics()),
                "metrics/resource" => (PROMETHEUS, stats::resource(&self.sample().await?)),
                "metrics/cadvisor" => (PROMETHEUS, stats::cadvisor(&self.sample().await?)),
                local_volumes::PATH => (JSON, self.volumes(true).await?),
                local_volumes::UNMEASURED_PATH => (JSON, self.volumes(false).await?),
                _ => return Err(Refusal::new(StatusCode::NOT_FOUND, format!("the agent has no {path}"))),
            };
            Ok(Document { content_type, body: body.into() })
        })
    }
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
