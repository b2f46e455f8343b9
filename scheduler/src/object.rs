//! The kinds that scheduling depends on. Each revision of an object is parsed once, into the little that is needed.

use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use litek8s_podspec::Labels;
use litek8s_protocol::local_path::config::Config;
use litek8s_protocol::local_path::standby;
use serde::Deserialize;
use serde_json::from_slice;

use crate::csi::{CsiKind, CsiObject};
use crate::node::NodeInfo;
use crate::pod::PodInfo;
use crate::storage::{Claim, Class, Volume};

/// A kind that the scheduler or the binder reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the variants are the names of the kinds")]
pub enum Kind {
    Namespace,
    Node,
    StorageClass,
    PersistentVolume,
    PersistentVolumeClaim,
    PodDisruptionBudget,
    Service,
    ReplicationController,
    ReplicaSet,
    StatefulSet,
    Pod,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Self; 11] = [
        Self::Namespace,
        Self::Node,
        Self::StorageClass,
        Self::PersistentVolume,
        Self::PersistentVolumeClaim,
        Self::PodDisruptionBudget,
        Self::Service,
        Self::ReplicationController,
        Self::ReplicaSet,
        Self::StatefulSet,
        Self::Pod,
    ];

    /// The API group and the plural name. The version of all is `v1`.
    pub fn resource(self) -> (&'static str, &'static str) {
        match self {
            Self::Namespace => ("", "namespaces"),
            Self::Node => ("", "nodes"),
            Self::StorageClass => ("storage.k8s.io", "storageclasses"),
            Self::PersistentVolume => ("", "persistentvolumes"),
            Self::PersistentVolumeClaim => ("", "persistentvolumeclaims"),
            Self::PodDisruptionBudget => ("policy", "poddisruptionbudgets"),
            Self::Service => ("", "services"),
            Self::ReplicationController => ("", "replicationcontrollers"),
            Self::ReplicaSet => ("apps", "replicasets"),
            Self::StatefulSet => ("apps", "statefulsets"),
            Self::Pod => ("", "pods"),
        }
    }

    /// The kind of a resource, if it is one of these.
    pub fn of_resource(group: &str, plural: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .filter(|kind| kind.resource().1 == plural)
            .find(|kind| kind.resource().0 == group)
    }
}

/// The namespace and name of an object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// Empty for kinds without namespaces.
    pub namespace: Arc<str>,
    /// The name.
    pub name: Arc<str>,
}

impl Key {
    /// A key from its parts.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.into(), name: name.into() }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            "" => write!(f, "{}", self.name),
            namespace => write!(f, "{namespace}/{}", self.name),
        }
    }
}

/// One object, as it was seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    /// Its kind.
    pub kind: Kind,
    /// Its namespace and name.
    pub key: Key,
    /// Its UID.
    pub uid: String,
    /// Its `resourceVersion`.
    pub resource_version: String,
}

impl Reference {
    pub(crate) fn new(kind: Kind, key: &Key, metadata: &ObjectMeta) -> Self {
        Self {
            kind,
            key: key.clone(),
            uid: metadata.uid.clone().unwrap_or_default(),
            resource_version: metadata.resource_version.clone().unwrap_or_default(),
        }
    }
}

/// The creation, update or deletion of an object.
#[derive(Debug)]
pub struct Change {
    pub(crate) key: Key,
    pub(crate) object: Object,
}

/// The new state of an object; `None` if it is gone.
#[derive(Debug)]
pub(crate) enum Object {
    Namespace(Option<Namespace>),
    Node(Option<Arc<NodeInfo>>),
    Class(Option<Arc<Class>>),
    LocalPathConfig(Option<Arc<Config>>),
    Volume(Option<Arc<Volume>>),
    Claim(Option<Arc<Claim>>),
    Budget(Option<Arc<Budget>>),
    /// The selector of a Service or a controller, by which its pods are spread.
    Selector(Kind, Option<LabelSelector>),
    Pod(Option<Arc<PodInfo>>),
    Csi(CsiObject),
    /// An object that exists, but could not be parsed.
    Unreadable(Kind),
}

