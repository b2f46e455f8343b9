//! The calls to one device plugin. Each but `ListAndWatch` has a time limit.

use std::time::Duration;

use crate::RegisterError;
use crate::{CallError, Code, Endpoint, Responses};
use prost::Message;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};

use crate::devices::allocations::Candidates;
use crate::devices::error::Error;
use crate::devices::messages::{
    AllocateResponse, ContainerEdits, ContainerPreferredAllocationRequest, DeviceIds, DeviceIdsByContainer,
    DevicePluginOptions, ListAndWatchResponse, PreferredAllocationRequest,
};

const API_VERSION: &str = "v1beta1";
const GET_OPTIONS: &str = "/v1beta1.DevicePlugin/GetDevicePluginOptions";
const LIST_AND_WATCH: &str = "/v1beta1.DevicePlugin/ListAndWatch";
const GET_PREFERRED: &str = "/v1beta1.DevicePlugin/GetPreferredAllocation";
const ALLOCATE: &str = "/v1beta1.DevicePlugin/Allocate";
const PRE_START: &str = "/v1beta1.DevicePlugin/PreStartContainer";
/// A plugin may register a moment before it listens.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CONNECT_INTERVAL: Duration = Duration::from_millis(200);
/// Upstream's limit for `PreStartContainer`. It has none for the other calls.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A plugin that has answered once.
#[derive(Debug)]
pub(crate) struct Plugin {
    pub(crate) resource: String,
    pub(crate) options: DevicePluginOptions,
    endpoint: Endpoint,
    allocating: Mutex<()>,
}

impl Plugin {
    /// The error is for the plugin.
    pub(crate) async fn connect(
        resource: String,
        versions: &[String],
        endpoint: Endpoint,
    ) -> Result<Self, RegisterError> {
        if !versions.iter().any(|version| version == API_VERSION) {
            return Err(RegisterError::Unsupported(format!(
                "the API versions {versions:?} are not supported, only {API_VERSION}"
            )));
        }
        if !is_extended_resource(&resource) {
            return Err(RegisterError::Unsupported(format!(
                "{resource:?} is not the name of an extended resource, such as example.com/gpu"
            )));
        }
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        loop {
            match endpoint.call::<(), DevicePluginOptions>(GET_OPTIONS, (), CONNECT_TIMEOUT).await {
                Ok(options) => return Ok(Self { resource, options, endpoint, allocating: Mutex::default() }),
                Err(error) if error.code == Code::Unavailable && Instant::now() < deadline => {
                    sleep(CONNECT_INTERVAL).await;
                }
                Err(error) => {
                    return Err(RegisterError::Call(format!(
                        "GetDevicePluginOptions of {resource}: {error}"
                    )));
                }
            }
        }
    }

    pub(crate) async fn list_and_watch(&self) -> Result<Responses<ListAndWatchResponse>, CallError> {
        self.endpoint.stream(LIST_AND_WATCH, ()).await
    }

    /// Plugins are written for a kubelet that allocates for one container at a time.
    pub(crate) async fn lock(&self) -> Result<MutexGuard<'_, ()>, Error> {
        let guard = timeout(TIMEOUT, self.allocating.lock()).await;
        guard.map_err(|_| self.error(ALLOCATE, "it has not answered for other containers yet"))
    }

    /// Empty if there is no choice, or the plugin has no preference.
    pub(crate) async fn preferred(&self, candidates: Candidates) -> Result<Vec<String>, Error> {
        let Candidates { held, free, count } = candidates;
        if !self.options.get_preferred_allocation_available || held.len() >= count {
            return Ok(Vec::new());
        }
        let containers = vec![ContainerPreferredAllocationRequest {
            available: [held.clone(), free].concat(),
            must_include: held,
            size: count.try_into().unwrap_or(i32::MAX),
        }];
        let response: DeviceIdsByContainer =
            self.call(GET_PREFERRED, PreferredAllocationRequest { containers }).await?;
        Ok(response.containers.into_iter().next().unwrap_or_default().ids)
    }

    pub(crate) async fn allocate(&self, ids: Vec<String>) -> Result<ContainerEdits, Error> {
        let request = DeviceIdsByContainer { containers: vec![DeviceIds { ids }] };
        let response: AllocateResponse = self.call(ALLOCATE, request).await?;
        response.containers.into_iter().next().ok_or_else(|| self.error(ALLOCATE, "the response is empty"))
    }

    pub(crate) async fn pre_start(&self, ids: Vec<String>) -> Result<(), Error> {
        if self.options.pre_start_required { self.call(PRE_START, DeviceIds { ids }).await } else { Ok(()) }
    }

    async fn call<Q: Message + 'static, R: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: Q,
    ) -> Result<R, Error> {
        self.endpoint.call(path, request, TIMEOUT).await.map_err(|error| self.error(path, error))
    }

    fn error(&self, path: &'static str, cause: impl ToString) -> Error {
        let method = path.rsplit('/').next().unwrap_or(path);
        Error::Call { resource: self.resource.clone(), method, cause: cause.to_string() }
    }
}

/// Whether a plugin may have a resource of this name: a qualified name with a domain that is not Kubernetes' own.
pub fn is_extended_resource(resource: &str) -> bool {
    let Some((domain, name)) = resource.split_once('/') else { return false };
    let is_word = |word: &str, inner: &[char]| {
        !word.is_empty()
            && word.trim_matches(inner) == word
            && word.chars().all(|letter| letter.is_ascii_alphanumeric() || inner.contains(&letter))
    };
    // A quota puts `requests.` in front, and that must be a domain too.
    let is_domain = domain.len() <= 244
        && !domain.contains(char::is_uppercase)
        && domain.split('.').all(|label| is_word(label, &['-']));
    let is_reserved = domain.ends_with("kubernetes.io") || domain.starts_with("requests.");
    is_domain && !is_reserved && name.len() <= 63 && is_word(name, &['-', '_', '.'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_cannot_take_a_native_or_malformed_name() {
        for name in ["nvidia.com/mig-1g.5gb", "gpu.intel.com/i915_monitoring", "smarter-devices/ttyUSB0"] {
            assert!(is_extended_resource(name), "{name}");
        }
        for name in
            ["cpu", "kubernetes.io/x", "requests.a.io/x", "a.io/", "/x", "a.io/x/y", "A.io/x", "a.io/-x"]
        {
            assert!(!is_extended_resource(name), "{name}");
        }
    }
}
