//! What all pods of a node share.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::Resource;
use litek8s_client::{Client, EventType};
use litek8s_pod_worker::Record;
use litek8s_runtime::Runtime;
use tokio::sync::watch;

use crate::disk_source::Source;
use crate::fence_renewals::Renewals;
use crate::freeze_lock::FreezeLock;
use crate::images::Images;
use crate::launches::Launches;
use crate::metrics::KubeletMetrics;
use crate::objects::Objects;
use crate::plugins::Plugins;
use crate::pod::{PodContext, field_path};
use crate::standby_table::Standbys;
use crate::start_queue::StartQueue;
use crate::table::PodTable;
use crate::volumes::local_path::Store;
use crate::volumes::{Fill, PodVolumes};
use crate::{ClusterDns, PodNetwork};

/// The directory in the agent's state directory that has one directory for each pod, named by its UID.
pub(crate) const PODS: &str = "pods";

/// The services of a node that runs pods.
pub(crate) struct Host {
    pub(crate) client: Client,
    pub(crate) runtime: Runtime,
    pub(crate) images: Images,
    pub(crate) local_volumes: Store,
    pub(crate) standbys: Standbys,
    /// The claims and directories whose writers were evicted, while the disk is short of space.
    pub(crate) stopped_sources: watch::Sender<BTreeSet<Source>>,
    /// How full the local claims of its pods are, by `NAMESPACE/NAME`.
    pub(crate) claim_fills: watch::Sender<BTreeMap<String, Fill>>,
    pub(crate) plugins: Option<Plugins>,
    pub(crate) devices: litek8s_plugins::devices::Manager,
    pub(crate) objects: Objects,
    pub(crate) network: Arc<dyn PodNetwork>,
    pub(crate) dns: ClusterDns,
    pub(crate) table: PodTable,
    pub(crate) metrics: KubeletMetrics,
    pub(crate) starts: StartQueue,
    pub(crate) launches: Launches,
    pub(crate) freezes: FreezeLock,
    pub(crate) renewals: Renewals,
    pub(crate) watchdog_device: Option<PathBuf>,
    pub(crate) state_dir: PathBuf,
    /// The node's internal addresses.
    pub(crate) ips: watch::Receiver<Vec<IpAddr>>,
    /// The patterns of `--allowed-unsafe-sysctls`.
    pub(crate) unsafe_sysctls: Vec<String>,
    /// The node's part of every pod's context, without its addresses.
    pub(crate) context: PodContext,
}

impl Host {
    pub(crate) fn pod_dir(&self, uid: &str) -> PathBuf {
        self.state_dir.join(PODS).join(uid)
    }

    pub(crate) fn pod_volumes(&self, uid: &str) -> PodVolumes {
        PodVolumes::on_node(
            self.client.clone(),
            self.objects.clone(),
            self.pod_dir(uid),
            self.plugins.as_ref(),
        )
    }

    /// The UIDs of the pods that have CSI volumes.
    pub(crate) fn csi_pods(&self) -> BTreeSet<String> {
        self.plugins.as_ref().map(|plugins| plugins.csi.pods()).unwrap_or_default()
    }

    /// `crun` or `runc`.
    pub(crate) fn runtime_name(&self) -> &str {
        self.runtime.version().split("://").next().unwrap_or_default()
    }

    /// Records an Event on a pod or one of its containers.
    pub(crate) fn record(&self, pod: &Pod, record: Record) {
        let field_path = record.container.map(|name| field_path(pod, &name));
        let about = ObjectReference { field_path, ..pod.object_ref(&()) };
        let kind = if record.warning { EventType::Warning } else { EventType::Normal };
        self.client.recorder().record(about, kind, &record.reason, record.message);
    }
}
