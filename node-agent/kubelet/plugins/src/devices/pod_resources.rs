//! The pod resources API, from which exporters learn which container has which device. No CPU or memory is exclusive.

use std::path::Path;
use std::sync::Arc;

use crate::Server;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use k8s_openapi::api::core::v1::{Container, Pod};
use prost::Message;

use crate::devices::{Manager, socket};

/// `ListPodResourcesResponse`, and with one pod `GetPodResourcesResponse`.
#[derive(Clone, PartialEq, Message)]
struct PodList {
    #[prost(message, repeated, tag = "1")]
    pods: Vec<PodResources>,
}

/// Also `GetPodResourcesRequest`, which has the first two fields.
#[derive(Clone, PartialEq, Message)]
struct PodResources {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    namespace: String,
    #[prost(message, repeated, tag = "3")]
    containers: Vec<ContainerResources>,
}

#[derive(Clone, PartialEq, Message)]
struct ContainerResources {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    devices: Vec<ContainerDevices>,
}

#[derive(Clone, PartialEq, Message)]
struct ContainerDevices {
    #[prost(string, tag = "1")]
    resource_name: String,
    #[prost(string, repeated, tag = "2")]
    device_ids: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct AllocatableResourcesResponse {
    #[prost(message, repeated, tag = "1")]
    devices: Vec<ContainerDevices>,
}

struct Lister {
    manager: Manager,
    pods: Box<dyn Fn() -> Vec<Arc<Pod>> + Send + Sync>,
}

impl Manager {
    /// Serves `PodResourcesLister` below the kubelet's `root`, about the `pods` that have not finished. Returns only if
    /// another kubelet listens there.
    pub async fn serve_pod_resources(&self, root: &Path, pods: Box<dyn Fn() -> Vec<Arc<Pod>> + Send + Sync>) {
        let lister = Arc::new(Lister { manager: self.clone(), pods });
        let server = Server::default()
            .method("/v1.PodResourcesLister/List", lister.method(|it, ()| Ok(it.list())))
            .method("/v1alpha1.PodResourcesLister/List", lister.method(|it, ()| Ok(it.list())))
            .method("/v1.PodResourcesLister/Get", lister.method(|it, wanted| it.get(&wanted)))
            .method(
                "/v1.PodResourcesLister/GetAllocatableResources",
                lister.method(|it, ()| Ok(it.allocatable())),
            );
        if let Some(listener) = socket::listen(&root.join(socket::POD_RESOURCES)).await {
            server.serve(listener).await;
        }
    }
}

impl Lister {
    fn method<Q, R: Send + 'static>(
        self: &Arc<Self>,
        respond: fn(&Self, Q) -> Result<R, String>,
    ) -> impl Fn(Q) -> BoxFuture<'static, Result<R, String>> + use<Q, R> {
        let this = self.clone();
        move |request| ready(respond(&this, request)).boxed()
    }

    fn list(&self) -> PodList {
        PodList { pods: (self.pods)().iter().filter_map(|pod| self.describe(pod)).collect() }
    }

    fn get(&self, PodResources { name, namespace, .. }: &PodResources) -> Result<PodList, String> {
        let pod = self.list().pods.into_iter().find(|pod| pod.name == *name && pod.namespace == *namespace);
        Ok(PodList {
            pods: vec![pod.ok_or_else(|| format!("the pod {namespace}/{name} is not on this node"))?],
        })
    }

    fn allocatable(&self) -> AllocatableResourcesResponse {
        let inventory = self.manager.inventory();
        let inventory = inventory.borrow();
        let healthy = |resource_name: String| {
            let device_ids = inventory.listed(&resource_name).ok()?.1.iter().cloned().collect();
            Some(ContainerDevices { resource_name, device_ids })
        };
        AllocatableResourcesResponse {
            devices: inventory.capacity().into_keys().filter_map(healthy).collect(),
        }
    }

    /// As upstream, it leaves out the init containers that end: their devices pass to the others.
    fn describe(&self, Pod { metadata, spec, .. }: &Pod) -> Option<PodResources> {
        let (uid, spec, allocations) = (metadata.uid.as_ref()?, spec.as_ref()?, self.manager.allocations());
        let describe = |Container { name, .. }: &Container| {
            let own = allocations.0.iter().filter(|it| it.key.pod == *uid && it.key.container == *name);
            let devices = own.map(|it| ContainerDevices {
                resource_name: it.key.resource.clone(),
                device_ids: it.ids.clone(),
            });
            ContainerResources { name: name.clone(), devices: devices.collect() }
        };
        let sidecars = spec.init_containers.iter().flatten().filter(|it| litek8s_podspec::is_sidecar(it));
        Some(PodResources {
            name: metadata.name.clone()?,
            namespace: metadata.namespace.clone()?,
            containers: sidecars.chain(&spec.containers).map(describe).collect(),
        })
    }
}
