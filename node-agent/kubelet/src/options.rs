//! The agent's flags that concern pods.

mod grace;
mod limits;

use std::path::PathBuf;

use crate::images::ImageArgs;
use crate::{Thresholds, root};

/// k3s' 5 % of the disk, but no more than a small machine needs to keep working.
const EVICTION_HARD: &str =
    "memory.available<100Mi,nodefs.available<5%,nodefs.available<2Gi,nodefs.inodesFree<5%";

const MAX_PODS: u16 = 110;
const KUBELET_PORT: u16 = 10250;

/// Which OCI runtime runs the containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum RuntimeOption {
    /// crun if it works on this machine, otherwise runc, otherwise none
    Auto,
    /// crun
    Crun,
    /// runc
    Runc,
    /// Run no pods on this node
    None,
}

/// How this node runs pods.
#[derive(Debug, Clone, clap::Args)]
#[group(id = "kubelet")]
#[command(next_help_heading = "Pods (not with --in-cluster)")]
pub struct Options {
    /// The OCI runtime that runs this node's pods
    #[arg(long, value_enum, default_value_t = RuntimeOption::Auto)]
    pub runtime: RuntimeOption,
    /// The maximum number of pods on this node
    #[arg(long, value_name = "COUNT", default_value_t = MAX_PODS, value_parser = clap::value_parser!(u16).range(1..))]
    pub max_pods: u16,
    /// Sysctls that pods can set in addition to the safe ones: names, or patterns such as
    /// `net.ipv4.conf.*`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = crate::config::sysctls::parse_pattern)]
    pub allowed_unsafe_sysctls: Vec<String>,
    #[command(flatten)]
    pub(crate) limits: limits::LimitOptions,
    #[command(flatten)]
    pub(crate) grace: grace::GraceOptions,
    /// Evict pods when a resource falls below its threshold. If a signal has two thresholds, the
    /// lower one applies
    #[arg(long, value_name = "SIGNAL<AMOUNT,...", default_value = EVICTION_HARD)]
    pub eviction_hard: Thresholds,
    /// The directory for new local-path volumes on this node; by default `storage` in the state
    /// directory
    #[arg(long, value_name = "DIR", value_parser = absolute)]
    pub default_local_storage_path: Option<PathBuf>,
    /// Where CSI drivers and backup programs find the node's volumes and put their sockets
    #[arg(long, value_name = "DIR", default_value = root::DEFAULT, value_parser = absolute)]
    pub kubelet_root_dir: PathBuf,
    /// The HTTPS port on which Prometheus and metrics-server scrape this node; 0 turns it off
    #[arg(long, value_name = "PORT", default_value_t = KUBELET_PORT)]
    pub kubelet_port: u16,
    /// The networks that can connect to --kubelet-port, in addition to the cluster's nodes and pods
    /// [default: all private ones]
    #[arg(long, value_name = "CIDR,...", value_delimiter = ',')]
    pub kubelet_allow_from: Option<Vec<ipnet::IpNet>>,
    /// A watchdog device, such as /dev/watchdog. It resets this machine if a pod that must be
    /// fenced is still running when its lease expires
    #[arg(long, value_name = "PATH", value_parser = absolute)]
    pub watchdog_device: Option<PathBuf>,
    /// Whether to store pods' Secrets and tokens on disk, encrypted. If false, pods that use them
    /// cannot start after a reboot until a server is reachable
    #[arg(long, value_name = "BOOL", default_value_t = true, action = clap::ArgAction::Set)]
    pub(crate) save_secrets: bool,
    /// Where images come from
    #[command(flatten)]
    pub images: ImageArgs,
}

impl Options {
    /// The defaults of all flags but `--runtime`.
    pub fn new(runtime: RuntimeOption) -> Self {
        let eviction_hard = EVICTION_HARD.parse().unwrap_or_default();
        Self {
            runtime,
            max_pods: MAX_PODS,
            allowed_unsafe_sysctls: Vec::new(),
            limits: limits::LimitOptions::default(),
            grace: grace::GraceOptions::default(),
            eviction_hard,
            default_local_storage_path: None,
            kubelet_root_dir: root::DEFAULT.into(),
            kubelet_port: KUBELET_PORT,
            kubelet_allow_from: None,
            watchdog_device: None,
            save_secrets: true,
            images: ImageArgs::default(),
        }
    }
}

fn absolute(text: &str) -> Result<PathBuf, &'static str> {
    litek8s_protocol::local_path::is_absolute(text)
        .then(|| text.into())
        .ok_or("expected an absolute path without ..")
}
