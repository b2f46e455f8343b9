//! Makes the result of a pass known: to the neighbours, the API, the other components, the log and the next agent.
//!
//! # Reasons: Events of Services
//!
//! - `VipAddressConflict`: Another host has one of the Service's VIPs, or answers for it. Any other
//!   reason that keeps a VipAddress off its node also gives an Event, whose name is that reason after `Vip`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::SystemTime;

use k8s_openapi::jiff::Timestamp;
use litek8s_client::{EventType, Recorder};
use litek8s_crds::VipAddress;
use litek8s_plan::{ForeignRule, Observed, Op, Overlap, overlaps};
use tokio::time::Instant;

use super::Owner;
use crate::probe_results::send_if_changed;
use crate::vip::egress::GatewaySource;
use crate::vip::node_plan::{NodePlan, Part};
use crate::vip::node_state::Assigned;
use crate::vip::state::Saved;
use crate::vip::{diagnostics, fitness, gateways, mdns, vips};

/// After how many consecutive repairs the interference of another program is reported.
const MIN_REPAIRS: u32 = 3;

/// The problems that the log already has.
#[derive(Debug, Default)]
pub(crate) struct Logged {
    /// Rules of other programs that match on our mark bits.
    mark_conflicts: Vec<ForeignRule>,
    /// Overlaps between VIPs' source networks and gateways' destinations.
    overlaps: BTreeSet<Overlap>,
}

impl Owner {
    /// Passes the gateways that select their clients to their component, and adds them to what is saved.
    pub(super) fn publish_client_gateways(&self, assigned: &mut Saved) {
        if self.state.index.synced() {
            self.outputs.client_gateways.send_if_modified(|before| {
                assigned.client_gateways = self.state.index.client_gateways(&assigned.facts, before.as_ref());
                before.replace(assigned.client_gateways.clone()) != *before
            });
        }
    }

    /// Tells the network which VIPs are here and which have left, after the kernel has taken `ops`.
    pub(super) async fn announce(&mut self, plan: &NodePlan, observed: &Observed, ops: &[Op]) {
        let (again, defended) = self.state.applied(plan, ops, Instant::now(), SystemTime::now());
        self.tasks.handover.publish(&self.state.handovers);
        send_if_changed(&self.outputs.over_mesh, Some(gateways::over_mesh(&plan.facts, &plan.vips)));
        self.advertise(&plan.vips, observed);
        for op in ops {
            if let Op::Announce { addresses, .. } = op {
                self.count_announcements(addresses);
            }
        }
        for (interface, addresses) in again {
            tracing::info!(interface, ?addresses, "announced again");
            if !self.send_announcements(&interface, &addresses).await {
                for address in addresses {
                    self.state.announcements.repeat(address);
                }
            }
        }
        for (interface, addresses) in defended {
            tracing::warn!(
                interface,
                ?addresses,
                "another host announces VIPs of this node, announcing them again"
            );
            self.send_announcements(&interface, &addresses).await;
        }
    }

    /// Reports an applied plan to the API, to `litek8s doctor`, and in the log and the metrics.
    pub(super) async fn report(&mut self, plan: &NodePlan, assigned: &Assigned, observed: &Observed) {
        self.log_mark_conflicts(observed, plan.facts.mask);
        self.log_overlaps(plan);
        send_if_changed(
            &self.tasks.mdns,
            mdns::publications(&assigned.saved.mdns_names, &plan.vips, observed),
        );
        self.metrics.vips.set(i64::try_from(plan.vips.desired.addresses.len()).unwrap_or(i64::MAX));
        // The first renewal of the Lease after an outage must already have the takeovers.
        let takeovers = self.state.takeovers(plan);
        self.outputs.lease.send_if_modified(|lease| lease.takeovers.replace(takeovers) != lease.takeovers);
        self.outputs.diagnostics.set(diagnostics::entries(
            &self.state.election,
            &plan.vips,
            self.state.is_online(),
        ));
        if !self.state.index.synced() {
            return;
        }
        if self.dataplane.has_read_kernel() {
            self.survey.uplinks = None;
        }
        let routers = self
            .survey
            .update(&self.dataplane.kernel, &self.state.index, &self.state.routers, observed)
            .await;
        self.tasks.routers.send_replace(routers);
        self.state.pool_probes.report(&mut self.survey.attachments);
        self.report_statuses(plan, assigned);
        let index = &self.state.index;
        send_if_changed(&self.outputs.holds, index.addresses().chain(index.leaving()).next().is_some());
        let has_clients = !assigned.saved.client_gateways.gateways.is_empty();
        let awaits_clients = self.state.reports.awaits_clients(has_clients, Instant::now());
        if self.tasks.bypass.update(&plan.facts, has_clients) && !awaits_clients {
            self.report_in_lease(plan, observed);
        }
        self.outputs.synced.cancel();
    }

    /// Saves what a successful pass was based on, and lets the pods start that waited for it.
    pub(super) fn save(&mut self, assigned: Saved) {
        self.file.save(Saved { bgp_peers: self.bgp.source.peers.clone(), ..self.state.to_save(assigned) });
        // Otherwise an agent that is restarted now would take the guards of these pods away.
        self.file.when_saved(std::mem::take(&mut self.state.admissions));
        let source = if self.state.index.synced() { GatewaySource::Listed } else { GatewaySource::Saved };
        self.outputs.gateway_source.send_replace(source);
        let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        self.metrics.last_success.set(time.as_secs_f64());
    }

