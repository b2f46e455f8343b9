//! A real API server on loopback, in a temporary directory and without nodes. Objects are sent as dry runs, except the
//! few that others depend on. It stores no webhook, so it calls nobody.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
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
use tokio::time::{Instant, sleep, timeout};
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

/// What a new cluster serves.
#[derive(Default)]
pub(crate) struct Discovery {
    /// Of Kubernetes, like `v1.37.0`.
    pub(crate) version: String,
    /// `GROUP/VERSION` and `GROUP/VERSION/KIND`, as Helm lists them.
    pub(crate) api_versions: BTreeSet<String>,
    /// The kinds without a namespace.
    pub(crate) cluster_kinds: BTreeSet<String>,
}

pub(crate) struct Server {
    client: Client,
    /// By API version.
    resources: BTreeMap<String, Vec<APIResource>>,
    /// The API versions of each group. A new definition clears it.
    versions: BTreeMap<String, Vec<String>>,
    /// By group and kind, the hashes of the definitions that were sent. Only the first is stored.
    definitions: BTreeMap<String, BTreeMap<String, BTreeSet<u64>>>,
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
        let this = Self {
            client,
            resources: BTreeMap::new(),
            versions: BTreeMap::new(),
            definitions: BTreeMap::new(),
            shutdown,
            task,
            _directory: directory,
        };
        loop {
            let state = readiness();
            match state {
                Ok(()) => return Ok(this),
                Err(why) if this.task.is_finished() || Instant::now() > deadline => {
                    let _ = timeout(TIMEOUT, this.stop()).await;
                    bail!("{why}")
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }

    pub(crate) async fn stop(self) {
        self.shutdown.cancel();
        // Its data is thrown away, so it does not matter how it ends.
        let _ = self.task.await;
    }

    pub(crate) async fn discovery(&self) -> anyhow::Result<Discovery> {
        let version = self.client.apiserver_version().await?.git_version;
        let version = version.split(['+', '-']).next().unwrap_or_default().to_owned();
        let mut found = Discovery { version, ..Discovery::default() };
        let mut versions = vec!["v1".to_owned()];
        versions.extend(self.list_versions().await?.into_values().flatten());
        for version in versions {
            for resource in resources(&self.client, &version).await? {
                found.api_versions.insert(format!("{version}/{}", resource.kind));
                found.cluster_kinds.extend((!resource.namespaced).then_some(resource.kind));
            }
            found.api_versions.insert(version);
        }
        Ok(found)
    }

    async fn list_versions(&self) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
        let groups = self.client.list_api_groups().await?.groups.into_iter();
        Ok(groups.map(|it| (it.name, it.versions.into_iter().map(|it| it.group_version).collect())).collect())
    }

    /// The versions that take the place of an object's own. There are none if another definition may have that one.
    pub(crate) async fn other_versions(&mut self, object: &Object) -> anyhow::Result<Vec<String>> {
        if self.versions.is_empty() {
            self.versions = self.list_versions().await?;
        }
        let kinds = self.definitions.get(&object.kind.group);
        let is_defined =
            kinds.is_none_or(|kinds| kinds.get(&object.kind.kind).is_some_and(|all| all.len() == 1));
        let versions = self.versions.get(&object.kind.group);
        Ok(versions
            .filter(|all| is_defined && !all.contains(&object.kind.api_version()))
            .cloned()
            .unwrap_or_default())
    }

    /// Whether different definitions of the object's kind were sent, as by two clusters of one repository.
    pub(crate) fn has_rival_definitions(&self, object: &Object) -> bool {
        let kinds = self.definitions.get(&object.kind.group);
        kinds.and_then(|kinds| kinds.get(&object.kind.kind)).is_some_and(|all| all.len() > 1)
    }

    /// What the server says to the creation of an object. Unless `is_lenient`, it refuses unknown fields.
    pub(crate) async fn judge(&mut self, object: &Object, is_lenient: bool) -> anyhow::Result<Response> {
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
        let validation = if is_lenient { "Ignore" } else { "Strict" };
        let response = self.post(&format!("{path}?fieldValidation={validation}{dry_run}"), content).await?;
        if kind == DEFINITION && matches!(response, Response::Accepted(_)) {
            let settled =
                tokio::time::timeout(TIMEOUT, self.await_definition(format!("{path}/{}", object.name)));
            settled.await.context("it was not established in time")??;
            let spec = &object.content["spec"];
            let [group, kind] =
                [&spec["group"], &spec["names"]["kind"]].map(|it| it.as_str().unwrap_or_default().to_owned());
            let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&spec["versions"]);
            self.definitions.entry(group).or_default().entry(kind).or_default().insert(hash);
            self.versions.clear();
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
