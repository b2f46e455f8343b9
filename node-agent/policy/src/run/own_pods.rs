//! The Pods of this node, from the watch that its kubelet has anyway.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use litek8s_client::{Client, Selector, Subscription};

pub(super) struct OwnPods {
    pods: Subscription<Pod>,
    is_listed: bool,
}

impl OwnPods {
    pub(super) fn watch(client: &Client) -> Self {
        let own = Selector::all().fields(&format!("spec.nodeName={}", client.node_name()));
        Self { pods: client.watch(own), is_listed: false }
    }

    /// Cancel-safe.
    pub(super) async fn changed(&mut self) {
        self.pods.next().await;
        self.is_listed = true;
    }

    /// `None` until they are listed.
    pub(super) fn uids(&mut self) -> Option<BTreeSet<String>> {
        while self.pods.try_next().is_some() {
            self.is_listed = true;
        }
        self.is_listed
            .then(|| self.pods.objects().iter().filter_map(|pod| pod.metadata.uid.clone()).collect())
    }
}
