//! The flags that must be the same on all servers. Their values are the cluster's: they are stored in the ConfigMap
//! `kube-system/litek8s-settings` under the names of the flags, and a joining server takes them.
//!
//! A flag overrides the stored value only when an operator has changed it since that server's last start. This module
//! only computes; `run::startup` and `servers::records` act.

use clap::parser::ValueSource;
use clap::{ArgMatches, Parser};
use ipnet::IpNet;
use litek8s_cluster::record::Record;

use crate::options::{ApiVips, ControllerOptions, Options, hardening};

pub(crate) use litek8s_cluster::protocol::{HEARTBEAT, Settings};

pub(crate) const RECORD: Record = Record("litek8s-settings");
pub(crate) const SERVICE_CIDR: &str = "service-cidr";
pub(crate) const CLUSTER_CIDR: &str = "cluster-cidr";
pub(crate) const API_VIP: &str = "api-vip";
const CONTROLLERS: &str = "controllers";

struct Setting {
    flag: &'static str,
    default: &'static str,
    value: fn(&Options, &ControllerOptions) -> String,
}

const SETTINGS: [Setting; 18] = [
    Setting { flag: API_VIP, default: ApiVips::NONE, value: |_, c| c.api_vip.to_string() },
    Setting { flag: SERVICE_CIDR, default: "10.43.0.0/16", value: |o, _| list(&o.service_cidr) },
    Setting { flag: CLUSTER_CIDR, default: "10.42.0.0/16", value: |o, _| list(&o.cluster_cidr) },
    Setting { flag: "max-object-bytes", default: "1572864", value: |o, _| o.max_object_bytes.to_string() },
    Setting {
        flag: HEARTBEAT,
        default: "100",
        value: |o, _| o.heartbeat.timers().heartbeat.as_millis().to_string(),
    },
    Setting { flag: CONTROLLERS, default: "true", value: |_, c| (!c.disable_suite).to_string() },
    Setting { flag: "disable-scheduler", default: "false", value: |_, c| c.disable_scheduler.to_string() },
    Setting {
        flag: "disable-local-storage",
        default: "false",
        value: |_, c| c.disable_local_storage.to_string(),
    },
    Setting { flag: "disable-kube-dns", default: "false", value: |_, c| c.disable_kube_dns.to_string() },
    Setting {
        flag: "disable-metrics-apiservice",
        default: "false",
        value: |_, c| c.disable_metrics_apiservice.to_string(),
    },
    Setting {
        flag: "disable-network-policy",
        default: "false",
        value: |_, c| c.disable_network_policy.to_string(),
    },
    Setting {
        flag: "node-monitor-grace-period",
        default: "40s",
        value: |_, c| format!("{:?}", c.node_monitor_grace_period),
    },
    Setting {
        flag: "default-not-ready-toleration-seconds",
        default: "300",
        value: |_, c| c.default_not_ready_toleration_seconds.to_string(),
    },
    Setting {
        flag: "default-unreachable-toleration-seconds",
        default: "300",
        value: |_, c| c.default_unreachable_toleration_seconds.to_string(),
    },
    Setting {
        flag: "disable-node-reachability",
        default: "false",
        value: |_, c| c.disable_node_reachability.to_string(),
    },
    Setting {
        flag: "disable-force-detach-on-timeout",
        default: "false",
        value: |_, c| c.disable_force_detach_on_timeout.to_string(),
    },
    Setting {
        flag: "horizontal-pod-autoscaler-sync-period",
        default: "15s",
        value: |_, c| format!("{:?}", c.horizontal_pod_autoscaler_sync_period),
    },
    Setting {
        flag: "horizontal-pod-autoscaler-downscale-stabilization",
        default: "300s",
        value: |_, c| format!("{:?}", c.horizontal_pod_autoscaler_downscale_stabilization),
    },
];

pub(crate) fn list(ranges: &[IpNet]) -> String {
    ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Which of these flags a command line has, so that one with its default value is told from one that was left out.
/// Flatten it before the options: clap takes their values out of the matches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GivenFlags {
    settings: [bool; SETTINGS.len()],
    /// `--listen`, which is each server's own.
    pub(crate) listen: bool,
}