impl Change {
    /// Reads the new state of an object; `json` is `None` if it was deleted.
    ///
    /// # Errors
    /// If the JSON is not an object of this kind.
    pub fn parse(kind: Kind, key: Key, json: Option<&[u8]>) -> Result<Self, serde_json::Error> {
        fn read<'a, T: Deserialize<'a>>(json: Option<&'a [u8]>) -> Result<Option<T>, serde_json::Error> {
            let text = json
                .map(str::from_utf8)
                .transpose()
                .map_err(<serde_json::Error as serde::de::Error>::custom)?;
            text.map(serde_json::from_str).transpose()
        }
        let object = match kind {
            Kind::Namespace => Object::Namespace(read(json)?.map(Namespace::new)),
            Kind::Node => Object::Node(read(json)?.map(|it| Arc::new(NodeInfo::new(&key, it)))),
            Kind::StorageClass => Object::Class(read(json)?.map(|it| Arc::new(Class::new(&key, it)))),
            Kind::PersistentVolume => Object::Volume(read(json)?.map(|it| Arc::new(Volume::new(&key, it)))),
            Kind::PersistentVolumeClaim => {
                Object::Claim(read(json)?.map(|it| Arc::new(Claim::new(&key, it))))
            }
            Kind::PodDisruptionBudget => Object::Budget(read(json)?.map(|it| Arc::new(Budget::new(it)))),
            Kind::Service | Kind::ReplicationController => {
                let labels = read::<Selecting<Labels>>(json)?.and_then(Selecting::selector);
                let selector = |labels| LabelSelector { match_labels: Some(labels), match_expressions: None };
                Object::Selector(kind, labels.map(selector))
            }
            Kind::ReplicaSet | Kind::StatefulSet => {
                Object::Selector(kind, read(json)?.and_then(Selecting::selector))
            }
            Kind::Pod => Object::Pod(read(json)?.map(|it| Arc::new(PodInfo::new(&key, it)))),
        };
        Ok(Self { key, object })
    }

    /// Like [`Change::parse`], for what CSI drivers publish.
    ///
    /// # Errors
    /// If the JSON is not an object of this kind.
    pub fn parse_csi(kind: CsiKind, key: Key, json: Option<&[u8]>) -> Result<Self, serde_json::Error> {
        Ok(Self { key, object: Object::Csi(CsiObject::parse(kind, json)?) })
    }

    /// The change to apply if [`Change::parse`] fails. The last state that could be read stays in force, and the
    /// object is not taken for deleted.
    pub fn unreadable(kind: Kind, key: Key) -> Self {
        Self { key, object: Object::Unreadable(kind) }
    }

    /// Like [`Change::parse`], for a ConfigMap of [`litek8s_protocol::local_path::config`].
    pub fn local_path_config(key: Key, json: Option<&[u8]>) -> Self {
        let config = json.and_then(|json| from_slice(json).ok()).map(|map| Arc::new(Config::new(map)));
        Self { key, object: Object::LocalPathConfig(config) }
    }
}

#[derive(Deserialize)]
struct Labelled {
    metadata: ObjectMeta,
}

/// A Namespace.
#[derive(Debug)]
pub(crate) struct Namespace {
    pub(crate) labels: Labels,
    /// Its [`standby::ANNOTATION`].
    pub(crate) standby: Option<String>,
}

impl Namespace {
    fn new(Labelled { metadata }: Labelled) -> Self {
        let standby = metadata.annotations.and_then(|mut all| all.remove(standby::ANNOTATION));
        Self { labels: metadata.labels.unwrap_or_default(), standby }
    }
}

/// Any object with `spec.selector`.
#[derive(Deserialize)]
struct Selecting<T> {
    spec: Option<SelectingSpec<T>>,
}

#[derive(Deserialize)]
struct SelectingSpec<T> {
    selector: Option<T>,
}

impl<T> Selecting<T> {
    fn selector(self) -> Option<T> {
        self.spec?.selector
    }
}

/// A PodDisruptionBudget.
#[derive(Debug)]
pub(crate) struct Budget {
    pub(crate) selector: Option<LabelSelector>,
    pub(crate) disruptions_allowed: i32,
    /// Pods whose eviction is already deducted.
    pub(crate) disrupted_pods: Vec<String>,
}

impl Budget {
    fn new(budget: PodDisruptionBudget) -> Self {
        let status = budget.status.unwrap_or_default();
        Self {
            selector: budget.spec.and_then(|spec| spec.selector),
            disruptions_allowed: status.disruptions_allowed.unwrap_or(0),
            disrupted_pods: status.disrupted_pods.unwrap_or_default().into_keys().collect(),
        }
    }
}

/// An optional text of the API, where empty means absent.
pub(crate) fn non_empty(text: Option<String>) -> Option<String> {
    text.filter(|text| !text.is_empty())
}
