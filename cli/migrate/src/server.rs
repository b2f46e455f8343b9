//! A real API server on loopback, in a temporary directory and without nodes. Objects are sent as dry runs, except the
//! few that others depend on. It stores no webhook, so it calls nobody.

mod direct;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::{Args, FromArgMatches};
use http::{Method, StatusCode};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use kube::Client;
use litek8s_apiserver::options::Options;
use litek8s_client::transport;
use litek8s_manifests::Object;
use litek8s_protocol::local_path;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::{api_path, resources};
use crate::operators::own_definition;
use crate::report::excerpt;
use direct::Direct;

/// The kinds that admission looks up, in the order in which they are stored.
pub(crate) const STORED: [&str; 5] =
    ["Namespace", DEFINITION, "PriorityClass", "RuntimeClass", "ServiceAccount"];
const DEFINITION: &str = "CustomResourceDefinition";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// Both address families, so that no Service is refused for a range, which is a setting.
const FLAGS: &str = "apiserver --listen=127.0.0.1:0 --node-name=check --shutdown-grace=0 \
                     --service-cidr=10.43.0.0/16,fd00:43::/112 --cluster-cidr=10.42.0.0/16,fd00:42::/56 --data-dir";
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(crate) enum Response {
    /// The object with its defaults.
    Accepted(Value),
    Refused(String),
    /// Every cluster has an object of its name, which cannot be changed into it.
    Taken(String),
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
    direct: Direct,
    /// The paths of the objects that the check has stored.
    stored: BTreeSet<String>,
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
        let direct = Direct::new(&server);
        let (task, deadline) = (tokio::spawn(server.run(None, shutdown.clone())), Instant::now() + TIMEOUT);
        let mut this = Self {
            client,
            direct,
            stored: BTreeSet::new(),
            resources: BTreeMap::new(),
            versions: BTreeMap::new(),
            definitions: BTreeMap::new(),
            shutdown,
            task,
            _directory: directory,
        };
        let started = loop {
            let state = readiness();
            match state {
                Ok(()) => break this.direct.log_in(&this.client).await,
                Err(why) if this.task.is_finished() || Instant::now() > deadline => {
                    break Err(anyhow!("{why}"));
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        };
        if let Err(error) = started {
            let _ = timeout(TIMEOUT, this.stop()).await;
            return Err(error);
        }
        Ok(this)
    }

    pub(crate) async fn stop(self) {
        self.shutdown.cancel();
        drop(self.direct);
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
        if self.resource(&version, kind).await?.is_none() {
            self.provide_definition(object).await?;
        }
        let Some(resource) = self.resource(&version, kind).await? else { return Ok(Response::UnknownKind) };
        let (mut path, content) = (api_path(&version), portable(object));
        if resource.namespaced {
            let namespace = object.namespace().unwrap_or("default");
            // Manifests count on these, and Helm or another file makes them.
            self.provide("/api/v1/namespaces", namespace, json!({})).await?;
            if kind == "Pod" {
                let account = content["spec"]["serviceAccountName"].as_str().unwrap_or("default");
                self.provide(&format!("/api/v1/namespaces/{namespace}/serviceaccounts"), account, json!({}))
                    .await?;
            }
            path = format!("{path}/namespaces/{namespace}");
        }
        let path = format!("{path}/{}", resource.name);
        if kind == "StorageClass" {
            // A cluster gets it with its first node.
            let class =
                json!({"provisioner": local_path::PROVISIONER, "volumeBindingMode": "WaitForFirstConsumer"});
            self.provide(&path, local_path::CLASS, class).await?;
        }
        let dry_run = if STORED.contains(&kind) { "" } else { "&dryRun=All" };
        let validation = if is_lenient { "Ignore" } else { "Strict" };
        let (query, own) =
            (format!("fieldValidation={validation}{dry_run}"), format!("{path}/{}", object.name));
        let response = match self.direct.send(Method::POST, &format!("{path}?{query}"), &content).await? {
            // The name is checked after all else. The address families of the built-in Services are a setting.
            (StatusCode::CONFLICT, _)
                if kind == "Service" || (dry_run.is_empty() && self.stored.contains(&own)) =>
            {
                Response::Accepted(content)
            }
            (StatusCode::CONFLICT, _) => {
                let patched = self.direct.send(Method::PATCH, &format!("{own}?dryRun=All"), &content).await?;
                response(patched, Response::Taken)
            }
            created => {
                self.stored.extend((created.0.is_success() && dry_run.is_empty()).then(|| own.clone()));
                response(created, Response::Refused)
            }
        };
        if kind == DEFINITION && matches!(response, Response::Accepted(_)) {
            self.await_definition(&own).await?;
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

    /// This server runs no controllers, which would install the definitions of litek8s' own kinds.
    async fn provide_definition(&mut self, object: &Object) -> anyhow::Result<()> {
        let Some(definition) = own_definition(object) else { return Ok(()) };
        let name = definition.metadata.name.as_deref().unwrap_or_default();
        self.provide(DEFINITIONS, name, serde_json::to_value(definition)?).await?;
        self.await_definition(&format!("{DEFINITIONS}/{name}")).await?;
        self.resources.remove(&object.kind.api_version());
        self.versions.clear();
        Ok(())
    }

    /// Creates an object that others count on, once.
    async fn provide(&mut self, path: &str, name: &str, mut content: Value) -> anyhow::Result<()> {
        if self.stored.insert(format!("{path}/{name}")) {
            content["metadata"]["name"] = name.into();
            self.direct.send(Method::POST, path, &content).await?;
        }
        Ok(())
    }

    /// Waits until a definition is served, or its names are refused.
    async fn await_definition(&self, path: &str) -> anyhow::Result<()> {
        let is_final = |condition: &Value| {
            let state = (condition["type"].as_str(), condition["status"].as_str());
            matches!(state, (Some("Established"), Some("True")) | (Some("NamesAccepted"), Some("False")))
        };
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            let request = http::Request::get(path).body(Vec::new())?;
            let definition: Value = self.client.request(request).await?;
            if definition["status"]["conditions"].as_array().is_some_and(|all| all.iter().any(is_final)) {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        bail!("its definition was not established in time")
    }
}

fn response((status, body): (StatusCode, Value), refusal: fn(String) -> Response) -> Response {
    if status.is_success() {
        return Response::Accepted(body);
    }
    refusal(excerpt(body["message"].as_str().unwrap_or(status.as_str())))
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
