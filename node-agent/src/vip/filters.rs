//! Reads the node's [`Filters`] from the annotations of its VipAddresses and its VipGuard, and keeps the table that
//! closes ports at VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context;
use kube::ResourceExt;
use litek8s_crds::{ServicePorts, VipAddress, VipGuard, names};
use litek8s_kernel::{CachedTable, Netns, TableWatch, TableWriter};
use litek8s_nft::Table;
use litek8s_plan::{Desired, Filters, Observed, PORTS_TABLE, VipPorts};
use tokio::sync::watch;

use crate::probe_results::send_if_changed;

/// After how many failed writes of the table in a row the failure counts as lasting.
const LASTING: u32 = 4;

/// The filters that these objects ask for. A VipAddress of a controller that lists no ports is not filtered.
pub(super) fn read<'a>(addresses: impl Iterator<Item = &'a VipAddress>, guard: Option<&VipGuard>) -> Filters {
    let ports = addresses.filter_map(|address| {
        let annotations = address.annotations();
        let service = ServicePorts::parse(annotations.get(names::ANNOTATION_PORTS)?).numbers().collect();
        let others_open = annotations.get(names::ANNOTATION_OTHER_PORTS).map(|value| value == names::OPEN);
        Some((address.spec.virtual_cidr.parse().ok()?, VipPorts { service, others_open }))
    });
    let mut filters = Filters::default();
    filters.ports.extend(ports);
    if let Some(guard) = guard {
        filters
            .pod_networks
            .extend(listed::<ipnet::IpNet>(guard.annotations(), names::ANNOTATION_POD_NETWORKS));
        filters
            .unguarded_pods
            .extend(listed::<IpAddr>(guard.annotations(), names::ANNOTATION_UNGUARDED_PODS));
    }
    filters
}

/// The readable entries of an annotation that separates them by commas.
pub(super) fn listed<T: FromStr>(annotations: &BTreeMap<String, String>, key: &str) -> Vec<T> {
    let entries = annotations.get(key).into_iter().flat_map(|text| text.split(','));
    entries.filter_map(|entry| entry.parse().ok()).collect()
}

/// The filters in force, and the writer of their table.
pub(crate) struct FilterState {
    /// Those of the last known state until the API objects are known.
    pub(super) in_force: Filters,
    /// Their ports, for the mesh.
    pub(super) ports: watch::Sender<BTreeMap<ipnet::IpNet, VipPorts>>,
    table: Arc<Mutex<CachedTable>>,
    watch: TableWatch,
    /// What the kernel has, if that is known; the inner `None` is no table.
    written: Option<Option<Table>>,
    /// The VIPs that the kernel's table is known to close. A failed write leaves them closed.
    closed: BTreeSet<IpAddr>,
    /// The number of failed writes in a row.
    failures: u32,
}

/// A lasting failure to write the table.
pub(super) struct Unclosed {
    /// The desired VIPs that would be open although they must not be.
    pub(super) vips: BTreeSet<IpAddr>,
    pub(super) error: String,
}

impl FilterState {
    pub(super) fn open(last: Filters) -> anyhow::Result<Self> {
        let writer = TableWriter::open(&Netns::current()?, PORTS_TABLE)?;
        let watch = writer.watch();
        Ok(Self {
            ports: watch::Sender::new(last.ports.clone()),
            in_force: last,
            table: Arc::new(Mutex::new(CachedTable::new(writer))),
            watch,
            written: None,
            closed: BTreeSet::new(),
            failures: 0,
        })
    }

    /// Puts `filters` in force. A VIP that leaves stays closed for as long as its address is on the node.
    pub(super) fn update(&mut self, mut filters: Filters, wanted: &[litek8s_plan::Vip], observed: &Observed) {
        let leaving = observed.addresses.keys().map(|key| key.address);
        for vip in leaving.filter(|vip| !wanted.iter().any(|wanted| wanted.virtual_cidr == *vip)) {
            filters.ports.extend(self.in_force.ports.remove_entry(&vip));
        }
        send_if_changed(&self.ports, filters.ports.clone());
        self.in_force = filters;
    }

    /// Writes the table if it differs. This comes before an address is added. A failure that lasts is returned as
    /// [`Unclosed`], because VIPs expire while passes fail.
    pub(super) async fn close_ports(
        &mut self,
        desired: &Desired,
        observed: &Observed,
    ) -> anyhow::Result<Option<Unclosed>> {
        let closed = self.in_force.closed_vips(desired, observed);
        let Err(error) = self.write(self.in_force.ports_table(desired, observed)).await else {
            (self.closed, self.failures) = (closed, 0);
            return Ok(None);
        };
        self.failures = self.failures.saturating_add(1);
        if self.failures < LASTING {
            return Err(error);
        }
        let addresses = desired.addresses.keys().map(|key| key.address.addr());
        let vips = addresses.filter(|vip| closed.contains(vip) && !self.closed.contains(vip)).collect();
        Ok(Some(Unclosed { vips, error: format!("{error:#}") }))
    }

    async fn write(&mut self, wanted: Option<Table>) -> anyhow::Result<()> {
        if self.written.as_ref() == Some(&wanted) {
            return Ok(());
        }
        let (table, copy, is_known) = (self.table.clone(), wanted.clone(), self.written.take().is_some());
        let write = move || {
            let mut table = table.lock().unwrap_or_else(PoisonError::into_inner);
            if !is_known {
                table.invalidate();
            }
            table.write(copy)
        };
        let written = tokio::task::spawn_blocking(write).await?;
        let changes =
            written.with_context(|| format!("close the ports of VIPs in table inet {PORTS_TABLE}"))?;
        if !changes.is_empty() {
            tracing::info!(table = PORTS_TABLE, "nft, {} changes in one transaction", changes.len());
        }
        self.written = Some(wanted);
        Ok(())
    }

    /// Returns when another program has changed the table; the next write repairs it.
    pub(super) async fn changed(&mut self) {
        self.watch.changed().await;
        self.written = None;
        self.closed.clear();
    }
}

/// Deletes the table.
pub(super) fn remove() -> anyhow::Result<()> {
    Ok(TableWriter::open(&Netns::current()?, PORTS_TABLE)?.remove()?)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn address(cidr: &str, annotations: &Value) -> VipAddress {
        let spec = json!({
            "service": {"namespace": "shop", "name": "web"}, "index": 1, "network": "public", "node": "n1",
            "interface": "eth1", "virtualCIDR": cidr, "gatewayIP": "203.0.113.254",
            "firewallMark": 1, "routeTable": 20_001, "routingPriority": 20_001,
        });
        serde_json::from_value(json!({"metadata": {"annotations": annotations}, "spec": spec})).unwrap()
    }

    #[test]
    fn the_vip_of_an_older_controller_is_not_filtered_and_filters_survive_the_state_file() {
        let open = json!({names::ANNOTATION_PORTS: "UDP/53", names::ANNOTATION_OTHER_PORTS: "open"});
        let addresses = [address("203.0.113.10/24", &json!({})), address("203.0.113.11/24", &open)];
        let filters = read(addresses.iter(), None);
        let ports = VipPorts { service: [(17, 53)].into(), others_open: Some(true) };
        assert_eq!(filters.ports, [("203.0.113.11/24".parse().unwrap(), ports)].into());
        assert_eq!(serde_json::from_str::<Filters>(&json!(filters).to_string()).unwrap(), filters);
    }
}