impl clap::FromArgMatches for GivenFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given = |flag: &str| {
            let id = flag.replace('-', "_");
            matches.try_contains_id(&id).unwrap_or(false)
                && matches.value_source(&id) != Some(ValueSource::DefaultValue)
        };
        Ok(Self { settings: SETTINGS.map(|setting| is_given(setting.flag)), listen: is_given("listen") })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|given| *self = given)
    }
}

impl clap::Args for GivenFlags {
    fn augment_args(command: clap::Command) -> clap::Command {
        command
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        command
    }
}

/// All settings as these options have them.
pub(crate) fn of(options: &Options, controllers: &ControllerOptions) -> Settings {
    SETTINGS.iter().map(|setting| (setting.flag.to_owned(), (setting.value)(options, controllers))).collect()
}

/// The settings that the operator gave.
pub(crate) fn given(options: &Options, controllers: &ControllerOptions) -> Settings {
    let given = SETTINGS.iter().zip(controllers.given.settings).filter_map(|(setting, given)| {
        let value = (setting.value)(options, controllers);
        (given || value != setting.default).then(|| (setting.flag.to_owned(), value))
    });
    given.collect()
}

#[derive(Parser)]
struct Parsed {
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    controllers: ControllerOptions,
}

/// Overwrites the options with `settings`, which are checked as flags are. Those of later versions are ignored.
pub(crate) fn apply(
    settings: &Settings,
    options: &mut Options,
    controllers: &mut ControllerOptions,
) -> Result<(), String> {
    let mut all = of(options, controllers);
    all.iter_mut().for_each(|(flag, value)| *value = settings.get(flag).unwrap_or(value).clone());
    let suite = all.remove(CONTROLLERS);
    let arguments = all.into_iter().filter_map(|(flag, value)| match value.as_str() {
        "false" => None,
        "true" => Some(format!("--{flag}")),
        _ => Some(format!("--{flag}={value}")),
    });
    let parsed = Parsed::try_parse_from(std::iter::once(String::new()).chain(arguments));
    let parsed = parsed.map_err(|error| error.to_string().lines().next().unwrap_or_default().to_owned())?;
    options.service_cidr = parsed.options.service_cidr;
    options.cluster_cidr = parsed.options.cluster_cidr;
    options.max_object_bytes = parsed.options.max_object_bytes;
    options.heartbeat = parsed.options.heartbeat;
    controllers.api_vip = parsed.controllers.api_vip;
    controllers.disable_suite = suite.is_some_and(|suite| suite == "false");
    controllers.disable_scheduler = parsed.controllers.disable_scheduler;
    controllers.disable_local_storage = parsed.controllers.disable_local_storage;
    controllers.disable_kube_dns = parsed.controllers.disable_kube_dns;
    controllers.disable_metrics_apiservice = parsed.controllers.disable_metrics_apiservice;
    controllers.disable_network_policy = parsed.controllers.disable_network_policy;
    controllers.node_monitor_grace_period = parsed.controllers.node_monitor_grace_period;
    controllers.default_not_ready_toleration_seconds =
        parsed.controllers.default_not_ready_toleration_seconds;
    controllers.default_unreachable_toleration_seconds =
        parsed.controllers.default_unreachable_toleration_seconds;
    controllers.disable_force_detach_on_timeout = parsed.controllers.disable_force_detach_on_timeout;
    controllers.disable_node_reachability = parsed.controllers.disable_node_reachability;
    controllers.horizontal_pod_autoscaler_sync_period =
        parsed.controllers.horizontal_pod_autoscaler_sync_period;
    controllers.horizontal_pod_autoscaler_downscale_stabilization =
        parsed.controllers.horizontal_pod_autoscaler_downscale_stabilization;
    Ok(())
}

/// The settings in which `own` differs from the `cluster`, with both values; `None` if they agree.
pub(crate) fn differences(own: &Settings, cluster: &Settings) -> Option<String> {
    let differences = own.iter().filter_map(|(flag, own)| {
        let cluster = cluster.get(flag).filter(|cluster| *cluster != own)?;
        Some(format!("--{flag} is {own} here and {cluster} in the cluster"))
    });
    Some(differences.collect::<Vec<_>>().join("; ")).filter(|text| !text.is_empty())
}

