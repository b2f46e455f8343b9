//! Discovery and OpenAPI documents of this server merged with those of its backends. Discovery also names the metrics
//! API, which is not in the registry because nothing of it is stored.

pub(crate) mod resource_metrics;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use litek8s_machinery::discovery::{aggregated_resources, compare_versions, priorities};
use litek8s_machinery::openapi::Swagger;
use serde_json::{Value, json};

use crate::api::Api;
use crate::api::registry::{Document, Table};
use crate::backends::{Backend, Backends, Learned, LearnedOf};

/// The versions of a group by name, each with its priority and its entry in aggregated discovery.
type Versions = BTreeMap<String, (i64, Value)>;

/// A consistent set of documents for one request.
pub(crate) struct Shown {
    pub(crate) table: Arc<Table>,
    merged: Arc<Merged>,
}

/// The merged documents for one state of the registry and the backends, each built when it is first requested.
struct Merged {
    table: Arc<Table>,
    backends: Arc<Backends>,
    learned: Arc<LearnedOf>,
    groups: OnceLock<Document>,
    aggregated: OnceLock<Document>,
    index: OnceLock<Document>,
    v2: OnceLock<Document>,
    v2_protobuf: OnceLock<Document>,
}

/// The documents that were merged last.
#[derive(Default)]
pub(crate) struct Discovery {
    merged: Mutex<Option<Arc<Merged>>>,
    /// Held while an OpenAPI document is looked up or built. Requests that wait then share the newest document, where
    /// during an installation of CRDs each would build its own.
    pub(crate) openapi_turn: Arc<tokio::sync::Mutex<()>>,
}

impl Api {
    /// The current documents. They are rebuilt only after the registry, the backends or the learned documents
    /// changed.
    pub(crate) fn documents(&self) -> Shown {
        let table = self.registry.table();
        let backends = self.backends();
        let learned = self.aggregation.learned();
        let same = |merged: &Arc<Merged>| {
            Arc::ptr_eq(&merged.table, &table)
                && Arc::ptr_eq(&merged.backends, &backends)
                && Arc::ptr_eq(&merged.learned, &learned)
        };
        let mut slot = self.discovery.merged.lock().unwrap_or_else(PoisonError::into_inner);
        let merged = slot.take().filter(same).unwrap_or_else(|| {
            Arc::new(Merged {
                table: table.clone(),
                backends,
                learned,
                groups: OnceLock::new(),
                aggregated: OnceLock::new(),
                index: OnceLock::new(),
                v2: OnceLock::new(),
                v2_protobuf: OnceLock::new(),
            })
        });
        *slot = Some(merged.clone());
        Shown { table, merged }
    }
}

impl Shown {
    /// Aggregated discovery of `/api` (`core`) or `/apis`.
    pub(crate) fn aggregated(&self, core: bool) -> &Document {
        if core {
            return self.table.aggregated(core);
        }
        self.merged.aggregated.get_or_init(|| Document::of(&self.merged.aggregated()))
    }

    /// `/apis`: the groups and their versions, without those of unavailable backends.
    pub(crate) fn group_list(&self) -> &Document {
        self.merged.groups.get_or_init(|| Document::of(&self.merged.group_list()))
    }

    /// `/apis/GROUP`.
    pub(crate) fn group(&self, group: &str) -> Option<Value> {
        let list: Value = serde_json::from_slice(&self.group_list().bytes()).ok()?;
        let mut found = list["groups"].as_array()?.iter().find(|found| found["name"] == group)?.clone();
        found["kind"] = json!("APIGroup");
        found["apiVersion"] = json!("v1");
        Some(found)
    }

    /// The merged documents, if backends can add schemas to those of this server.
    fn with_backends(&self) -> Option<&Merged> {
        Some(&*self.merged).filter(|merged| !merged.backends.is_empty())
    }

    /// `/openapi/v3`.
    pub(crate) fn openapi_index(&self) -> &Document {
        match self.with_backends() {
            Some(merged) => merged.index.get_or_init(|| Document::of(&merged.index())),
            None => self.table.openapi_index(),
        }
    }

    /// `/openapi/v2`.
    pub(crate) fn openapi_v2(&self) -> &Document {
        match self.with_backends() {
            Some(merged) => merged.v2.get_or_init(|| Document::of_bytes(merged.swagger().json())),
            None => self.table.openapi_v2(),
        }
    }

    /// `/openapi/v2` as protobuf.
    pub(crate) fn openapi_v2_protobuf(&self) -> &Document {
        match self.with_backends() {
            Some(merged) => {
                merged.v2_protobuf.get_or_init(|| Document::of_bytes(merged.swagger().protobuf()))
            }
            None => self.table.openapi_v2_protobuf(),
        }
    }
}

