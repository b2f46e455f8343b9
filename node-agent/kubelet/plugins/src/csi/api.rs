//! Requests and watches with a time limit, and the Secrets and tokens that go to a driver. Those are never stored.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{ObjectReference, Secret, SecretReference, ServiceAccount};
use k8s_openapi::api::storage::v1::CSIDriverSpec;
use kube::Api;
use kube::api::{PatchParams, PostParams};
use litek8s_client::{Change, Client, FIELD_MANAGER, Object, Selector, Subscription};

use crate::csi::messages::Map;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(15);
const TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";

/// `action` is such as `get the Node`.
pub(crate) async fn send<T>(
    action: &str,
    request: impl Future<Output = kube::Result<T>>,
) -> Result<T, String> {
    let cause = match tokio::time::timeout(TIMEOUT, request).await {
        Ok(Ok(response)) => return Ok(response),
        Ok(Err(kube::Error::Api(status))) => status.message.clone(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the API server does not answer".to_owned(),
    };
    Err(format!("failed to {action}: {cause}"))
}

pub(crate) fn patch_params() -> PatchParams {
    PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() }
}

/// One watched object.
pub(crate) struct Watched<K> {
    subscription: Subscription<K>,
    is_listed: bool,
}

impl<K: Object> Watched<K> {
    pub(crate) fn new(client: &Client, selector: Selector) -> Self {
        Self { subscription: client.watch(selector), is_listed: false }
    }

    /// `None` if it does not exist, and before it is listed.
    pub(crate) fn get(&self) -> Option<Arc<K>> {
        self.subscription.objects().pop()
    }

    /// Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        let change = self.subscription.next().await;
        self.is_listed |= matches!(change, Change::Listed(_));
    }

    /// Waits until it is known whether the object exists.
    pub(crate) async fn listed(&mut self) -> Result<Option<Arc<K>>, String> {
        if !self.is_listed && tokio::time::timeout(TIMEOUT, self.changed()).await.is_err() {
            return Err(format!("failed to get the {}: the API server does not answer", K::kind(&())));
        }
        Ok(self.get())
    }
}

pub(crate) async fn secret(client: &Client, reference: Option<&SecretReference>) -> Result<Map, String> {
    let Some(reference) = reference else { return Ok(Map::new()) };
    let namespace = reference.namespace.as_deref().unwrap_or_default();
    let name = reference.name.as_deref().unwrap_or_default();
    let secrets = Api::<Secret>::namespaced(client.kube(), namespace);
    let secret = send(&format!("get the Secret {namespace}/{name}"), secrets.get(name)).await?;
    let entries = secret.data.into_iter().flatten().map(|(key, value)| match String::from_utf8(value.0) {
        Ok(text) => Ok((key, text)),
        Err(_) => {
            Err(format!("the key {key:?} of the Secret {namespace}/{name} is not UTF-8, which CSI requires"))
        }
    });
    entries.collect()
}

/// The entry with the tokens that `driver` asks for, if any. They are bound to `pod`.
pub(crate) async fn tokens(
    client: &Client,
    driver: &CSIDriverSpec,
    pod: &ObjectReference,
    account: &str,
) -> Result<Option<(String, String)>, String> {
    let accounts =
        Api::<ServiceAccount>::namespaced(client.kube(), pod.namespace.as_deref().unwrap_or_default());
    let mut tokens = BTreeMap::new();
    for wanted in driver.token_requests.as_deref().unwrap_or_default() {
        let spec = TokenRequestSpec {
            audiences: Some(if wanted.audience.is_empty() {
                Vec::new()
            } else {
                vec![wanted.audience.clone()]
            }),
            bound_object_ref: Some(BoundObjectReference {
                api_version: pod.api_version.clone(),
                kind: pod.kind.clone(),
                name: pod.name.clone(),
                uid: pod.uid.clone(),
            }),
            expiration_seconds: wanted.expiration_seconds,
            ..TokenRequestSpec::default()
        };
        let (request, parameters) =
            (TokenRequest { spec: Some(spec), ..TokenRequest::default() }, PostParams::default());
        let call = accounts.create_subresource("token", account, &parameters, &request);
        let response: TokenRequest = send("get a token of the ServiceAccount", call).await?;
        tokens.insert(wanted.audience.clone(), response.status);
    }
    Ok((!tokens.is_empty()).then(|| (TOKENS.to_owned(), serde_json::json!(tokens).to_string())))
}
