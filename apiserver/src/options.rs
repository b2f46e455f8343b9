//! The flags of `litek8s apiserver`.

mod hardening;
pub(crate) mod settings;

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use litek8s_cluster::options::server_name;
use litek8s_daemon::join_token::TokenSource;
use litek8s_daemon::serve;
use litek8s_workloads::failover::DEFAULT_TOLERATION_SECONDS;

pub(crate) use hardening::Hardening;
pub use hardening::HardeningOptions;
pub use litek8s_cluster::api_vip::ApiVips;
pub use litek8s_cluster::options::Heartbeat;
pub use litek8s_oidc::OidcOptions;
pub use settings::GivenFlags;

/// The shortest interval between two snapshots.
const SHORTEST: Duration = Duration::from_secs(1);

/// How the API server runs.
#[derive(Debug, Clone, clap::Args)]
pub struct Options {
    /// The directory (DIR) in which the cluster's data, keys and tokens are stored.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/litek8s")]
    pub data_dir: PathBuf,
    /// Address and port to serve on; may be repeated. Use 0.0.0.0:6443 to accept connections from
    /// other machines. Without this flag, one of several servers keeps its last address.
    /// Sockets passed by LISTEN_FDS are served as well.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:6443", value_parser = serve::address)]
    pub listen: Vec<SocketAddr>,
    /// The address at which other machines reach this server. The default is the --listen address
    /// or, if that is 0.0.0.0, the source address of the route to the other machines.
    #[arg(long, value_name = "ADDRESS")]
    pub advertise_address: Option<IpAddr>,
    /// This machine's IP address, or one IPv4 and one IPv6 address. Other machines use it unless
    /// --advertise-address is given.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub node_ip: Vec<IpAddr>,
    /// This machine's public address, if it is not on any interface (one per IP family). The API is
    /// advertised at this address.
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',')]
    pub node_external_ip: Vec<IpAddr>,
    /// The name of this server; the hostname by default.
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Additional host names or addresses for the server's certificate; may be repeated.
    #[arg(long, value_name = "NAME")]
    pub tls_san: Vec<String>,
    /// Where to write the administrator's kubeconfig; DIR/admin.kubeconfig by default.
    #[arg(long = "write-kubeconfig", visible_alias = "kubeconfig", value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Let other servers join this one; existing data is kept. Needed only once.
    #[arg(long, conflicts_with = "server")]
    pub cluster_init: bool,
    /// Join this server's cluster, using the token from its DIR/server-token. Needed at the first
    /// start, and again if the addresses of all servers have changed.
    #[arg(long, value_name = "URL")]
    pub server: Option<String>,
    /// The token for `server`; without that, the one chosen for a new cluster.
    #[command(flatten)]
    pub token: TokenSource,
    /// Address and port for Raft traffic between servers; by default the first --listen address,
    /// with its port plus one.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = serve::address)]
    pub raft_listen: Option<SocketAddr>,
    /// The port for Raft traffic between servers. Use it instead of --raft-listen to change only
    /// the port.
    #[arg(long, value_name = "PORT", conflicts_with = "raft_listen")]
    pub raft_port: Option<u16>,
    /// The timers of Raft.
    #[command(flatten)]
    pub heartbeat: Heartbeat,
    /// File with the passphrase for scheduled cluster snapshots; by default a random passphrase in
    /// DIR/secrets-encryption/snapshot-passphrase.
    #[arg(long, value_name = "FILE")]
    pub snapshot_passphrase_file: Option<PathBuf>,
    /// The interval between scheduled cluster snapshots, for example 30m or 12h.
    #[arg(long, value_name = "DURATION", default_value = "12h", value_parser = interval)]
    pub snapshot_interval: Duration,
    /// How many scheduled cluster snapshots to keep.
    #[arg(long, value_name = "N", default_value = "5")]
    pub snapshot_keep: NonZeroUsize,
    /// Where to write scheduled cluster snapshots; DIR/snapshots by default.
    #[arg(long, value_name = "DIR")]
    pub snapshot_dir: Option<PathBuf>,
    /// The server's URL in the administrator's kubeconfig; the first listening address by default.
    #[arg(long, value_name = "URL")]
    pub kubeconfig_server: Option<String>,
    /// File with the token that servers join with, created if missing; DIR/server-token by default.
    #[arg(long, value_name = "FILE")]
    pub server_token_file: Option<PathBuf>,
    /// File with the token that nodes join with, created if missing; DIR/agent-token by default.
    #[arg(long, value_name = "FILE")]
    pub agent_token_file: Option<PathBuf>,
    /// The IP range for Services. For dual stack, give an IPv4 and an IPv6 range, separated by a
    /// comma.
    #[arg(long, value_name = "CIDR", default_value = "10.43.0.0/16", value_delimiter = ',')]
    pub service_cidr: Vec<IpNet>,
    /// The IP range for pods. For dual stack, give an IPv4 and an IPv6 range, separated by a comma.
    #[arg(long, value_name = "CIDR", default_value = "10.42.0.0/16", value_delimiter = ',')]
    pub cluster_cidr: Vec<IpNet>,
    /// The largest object that is accepted, in bytes of JSON; the default is that of kube-apiserver with etcd.
    #[arg(long, value_name = "BYTES", default_value_t = 1_572_864,
        value_parser = clap::value_parser!(u32).range(65_536..=67_108_864))]
    pub max_object_bytes: u32,
    /// How many requests are served at once, not counting watches. All priority levels share the
    /// sum of this value and --max-mutating-requests-inflight. If the sum is 0, only administrators
    /// are served.
    #[arg(long, value_name = "N", default_value_t = 400)]
    pub max_requests_inflight: usize,
    /// Added to --max-requests-inflight.
    #[arg(long, value_name = "N", default_value_t = 200)]
    pub max_mutating_requests_inflight: usize,
    /// File with an audit Policy (audit.k8s.io/v1) that selects what to log. By default the
    /// metadata of every request is logged.
    #[arg(long, value_name = "FILE", requires = "audit_log_path")]
    pub audit_policy_file: Option<PathBuf>,
    /// Where to write the audit log, one JSON object per line. Auditing is off without this flag.
    #[arg(long, value_name = "FILE")]
    pub audit_log_path: Option<PathBuf>,
    /// Size in MiB at which the audit log is rotated.
    #[arg(long, value_name = "MIB", default_value_t = 100)]
    pub audit_log_maxsize: u64,
    /// How many rotated audit logs to keep.
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub audit_log_maxbackup: usize,
    /// The request timeout in seconds. It does not apply to watches.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = litek8s_daemon::duration::seconds::<u64>)]
    pub request_timeout: u64,
    /// Seconds to keep serving after SIGTERM while /readyz already fails, so that load balancers notice.
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = litek8s_daemon::duration::seconds::<u64>)]
    pub shutdown_delay: u64,
    /// Seconds that running requests get to finish when the server stops.
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = litek8s_daemon::duration::seconds::<u64>)]
    pub shutdown_grace: u64,
    /// All flags that the process was given, which the server records for a restore.
    #[arg(skip)]
    pub written_flags: Vec<String>,
}

