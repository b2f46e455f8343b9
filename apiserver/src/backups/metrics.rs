//! The metrics of backups. The leader reads them from the store at each scrape; other servers have none.
//!
//! # Metrics: API server
//!
//! - `litek8s_backup_claim_last_success_timestamp_seconds` (gauge, by `namespace`, `persistentvolumeclaim`): The Unix
//!   time of each local PVC's last good backup, or 0 if it has none or only one on its own disk.
//! - `litek8s_backup_claim_last_verified_timestamp_seconds` (gauge, by `namespace`, `persistentvolumeclaim`): The
//!   Unix time at which a backup of each local PVC was last verified, or 0.
//! - `litek8s_backup_claim_state` (gauge, by `namespace`, `persistentvolumeclaim`, `state`): 1 for the state of each
//!   PVC's backup, or for the reason why it is not backed up.
//! - `litek8s_backup_server_last_success_timestamp_seconds` (gauge): The Unix time of the last good backup of the
//!   cluster snapshot, or 0.
//! - `litek8s_backup_overdue_before_timestamp_seconds` (gauge): A backup from before this Unix time has missed a
//!   whole period of the schedule.
//! - `litek8s_backup_condition` (gauge): 1 for each `condition` of the BackupConfig, with its `status` and `reason`.

use jiff::Timestamp;
use litek8s_daemon::metrics::{GaugeFamily, Gauges, Metrics};
use litek8s_raft::Replica;
use litek8s_workloads::backups::Summary;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

/// Adds them to a registry.
pub(crate) fn observe(registry: &Metrics, replica: Replica) {
    registry.register(|r| r.register_collector(Box::new(BackupCollector(replica))));
}

struct BackupCollector(Replica);

impl std::fmt::Debug for BackupCollector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackupCollector").finish_non_exhaustive()
    }
}

impl Collector for BackupCollector {
    fn encode(&self, encoder: DescriptorEncoder) -> std::fmt::Result {
        let gauges = Gauges::default();
        if self.0.leadership().borrow().leader {
            gauges.set(families(Summary::of(&self.0.view(), Timestamp::now())));
        }
        gauges.encode(encoder)
    }
}

fn families(summary: Summary) -> Vec<GaugeFamily> {
    let seconds = |time: Option<Timestamp>| time.map_or(0, Timestamp::as_second);
    let labels = |claim: &str| claim.split('/').map(str::to_owned).collect::<Vec<_>>();
    vec![
        GaugeFamily {
            name: "litek8s_backup_claim_last_success_timestamp_seconds",
            help: "The moment of a local claim's last good backup, Unix time; 0 if it has none, or has it on its own disk",
            labels: &["namespace", "persistentvolumeclaim"],
            series: summary.claims.iter().map(|(name, time)| (labels(name), seconds(*time))).collect(),
        },
        GaugeFamily {
            name: "litek8s_backup_claim_last_verified_timestamp_seconds",
            help: "When a backup of a local claim was last read back, Unix time; 0 if none was",
            labels: &["namespace", "persistentvolumeclaim"],
            series: summary.verified.iter().map(|(name, time)| (labels(name), seconds(*time))).collect(),
        },
        GaugeFamily {
            name: "litek8s_backup_claim_state",
            help: "1 for the state of each claim's backup, or for the reason why the claim is not covered",
            labels: &["namespace", "persistentvolumeclaim", "state"],
            series: summary
                .states
                .into_iter()
                .map(|(name, state)| ([labels(&name), vec![state]].concat(), 1))
                .collect(),
        },
        GaugeFamily::single(
            "litek8s_backup_server_last_success_timestamp_seconds",
            "The moment of the server's last snapshot in the repository, Unix time; 0 if it has none",
            seconds(summary.server),
        ),
        GaugeFamily::single(
            "litek8s_backup_overdue_before_timestamp_seconds",
            "A backup from before this Unix time has missed a whole period of the schedule",
            seconds(summary.overdue_before),
        ),
        GaugeFamily {
            name: "litek8s_backup_condition",
            help: "1 for each condition of the BackupConfig",
            labels: &["condition", "status", "reason"],
            series: summary
                .conditions
                .into_iter()
                .map(|it| (vec![it.type_, it.status, it.reason], 1))
                .collect(),
        },
    ]
}
