//! Passes each change of this server's state on to the log, the metrics and the server's Lease.
//!
//! # Metrics: API server
//!
//! - `litek8s_api_vip_held` (gauge, by `address`): 1 on the server that holds the API's virtual IP (VIP).
//! - `litek8s_api_vip_takeovers_total`, `litek8s_api_vip_conflicts_total` (counter, by `address`): How often this
//!   server took over the API's VIP, and how often it gave the VIP up because another host answered for it.

use std::net::IpAddr;

use litek8s_cluster::api_vip::{ApiVips, Report, State};
use litek8s_daemon::metrics::Metrics;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::watch;

type Labels = [(&'static str, String); 1];

pub(crate) struct Reporter {
    reports: watch::Sender<Vec<Report>>,
    held: Family<Labels, Gauge>,
    takeovers: Family<Labels, Counter>,
    conflicts: Family<Labels, Counter>,
}

impl Reporter {
    pub(crate) fn new(vips: ApiVips, reports: watch::Sender<Vec<Report>>, metrics: &Metrics) -> Self {
        reports.send_replace(vips.addresses().map(|address| Report::new(address, State::NotReady)).collect());
        let this = Self {
            reports,
            held: Family::default(),
            takeovers: Family::default(),
            conflicts: Family::default(),
        };
        for labels in vips.addresses().map(labels) {
            this.held.get_or_create(&labels).set(0);
            this.takeovers.get_or_create(&labels).inc_by(0);
            this.conflicts.get_or_create(&labels).inc_by(0);
        }
        metrics.register(|registry| {
            registry.register("litek8s_api_vip_held", "Whether this server holds the VIP", this.held.clone());
            registry.register(
                "litek8s_api_vip_takeovers",
                "Times that this server took the VIP",
                this.takeovers.clone(),
            );
            let help = "Times that this server left the VIP to another host that claimed it";
            registry.register("litek8s_api_vip_conflicts", help, this.conflicts.clone());
        });
        this
    }

    pub(crate) fn report(&self, report: &Report) {
        let (Report { address, state, .. }, mut is_new_state) = (report, false);
        self.reports.send_if_modified(|all| {
            let Some(known) = all.iter_mut().find(|known| known.address == *address && **known != *report)
            else {
                return false;
            };
            is_new_state = known.state != *state;
            known.clone_from(report);
            true
        });
        if !is_new_state {
            return;
        }
        let is_holder = *state == State::Holder;
        self.held.get_or_create(&labels(*address)).set(i64::from(is_holder));
        self.takeovers.get_or_create(&labels(*address)).inc_by(u64::from(is_holder));
        if let State::Failed(error) = state {
            tracing::warn!(
                %address,
                %error,
                retry = true,
                "failed to take part in the election for the API's VIP, retrying"
            );
        } else {
            tracing::info!(%address, "the API's VIP: this server {state}");
        }
    }

    pub(crate) fn conflict(&self, address: IpAddr, mac: &str) {
        self.conflicts.get_or_create(&labels(address)).inc();
        tracing::warn!(%address, mac, "failed to keep the API's VIP: another host is using the address; standing by");
    }
}

fn labels(address: IpAddr) -> Labels {
    [("address", address.to_string())]
}