/// The new values for the `cluster`, when the flags were `before` at the last start and are `given` now.
///
/// Removing a flag restores its default, except that address ranges stay: a forgotten flag must not renumber a cluster.
pub(crate) fn changes(before: &Settings, given: &Settings, cluster: &Settings) -> Settings {
    let change = |(flag, default): (&str, &str)| {
        // A cluster of a version without hardening flags has run with their defaults.
        let implied =
            (!cluster.is_empty() && hardening::DEFAULTS.contains(&(flag, default))).then_some(default);
        let [was, now, stored] = [before, given, cluster].map(|all| all.get(flag).map(String::as_str));
        let stored = stored.or(implied)?;
        let value = match now {
            Some(now) if Some(now) != was => now,
            None if was == Some(stored) && ![SERVICE_CIDR, CLUSTER_CIDR].contains(&flag) => default,
            Some(_) | None => return None,
        };
        (value != stored).then(|| (flag.to_owned(), value.to_owned()))
    };
    let flags = SETTINGS.iter().map(|setting| (setting.flag, setting.default));
    flags.chain(hardening::DEFAULTS).filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        given: GivenFlags,
        #[command(flatten)]
        options: Options,
        #[command(flatten)]
        controllers: ControllerOptions,
    }

    fn parse(line: &str) -> (Options, ControllerOptions) {
        let Line { given, options, controllers } =
            Line::parse_from(format!("apiserver {line}").split_whitespace());
        (options, ControllerOptions { given, ..controllers })
    }

    fn flags(line: &str) -> Settings {
        let (options, controllers) = parse(line);
        given(&options, &controllers)
    }

    #[test]
    fn every_setting_survives_its_text() {
        assert_eq!(flags(""), Settings::new(), "the defaults are those of the flags");
        let (options, mut controllers) = parse(
            "--service-cidr 10.200.0.0/16,fd43::/112 --cluster-cidr 10.100.0.0/16 --max-object-bytes 70000 --api-vip 192.0.2.9 \
             --raft-heartbeat-ms 300 --disable-scheduler --disable-local-storage --disable-network-policy --node-monitor-grace-period 1m30s \
             --default-not-ready-toleration-seconds 0 --default-unreachable-toleration-seconds 20 --disable-node-reachability \
             --disable-force-detach-on-timeout --disable-kube-dns --disable-metrics-apiservice \
             --horizontal-pod-autoscaler-sync-period 1500ms --horizontal-pod-autoscaler-downscale-stabilization 0s",
        );
        controllers.disable_suite = true;
        let cluster = given(&options, &controllers);
        assert_eq!(cluster.len(), SETTINGS.len());
        let (mut options, mut controllers) = parse("");
        apply(&cluster, &mut options, &mut controllers).unwrap();
        assert_eq!(of(&options, &controllers), cluster);
        let edited = Settings::from([(HEARTBEAT.to_owned(), "1".to_owned())]);
        assert!(apply(&edited, &mut options, &mut controllers).unwrap_err().contains(HEARTBEAT));
    }

    #[test]
    fn only_a_flag_that_was_changed_changes_the_cluster() {
        let own = "--service-cidr 10.200.0.0/16 --max-object-bytes 70000";
        let (options, controllers) = parse(own);
        let cluster = of(&options, &controllers);
        for (before, now, changed) in [
            (own, own, ""),
            ("", "", ""),
            ("", own, ""),
            ("--max-object-bytes 80000", "--max-object-bytes 80000", ""),
            ("--max-object-bytes 80000", "", ""),
            ("", "--max-object-bytes 80000", "--max-object-bytes 80000"),
            (own, "", "--max-object-bytes 1572864"),
            ("", "--service-cidr 10.43.0.0/16", "--service-cidr 10.43.0.0/16"),
        ] {
            assert_eq!(
                changes(&flags(before), &flags(now), &cluster),
                flags(changed),
                "{before:?} to {now:?}"
            );
        }
    }
}