/// Settings of the cluster. Those of the built-in controllers are named as the flags of kube-controller-manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::Args)]
pub struct ControllerOptions {
    /// A virtual IP for the API, held by one ready server at a time. Give an unused address on the
    /// servers' LAN, or an IPv4 and an IPv6 address separated by a comma. Servers that join inherit
    /// the setting.
    #[arg(long, value_name = "ADDRESS", default_value = ApiVips::NONE)]
    pub api_vip: ApiVips,
    /// Turn off the built-in scheduler, to run kube-scheduler or another one instead. Set this on
    /// all servers.
    #[arg(long)]
    pub disable_scheduler: bool,
    /// Do not create the StorageClass local-path or provision its volumes. Set this on all servers.
    #[arg(long)]
    pub disable_local_storage: bool,
    /// Do not create the Service kube-dns, so that your own DNS server can use its address. Set
    /// this on all servers.
    #[arg(long)]
    pub disable_kube_dns: bool,
    /// Do not register the metrics.k8s.io APIService, so that you can run your own metrics-server.
    /// Set this on all servers.
    #[arg(long)]
    pub disable_metrics_apiservice: bool,
    /// Store NetworkPolicies and ClusterNetworkPolicies without enforcing them. Set this on all
    /// servers.
    #[arg(long)]
    pub disable_network_policy: bool,
    /// How long a node may go without reporting before it is marked unreachable. Agents report every 2s,
    /// and kubelets every 10s.
    #[arg(long, value_name = "DURATION", default_value = "40s", value_parser = node_grace)]
    pub node_monitor_grace_period: Duration,
    /// How long a new pod stays on a node that is not ready, unless it has a toleration of its own.
    #[arg(long, value_name = "SECONDS", default_value_t = DEFAULT_TOLERATION_SECONDS)]
    pub default_not_ready_toleration_seconds: u32,
    /// How long a new pod stays on a node that is marked unreachable, unless it has a toleration of its own.
    #[arg(long, value_name = "SECONDS", default_value_t = DEFAULT_TOLERATION_SECONDS)]
    pub default_unreachable_toleration_seconds: u32,
    /// Do not try to distinguish dead nodes from nodes that are only cut off. As in upstream
    /// Kubernetes, only the grace period and tolerations then apply.
    #[arg(long)]
    pub disable_node_reachability: bool,
    /// Do not force-detach a CSI volume from an unreachable node until the node has the
    /// out-of-service taint.
    #[arg(long)]
    pub disable_force_detach_on_timeout: bool,
    /// How often each HorizontalPodAutoscaler is compared with its metrics.
    #[arg(long, value_name = "DURATION", default_value = "15s", value_parser = sync_period)]
    pub horizontal_pod_autoscaler_sync_period: Duration,
    /// How long usage must stay low before an autoscaler scales down, unless its behavior says otherwise.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = stabilization)]
    pub horizontal_pod_autoscaler_downscale_stabilization: Duration,
    /// Whether the caller runs nothing of the operator suite on the leader. It is stored with the cluster's settings.
    #[arg(skip)]
    pub disable_suite: bool,
    /// Whether the leader defines the kind BackupConfig and acts on it. `litek8s apiserver` always does.
    #[arg(skip)]
    pub backups: bool,
    /// Which settings of the cluster were on the command line; by default those that differ from their defaults.
    #[arg(skip)]
    pub given: GivenFlags,
}

