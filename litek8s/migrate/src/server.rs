//! A real API server on loopback, in a temporary directory and without nodes. Objects are sent as dry runs, except the
//! few that others depend on. It stores no webhook, so it calls nobody.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, FromArgMatches};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use kube::Client;
use litek8s_apiserver::options::Options;
use litek8s_client::transport;
use litek8s_manifests::Object;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::cluster::{api_path, resources};

/// The kinds that admission looks up, in the order in which they are stored.
pub(crate) const STORED: [&str; 5] =
    ["Namespace", DEFINITION, "PriorityClass", "RuntimeClass", "ServiceAccount"];
const DEFINITION: &str = "CustomResourceDefinition";
/// Both address families, so that no Service is refused for a range, which is a setting.
const FLAGS: &str = "apiserver --listen=127.0.0.1:0 --node-name=check --shutdown-grace=0 \
                     --service-cidr=10.43.0.0/16,fd00:43::/112 --cluster-cidr=10.42.0.0/16,fd00:42::/56 --data-dir";
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) enum Response {
    /// The object with its defaults.
    Accepted(Value),
    Refused(String),
    UnknownKind,
}

pub(crate) struct Server {
    client: Client,
    /// By API version.
    resources: BTreeMap<String, Vec<APIResource>>,
    shutdown: CancellationToken,
    task: JoinHandle<anyhow::Result<()>>,
    _directory: TempDir,
}

impl Server {
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new().prefix("litek8s-check.").tempdir()?;
        let mut words: Vec<OsString> = FLAGS.split(' ').map(OsString::from).collect();
        words.push(directory.path().join("data").into());
        let flags = Options::augment_args(clap::Command::new("apiserver")).try_get_matches_from(words)?;
        let options = Options::from_arg_matches(&flags)?;
        let kubeconfig = options.kubeconfig();
        let server = litek8s_apiserver::run::Server::builder(options).listeners(Vec::new()).open().await?;
        let mut config = transport::read_kubeconfig(&kubeconfig).await?;
        config.proxy_url = None;
        let (client, readiness, shutdown) =
            (transport::client(config)?, server.readiness(), CancellationToken::new());
        let (task, deadline) = (tokio::spawn(server.run(None, shutdown.clone())), Instant::now() + TIMEOUT);
        loop {
            let state = readiness();
            match state {
                Ok(()) => break,
                Err(why) if task.is_finished() || Instant::now() > deadline => bail!("{why}"),
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
        Ok(Self { client, resources: BTreeMap::new(), shutdown, task, _directory: directory })
    }

    pub(crate) async fn stop(self) {
        self.shutdown.cancel();
        // Its data is thrown away, so it does not matter how it ends.
        let _ = self.task.await;
    }

    /// The versions in which it serves a group.
    pub(crate) async fn versions(&self, group: &str) -> anyhow::Result<Vec<String>> {
        let groups =
            self.client.list_api_groups().await?.groups.into_iter().filter(|known| known.name == group);
        Ok(groups.flat_map(|known| known.versions).map(|version| version.group_version).collect())
    }

    /// What the server says to the creation of an object.
    pub(crate) async fn judge(&mut self, object: &Object) -> anyhow::Result<Response> {
        let (version, kind) = (object.kind.api_version(), object.kind.kind.as_str());
        let Some(resource) = self.resource(&version, kind).await? else { return Ok(Response::UnknownKind) };
        let (mut path, content) = (api_path(&version), portable(object));
        if resource.namespaced {
            let namespace = object.namespace().unwrap_or("default");
            // Manifests count on these, and Helm or another file makes them.
            self.provide("/api/v1/namespaces", namespace).await?;
            if kind == "Pod" {
                let account = content["spec"]["serviceAccountName"].as_str().unwrap_or("default");
                self.provide(&format!("/api/v1/namespaces/{namespace}/serviceaccounts"), account).await?;
            }
            path = format!("{path}/namespaces/{namespace}");
        }
        let path = format!("{path}/{}", resource.name);
        let dry_run = if STORED.contains(&kind) { "" } else { "&dryRun=All" };
        let response = self.post(&format!("{path}?fieldValidation=Strict{dry_run}"), content).await?;
        if kind == DEFINITION && matches!(response, Response::Accepted(_)) {
            let settled =
                tokio::time::timeout(TIMEOUT, self.await_definition(format!("{path}/{}", object.name)));
            settled.await.context("it was not established in time")??;
        }
        Ok(response)
    }

    async fn resource(&mut self, version: &str, kind: &str) -> anyhow::Result<Option<APIResource>> {
        if !self.resources.contains_key(version) {
            let served = match resources(&self.client, version).await {
                Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
                // The version is no path, or the path of something else.
                Err(kube::Error::HttpError(_) | kube::Error::SerdeError(_)) => Vec::new(),
                served => served?,
            };
            self.resources.insert(version.to_owned(), served);
        }
        Ok(self
            .resources
            .get(version)
            .and_then(|all| all.iter().find(|resource| resource.kind == kind))
            .cloned())
    }

    async fn provide(&self, path: &str, name: &str) -> anyhow::Result<()> {
        self.post(path, json!({"metadata": {"name": name}})).await.map(drop)
    }

    async fn post(&self, path: &str, content: Value) -> anyhow::Result<Response> {
        let request = http::Request::post(path).header(http::header::CONTENT_TYPE, "application/json");
        let Ok(request) = request.body(serde_json::to_vec(&content)?) else {
            return Ok(Response::Refused("the name of its namespace is not valid".to_owned()));
        };
        match self.client.request::<Value>(request).await {
            Ok(stored) => Ok(Response::Accepted(stored)),
            // The name is checked after all else.
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(Response::Accepted(content)),
            Err(kube::Error::Api(status)) => Ok(Response::Refused(status.message)),
            Err(error) => Err(error.into()),
        }
    }

    /// Waits until a definition is served, or its names are refused.
    async fn await_definition(&self, path: String) -> anyhow::Result<()> {
        let is_final = |condition: &Value| {
            let state = (condition["type"].as_str(), condition["status"].as_str());
            matches!(state, (Some("Established"), Some("True")) | (Some("NamesAccepted"), Some("False")))
        };
        loop {
            let request = http::Request::get(&path).body(Vec::new())?;
            let definition: Value = self.client.request(request).await?;
            if definition["status"]["conditions"].as_array().is_some_and(|all| all.iter().any(is_final)) {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// The object without what only its own cluster could accept.
fn portable(object: &Object) -> Value {
    let mut content = object.content.clone();
    let dropped: &[&str] = match object.kind.kind.as_str() {
        "Service" if content["spec"]["clusterIP"] != "None" => &["clusterIP", "clusterIPs"],
        // Nodes bring their RuntimeClasses.
        "Pod" => &["ephemeralContainers", "runtimeClassName", "overhead"],
        DEFINITION => &["conversion"],
        _ => &[],
    };
    if let Some(spec) = content.get_mut("spec").and_then(Value::as_object_mut) {
        spec.retain(|field, _| !dropped.contains(&field.as_str()));
    }
    content
}
