//! The servers behind APIServices: their clients, what they serve, and this server's identity towards them.
//!
//! [`Aggregation`] caches the backends: the lookup for a request costs a lock and a comparison, and APIServices are
//! parsed again only after one of them changed. The tasks that fill it are in [`aggregation`](crate::aggregation).

mod backend;
mod client;
mod front_proxy;
pub(crate) mod probe;
mod proxy;
mod records;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock, PoisonError, RwLock};
use std::time::SystemTime;

use litek8s_daemon::pki::{Authority, PkiError};
use litek8s_raft::Replica;
use litek8s_store::{GroupResource, Revision};
use tokio::sync::watch;

pub(crate) use backend::{ALWAYS, Backend, MANAGED, ON_START, is_managed};
pub(crate) use front_proxy::{FrontProxy, NAME as FRONT_PROXY};
pub(crate) use records::{Content, Contents, Learned, LearnedOf};

use crate::egress::Dialer;
use crate::request::RequestInfo;

/// Group, version and plural name of the APIService resource.
pub(crate) const API_SERVICES: (&str, &str, &str) = ("apiregistration.k8s.io", "v1", "apiservices");

/// The user as which this server sends its own requests to backends, e.g. for discovery.
pub(crate) const AGGREGATOR: &str = "system:kube-aggregator";

/// The store's key for the APIService resource.
pub(crate) fn api_services() -> GroupResource {
    GroupResource::new(API_SERVICES.0, API_SERVICES.2)
}

/// The backends by group and version.
pub(crate) type Backends = BTreeMap<(String, String), Arc<Backend>>;

/// The state of API aggregation: the backends, what they serve, and this server's client certificate for them.
pub struct Aggregation {
    front_proxy: FrontProxy,
    /// The revision of the last change of an APIService; read for every request.
    changed: OnceLock<watch::Receiver<Revision>>,
    known: RwLock<Known>,
    learned: watch::Sender<Arc<LearnedOf>>,
    contents: watch::Sender<Arc<Contents>>,
}

#[derive(Default)]
struct Known {
    /// The revision up to which changes of APIServices are reflected in `backends`.
    seen: Option<Revision>,
    backends: Arc<Backends>,
}

impl Aggregation {
    /// Opens the front proxy's CA and client certificate in `directory`, or creates them.
    pub fn open(directory: &Path, now: SystemTime) -> Result<Self, PkiError> {
        Ok(Self {
            front_proxy: FrontProxy::open(directory, now)?,
            changed: OnceLock::new(),
            known: RwLock::default(),
            learned: watch::Sender::default(),
            contents: watch::Sender::default(),
        })
    }

    /// The identity of this server towards its backends.
    pub(crate) fn front_proxy(&self) -> &FrontProxy {
        &self.front_proxy
    }

    /// Changes the front proxy's CAs. Further requests use new connections, since those keep their certificate.
    pub(crate) fn replace_front_proxy(
        &self,
        authority: Authority,
        bundle: String,
        now: SystemTime,
    ) -> Result<(), PkiError> {
        self.front_proxy.replace(authority, bundle, now)?;
        self.known.write().unwrap_or_else(PoisonError::into_inner).seen = None;
        Ok(())
    }

    /// The discovery and OpenAPI documents learned from the backends.
    pub(crate) fn learned(&self) -> Arc<LearnedOf> {
        self.learned.borrow().clone()
    }

    /// Notifies when the learned documents change.
    pub(crate) fn learned_changes(&self) -> watch::Receiver<Arc<LearnedOf>> {
        self.learned.subscribe()
    }

    pub(crate) fn set_learned(&self, learned: LearnedOf) {
        self.learned.send_if_modified(|known| {
            let changed = **known != learned;
            if changed {
                *known = Arc::new(learned);
            }
            changed
        });
    }

    /// What backends still hold in namespaces that are being deleted; notifies after every check.
    pub(crate) fn contents(&self) -> watch::Receiver<Arc<Contents>> {
        self.contents.subscribe()
    }

    pub(crate) fn set_content(&self, namespace_uid: &str, content: Content) {
        self.contents.send_modify(|contents| {
            Arc::make_mut(contents).insert(namespace_uid.to_owned(), content);
        });
    }

    /// Drops the entries of all namespaces whose uid `keep` rejects.
    pub(crate) fn keep_contents(&self, keep: impl Fn(&str) -> bool) {
        self.contents.send_if_modified(|contents| {
            if contents.keys().any(|uid| !keep(uid)) {
                Arc::make_mut(contents).retain(|uid, _| keep(uid));
            }
            false
        });
    }

    /// The backends of all APIServices that name a Service.
    pub(crate) fn backends(&self, replica: &Replica, dialer: &Dialer) -> Arc<Backends> {
        let newest = *self.changed.get_or_init(|| replica.changes(&api_services())).borrow();
        {
            let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
            if known.seen.is_some_and(|seen| seen >= newest) {
                return known.backends.clone();
            }
        }
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        let view = replica.view();
        let mut backends = Backends::new();
        for object in view.list(&api_services(), None) {
            let before = known.backends.values().find(|backend| backend.name == *object.key.name);
            if let Some(backend) = Backend::of(object, before.map(|b| &**b), &self.front_proxy, dialer) {
                backends.insert((backend.group.clone(), backend.version.clone()), Arc::new(backend));
            }
        }
        *known = Known { seen: Some(view.revision()), backends: Arc::new(backends) };
        known.backends.clone()
    }

    /// The backend that must answer a request; `None` if this server answers it.
    pub(crate) fn backend_of(
        &self,
        replica: &Replica,
        dialer: &Dialer,
        info: &RequestInfo,
    ) -> Option<Arc<Backend>> {
        let (group, version) = if info.is_resource_request {
            (info.api_group.as_str(), info.api_version.as_str())
        } else {
            // The backend also serves the discovery document and the OpenAPI schema of its group and version.
            let path = info.path.trim_matches('/');
            let parts: Vec<&str> = path.strip_prefix("openapi/v3/").unwrap_or(path).splitn(4, '/').collect();
            match parts.as_slice() {
                ["api", version] => ("", *version),
                ["apis", group, version] => (*group, *version),
                _ => return None,
            }
        };
        let backends = self.backends(replica, dialer);
        if backends.is_empty() {
            return None;
        }
        backends.get(&(group.to_owned(), version.to_owned())).cloned()
    }
}