impl Default for ControllerOptions {
    fn default() -> Self {
        Self {
            api_vip: ApiVips::default(),
            disable_scheduler: false,
            disable_local_storage: false,
            disable_kube_dns: false,
            disable_metrics_apiservice: false,
            disable_network_policy: false,
            node_monitor_grace_period: Duration::from_secs(40),
            default_not_ready_toleration_seconds: DEFAULT_TOLERATION_SECONDS,
            default_unreachable_toleration_seconds: DEFAULT_TOLERATION_SECONDS,
            disable_node_reachability: false,
            disable_force_detach_on_timeout: false,
            horizontal_pod_autoscaler_sync_period: Duration::from_secs(15),
            horizontal_pod_autoscaler_downscale_stabilization: Duration::from_secs(300),
            disable_suite: false,
            backups: false,
            given: GivenFlags::default(),
        }
    }
}

impl Options {
    /// The name of this server.
    pub fn node_name(&self) -> String {
        server_name(self.node_name.as_deref())
    }

    /// The address of the API for other machines, if a flag names one.
    pub(crate) fn api_address(&self) -> Option<IpAddr> {
        self.named(self.node_external_ip.iter().chain(&self.node_ip))
    }

    /// The same for Raft. Its port is often open only within a private network.
    pub(crate) fn raft_address(&self) -> Option<IpAddr> {
        self.named(self.node_ip.iter())
    }

    /// `--advertise-address`, or else the first of the machine's addresses that can lead to the first listener.
    fn named<'a>(&self, mut addresses: impl Iterator<Item = &'a IpAddr>) -> Option<IpAddr> {
        self.advertise_address.or_else(|| {
            let listener = self.listen.first()?.ip();
            let leads = |address: &&IpAddr| {
                listener == Ipv6Addr::UNSPECIFIED || address.is_ipv4() == listener.is_ipv4()
            };
            addresses.find(leads).copied().filter(|_| !listener.is_loopback())
        })
    }

    /// The settings of the audit log; `None` if it is disabled.
    pub fn audit(&self) -> Option<crate::audit::Settings> {
        Some(crate::audit::Settings {
            policy_file: self.audit_policy_file.clone(),
            path: self.audit_log_path.clone()?,
            max_bytes: self.audit_log_maxsize << 20,
            max_backups: self.audit_log_maxbackup,
        })
    }

    /// The path of the administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.kubeconfig.clone().unwrap_or_else(|| self.data_dir.join("admin.kubeconfig"))
    }
}

