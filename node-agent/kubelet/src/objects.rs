//! The objects of the API that pods refer to. Nothing here touches the disk.
//!
//! A variable is read once, so its ConfigMap or Secret is fetched when the container starts. A volume follows its
//! source, so that one is watched: singly, as a node may read only what its pods name.

mod services;
mod source;
mod token;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service};
use kube::{Api, Resource};
use litek8s_client::{Change, Client, Selector, Subscription};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

pub(crate) use source::{Kind, Reference, Source, Sources};
pub(crate) use token::{Token, TokenSpec};

use crate::node_key::KeyState;
use crate::pod::Variables;

/// How long a request may take.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The API did not deliver an object.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("failed to fetch {object}: {cause}")]
pub struct FetchError {
    object: String,
    cause: String,
}

impl FetchError {
    pub(crate) fn timeout(object: &str) -> Self {
        Self { object: object.to_owned(), cause: "the API server did not answer in time".to_owned() }
    }
}

/// Reads ConfigMaps, Secrets, Services and tokens for all pods of a node.
#[derive(Clone)]
pub struct Objects {
    client: Client,
    /// Keeps the shared watch open, so that no container's start waits for a list.
    services: Arc<Subscription<Service>>,
    /// The key for the Secrets and tokens in the pods' copies on the disk.
    pub(crate) key: watch::Receiver<KeyState>,
}

impl Objects {
    /// Starts to watch Services. Without a key, no Secret is saved on the disk.
    pub fn new(client: Client) -> Self {
        Self {
            services: Arc::new(client.watch(Selector::all())),
            client,
            key: watch::channel(KeyState::Off).1,
        }
    }

    pub(crate) fn with_key(self, key: watch::Receiver<KeyState>) -> Self {
        Self { key, ..self }
    }

    /// Fetches a Secret. `None` if it does not exist.
    pub async fn secret(&self, namespace: &str, name: &str) -> Result<Option<Arc<Secret>>, FetchError> {
        get(Api::namespaced(self.client.kube(), namespace), name).await
    }

    /// Fetches a ConfigMap or a Secret. `None` if it does not exist.
    pub(crate) async fn source(&self, namespace: &str, of: &Reference) -> Result<Option<Source>, FetchError> {
        Ok(match of.kind {
            Kind::Secret => self.secret(namespace, &of.name).await?.map(Source::Secret),
            Kind::ConfigMap => {
                get(Api::namespaced(self.client.kube(), namespace), &of.name).await?.map(Source::ConfigMap)
            }
        })
    }

    /// Every version of a ConfigMap or a Secret from now on; `None` while it does not exist. Pods share the watch, which
    /// ends with the last of them.
    pub(crate) fn watch(&self, namespace: &str, of: &Reference) -> BoxStream<'static, Option<Source>> {
        if !is_object_name(&of.name) {
            return stream::iter([None]).boxed();
        }
        let selector = Selector::named(&of.name).in_namespace(namespace);
        macro_rules! versions {
            ($kind:ident) => {
                stream::unfold(self.client.watch::<$kind>(selector), |mut subscription| async move {
                    Some((newest(subscription.next().await).map(Source::$kind), subscription))
                })
                .boxed()
            };
        }
        match of.kind {
            Kind::ConfigMap => versions!(ConfigMap),
            Kind::Secret => versions!(Secret),
        }
    }

    /// The variables by which the containers of `pod` find Services.
    pub(crate) async fn service_variables(&self, pod: &Pod) -> Result<Variables, FetchError> {
        let mut subscription = self.services.resubscribe();
        match tokio::time::timeout(REQUEST_TIMEOUT, subscription.next()).await {
            Ok(Change::Listed(all)) => Ok(services::variables(pod, &all)),
            _ => Err(FetchError::timeout("services")),
        }
    }
}

fn newest<K>(change: Change<K>) -> Option<Arc<K>> {
    match change {
        Change::Listed(mut objects) => objects.pop(),
        Change::Applied(object) => Some(object),
        Change::Deleted(_) => None,
    }
}

/// The API does not check the names that a pod refers to. One that no object can have must not reach a URL or selector.
fn is_object_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

/// Fetches one object. `None` if it does not exist.
pub(crate) async fn get<K>(api: Api<K>, name: &str) -> Result<Option<Arc<K>>, FetchError>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    if !is_object_name(name) {
        return Ok(None);
    }
    let object = format!("{} {name:?}", K::kind(&()).to_lowercase());
    Ok(request(object, api.get_opt(name)).await?.map(Arc::new))
}

async fn request<T>(object: String, call: impl Future<Output = kube::Result<T>>) -> Result<T, FetchError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, call).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(kube::Error::Api(status))) => Err(FetchError { object, cause: status.message }),
        Ok(Err(error)) => Err(FetchError { object, cause: error.to_string() }),
        Err(_) => Err(FetchError::timeout(&object)),
    }
}
