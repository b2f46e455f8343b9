//! The flags that say how long pods get when the machine shuts down, named as the kubelet's settings.

use std::collections::BTreeMap;
use std::time::Duration;

use litek8s_daemon::duration::seconds;

use crate::pod::CRITICAL_PRIORITY;

const ORDINARY_SECONDS: u32 = 45;
const CRITICAL_SECONDS: u32 = 15;

/// Zero counts as not set, because that is the default in a kubelet's file.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct GraceOptions {
    /// The time that pods get to stop when the machine shuts down or at --cleanup, such as 5m; 45 s
    /// by default. It includes --shutdown-grace-period-critical-pods if that is set
    #[arg(long, value_name = "DURATION", value_parser = seconds::<u32>)]
    shutdown_grace_period: Option<u32>,
    /// The time that critical pods get to stop after the other pods; 15 s by default
    #[arg(long, value_name = "DURATION", value_parser = seconds::<u32>)]
    shutdown_grace_period_critical_pods: Option<u32>,
    /// Stop pods in the order of their priority, and give each range of priorities its own time, as
    /// in 0=30s,1000=5m. It replaces the other two grace periods
    #[arg(long, value_name = "PRIORITY=DURATION,...", value_delimiter = ',', value_parser = stage)]
    shutdown_grace_period_by_pod_priority: Vec<(i32, u32)>,
}

impl GraceOptions {
    /// The stages of a shutdown: the lowest priority of each, with its grace period. There is at least one.
    pub(crate) fn stages(&self) -> BTreeMap<i32, Duration> {
        let [total, critical] = [self.shutdown_grace_period, self.shutdown_grace_period_critical_pods]
            .map(|period| period.filter(|seconds| *seconds > 0));
        let ordinary = total.map_or(ORDINARY_SECONDS, |total| total.saturating_sub(critical.unwrap_or(0)));
        let two = [(0, ordinary), (CRITICAL_PRIORITY, critical.unwrap_or(CRITICAL_SECONDS))];
        let by_priority = self.shutdown_grace_period_by_pod_priority.as_slice();
        let stages = if by_priority.is_empty() { two.as_slice() } else { by_priority };
        stages.iter().map(|(priority, seconds)| (*priority, Duration::from_secs((*seconds).into()))).collect()
    }
}

fn stage(text: &str) -> Result<(i32, u32), String> {
    let parts = text.split_once('=').and_then(|(priority, period)| Some((priority.parse().ok()?, period)));
    let (priority, period) = parts.ok_or("expected PRIORITY=DURATION, as in 1000=5m")?;
    Ok((priority, seconds(period).map_err(|error| error.to_string())?))
}

#[cfg(test)]
mod tests {
    use clap::{Args, FromArgMatches};

    use super::*;

    fn stages(flags: &str) -> Result<Vec<(i32, u64)>, clap::Error> {
        let command = GraceOptions::augment_args(clap::Command::new("agent").no_binary_name(true));
        let flags = flags.split_whitespace().map(|flag| format!("--shutdown-grace-period{flag}"));
        let options = GraceOptions::from_arg_matches(&command.try_get_matches_from(flags)?)?;
        Ok(options.stages().into_iter().map(|(priority, period)| (priority, period.as_secs())).collect())
    }

    #[test]
    fn the_periods_mean_what_they_mean_to_a_kubelet() {
        for (flags, ordinary, critical) in [
            ("", 45, 15),
            ("=0s -critical-pods=0s", 45, 15),
            ("=5m0s", 300, 15),
            ("=30s -critical-pods=10s", 20, 10),
            ("-critical-pods=1m", 45, 60),
        ] {
            assert_eq!(stages(flags).unwrap(), [(0, ordinary), (CRITICAL_PRIORITY, critical)], "{flags}");
        }
        assert_eq!(stages("=0s -by-pod-priority=1000=5m,-10=5").unwrap(), [(-10, 5), (1000, 300)]);
        for flags in ["=soon", "=-1s", "-by-pod-priority=5m", "-by-pod-priority=high=5m"] {
            assert!(stages(flags).is_err(), "{flags}");
        }
    }
}