impl Merged {
    /// Groups and versions in order of priority, each version with its entry in aggregated discovery.
    fn groups(&self) -> Vec<(String, Vec<Value>)> {
        let own: Value = serde_json::from_slice(&self.table.aggregated(false).bytes()).unwrap_or_default();
        let mut groups: BTreeMap<String, (i64, Versions)> = BTreeMap::new();
        for item in own["items"].as_array().into_iter().flatten() {
            let group = item["metadata"]["name"].as_str().unwrap_or_default();
            let entry = groups.entry(group.to_owned()).or_default();
            for version in item["versions"].as_array().into_iter().flatten() {
                let name = version["version"].as_str().unwrap_or_default();
                let (of_group, of_version) = priorities(group, name);
                entry.0 = entry.0.max(of_group.into());
                entry.1.insert(name.to_owned(), (of_version.into(), version.clone()));
            }
        }
        let (priority, metrics) = groups.entry(resource_metrics::GROUP.to_owned()).or_default();
        *priority = resource_metrics::PRIORITY.max(*priority);
        metrics.entry(resource_metrics::VERSION.to_owned()).or_insert_with(|| {
            let resources = aggregated_resources(&resource_metrics::resource_list());
            (0, json!({"version": resource_metrics::VERSION, "resources": resources, "freshness": "Current"}))
        });
        for ((group, version), backend) in &*self.backends {
            let learned = self.learned.get(&(group.clone(), version.clone()));
            let current = backend.unavailable.is_none() && learned.is_some_and(|learned| !learned.stale);
            let freshness = if current { "Current" } else { "Stale" };
            let resources = learned.map(|learned| learned.resources.as_slice()).unwrap_or_default();
            let shown = json!({"version": version, "resources": resources, "freshness": freshness});
            let entry = groups.entry(group.clone()).or_default();
            entry.0 = entry.0.max(backend.group_priority);
            entry.1.insert(version.clone(), (backend.version_priority, shown));
        }
        groups.remove("");
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by(|(a, (x, _)), (b, (y, _))| y.cmp(x).then_with(|| a.cmp(b)));
        let ordered = |versions: Versions| {
            let mut versions: Vec<_> = versions.into_iter().collect();
            versions.sort_by(|(a, (x, _)), (b, (y, _))| y.cmp(x).then_with(|| compare_versions(b, a)));
            versions.into_iter().map(|(_, (_, shown))| shown).collect()
        };
        groups.into_iter().map(|(group, (_, versions))| (group, ordered(versions))).collect()
    }

    fn aggregated(&self) -> Value {
        let item = |(group, versions)| json!({"metadata": {"name": group, "creationTimestamp": null}, "versions": Value::Array(versions)});
        let items: Vec<Value> = self.groups().into_iter().map(item).collect();
        json!({
            "kind": "APIGroupDiscoveryList", "apiVersion": "apidiscovery.k8s.io/v2", "metadata": {}, "items": items,
        })
    }

    fn group_list(&self) -> Value {
        let group = |(group, versions): (String, Vec<Value>)| {
            let current = versions.iter().filter(|version| version["freshness"] == "Current");
            let versions: Vec<Value> = current
                .filter_map(|version| version["version"].as_str())
                .map(|version| json!({"groupVersion": format!("{group}/{version}"), "version": version}))
                .collect();
            let preferred = versions.first()?.clone();
            Some(json!({"name": group, "preferredVersion": preferred, "versions": versions}))
        };
        let groups: Vec<Value> = self.groups().into_iter().filter_map(group).collect();
        json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
    }

    /// The available backends with their documents.
    fn current(&self) -> impl Iterator<Item = (&Backend, &Learned)> {
        self.backends.iter().filter(|(_, backend)| backend.unavailable.is_none()).filter_map(
            |(key, backend)| {
                let learned = self.learned.get(key).filter(|learned| !learned.stale)?;
                Some((&**backend, &**learned))
            },
        )
    }

    fn index(&self) -> Value {
        let mut index: Value =
            serde_json::from_slice(&self.table.openapi_index().bytes()).unwrap_or_default();
        for (backend, learned) in self.current() {
            if let Some(url) = &learned.schema {
                let path = backend.discovery_path();
                index["paths"][path.trim_start_matches('/')] = json!({"serverRelativeURL": url});
            }
        }
        index
    }

    fn swagger(&self) -> Swagger {
        let mut swagger = self.table.swagger();
        for part in self.current().filter_map(|(_, learned)| learned.swagger.as_ref()) {
            swagger.merge(part);
        }
        swagger
    }
}