    /// Returns whether it succeeded.
    async fn send_announcements(&self, interface: &str, addresses: &[IpAddr]) -> bool {
        let sent = self.dataplane.kernel.announce(interface, addresses).await;
        match &sent {
            Ok(()) => self.count_announcements(addresses),
            Err(error) => tracing::warn!(interface, %error, "failed to announce VIPs, continuing"),
        }
        sent.is_ok()
    }

    fn count_announcements(&self, addresses: &[IpAddr]) {
        self.metrics.announcements.inc_by(u64::try_from(addresses.len()).unwrap_or_default());
    }

    fn report_statuses(&mut self, plan: &NodePlan, assigned: &Assigned) {
        let (now, time) = (Instant::now(), Timestamp::now());
        let statuses = self.state.statuses(plan, assigned, &self.survey, &self.bgp.sessions, now, time);
        for (address, reason, message) in &statuses.events {
            record_event(self.client.recorder(), address, reason, message);
        }
        self.metrics.troubled(statuses.problems);
        for patch in statuses.patches {
            if let Err(refused) = self.tasks.patches.try_send(patch) {
                self.metrics.dropped_patches.inc();
                self.state.reports.dropped(&refused.into_inner().vip);
            }
        }
    }

    /// Updates the Lease's annotations about networks and gateways, and logs the gateways' problems when they changed.
    fn report_in_lease(&self, NodePlan { facts, vips: plan, .. }: &NodePlan, observed: &Observed) {
        let (index, bypass) = (&self.state.index, self.tasks.bypass.finding());
        let node = fitness::Node {
            networks: &index.interfaces(),
            routed: &index.routed(),
            interfaces: &observed.interfaces,
            masters: &self.survey.masters,
            attachments: &self.survey.attachments,
            without_bgp: &self.bgp.sessions.lost(),
            refused: self.dataplane.failure(Part::Coexistence),
            rules: &self.logged.mark_conflicts,
            undone: self.dataplane.repairs >= MIN_REPAIRS,
            bypass: bypass.as_ref(),
        };
        let mut says = fitness::says(&node);
        says.unavailable_networks.get_or_insert_default().extend(self.survey.undecided.clone());
        let said = gateways::said(&facts.gateways, plan, &index.gateways().1, &self.state.reports.clients);
        says.gateways = Some(said);
        says.bgp_sessions = Some(self.bgp.sessions.report());
        says.is_ready = true;
        let applied = plan.gateways.values().filter(|standing| standing.refused.is_none()).count();
        self.metrics.gateways.set(i64::try_from(applied).unwrap_or(i64::MAX));
        self.outputs.lease.send_if_modified(|before| {
            says.takeovers.clone_from(&before.takeovers);
            if before.gateways != says.gateways {
                for (gateway, standing) in &plan.gateways {
                    if let Some(why) = &standing.refused {
                        tracing::error!(gateway, %why, "failed to apply a VipGateway on this node, skipping it");
                    } else if !standing.unusable.is_empty() {
                        tracing::warn!(gateway, pods = ?standing.unusable, "this node cannot reach some pods of a gateway, and sends no traffic to those pods");
                    }
                }
            }
            std::mem::replace(before, says) != *before
        });
    }

    /// Logs each source network of a VIP with egress for which a gateway takes precedence: as an error once, then at
    /// debug level while it lasts.
    fn log_overlaps(&mut self, plan: &NodePlan) {
        let overlaps = overlaps(&plan.facts, &plan.vips);
        for overlap in &overlaps {
            let Overlap { vip, source, gateway, destination } = overlap;
            let text = "a source network of a VIP overlaps a gateway's destination, which takes precedence";
            if self.logged.overlaps.contains(overlap) {
                tracing::debug!(vip, %source, gateway, %destination, "{text}");
            } else {
                tracing::error!(vip, %source, gateway, %destination, "{text}");
            }
        }
        self.logged.overlaps = overlaps;
    }

    fn log_mark_conflicts(&mut self, observed: &Observed, mask: u32) {
        let conflicts = observed.mark_conflicts(mask);
        self.metrics.mark_conflicts.set(i64::try_from(conflicts.len()).unwrap_or(i64::MAX));
        if conflicts != self.logged.mark_conflicts {
            for rule in &conflicts {
                tracing::warn!(
                    priority = rule.priority,
                    fwmark = format!("{:#x}/{:#x}", rule.mark, rule.mask),
                    table = rule.table,
                    "a routing rule of another program matches the VIPs' mark bits: change firewallMarkMask in the VipConfig"
                );
            }
            self.logged.mark_conflicts = conflicts;
        }
    }
}

/// Records an Event on the Service, because that is where users look.
fn record_event(recorder: &Recorder, address: &VipAddress, reason: &str, message: &str) {
    let spec = &address.spec;
    let message = format!("{} on {}: {message}", spec.virtual_cidr, spec.node);
    recorder.record(vips::service_of(address), EventType::Warning, &format!("Vip{reason}"), message);
}