/// Parses an interval between snapshots.
fn interval(text: &str) -> Result<Duration, String> {
    let duration: jiff::SignedDuration = text.parse().map_err(|error| format!("{error}"))?;
    let duration = Duration::try_from(duration).ok().filter(|duration| *duration >= SHORTEST);
    duration.ok_or_else(|| format!("expected at least {} s", SHORTEST.as_secs()))
}

/// Below two heartbeats, one that is lost would make a healthy node unreachable.
fn node_grace(text: &str) -> Result<Duration, String> {
    timer(text, 20)
}

fn sync_period(text: &str) -> Result<Duration, String> {
    timer(text, 1)
}

fn stabilization(text: &str) -> Result<Duration, String> {
    timer(text, 0)
}

/// Parses a duration of at least so many seconds, and of at most an hour.
fn timer(text: &str, shortest: u64) -> Result<Duration, String> {
    let duration: jiff::SignedDuration = text.parse().map_err(|error| format!("{error}"))?;
    let range = Duration::from_secs(shortest)..=Duration::from_secs(3600);
    let duration = Duration::try_from(duration).ok().filter(|duration| range.contains(duration));
    duration.ok_or_else(|| format!("expected {shortest}s to 1h"))
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::{ControllerOptions, Options};

    #[test]
    fn the_timers_of_controllers_have_defaults_and_limits() {
        let parse = |line: &str| {
            let command = ControllerOptions::augment_args(clap::Command::new("apiserver"));
            let matches = command.try_get_matches_from(line.split(' ')).ok()?;
            Some(ControllerOptions::from_arg_matches(&matches).unwrap())
        };
        assert_eq!(parse("apiserver"), Some(ControllerOptions::default()));
        for (text, seconds) in
            [("1m30s", Some(90)), ("19s", None), ("61m", None), ("-30s", None), ("40", None)]
        {
            let parsed = parse(&format!("apiserver --node-monitor-grace-period={text}"));
            assert_eq!(parsed.map(|options| options.node_monitor_grace_period.as_secs()), seconds, "{text}");
        }
    }

    #[test]
    fn the_api_is_advertised_at_the_public_address_and_raft_at_the_private_one() {
        let own = "apiserver --node-ip fd00::1,10.0.0.1";
        for (flags, api, raft) in [
            ("", "", ""),
            ("--listen 0.0.0.0:6443", "10.0.0.1", "10.0.0.1"),
            ("--listen [::]:6443", "fd00::1", "fd00::1"),
            ("--listen 0.0.0.0:6443 --node-external-ip 192.0.2.1", "192.0.2.1", "10.0.0.1"),
            ("--listen 0.0.0.0:6443 --advertise-address 192.0.2.2", "192.0.2.2", "192.0.2.2"),
        ] {
            let command = Options::augment_args(clap::Command::new("apiserver"));
            let parsed = command.try_get_matches_from(format!("{own} {flags}").split_whitespace()).unwrap();
            let options = Options::from_arg_matches(&parsed).unwrap();
            assert_eq!(
                (options.api_address(), options.raft_address()),
                (api.parse().ok(), raft.parse().ok()),
                "{flags}"
            );
        }
    }

    #[test]
    fn the_first_server_refuses_a_token_that_it_would_not_use() {
        for flag in ["--token", "--token-file"] {
            let command = Options::augment_args(clap::Command::new("apiserver"));
            let full = format!("K10{}::server:x", "ab".repeat(32));
            let parsed = command.try_get_matches_from(["apiserver", "--cluster-init", flag, full.as_str()]);
            Options::from_arg_matches(&parsed.unwrap()).unwrap().token.read_chosen().unwrap_err();
        }
    }
}
