//! The inputs of the index that say whose an address is, besides Services and Nodes.

use kube::ResourceExt;
use litek8s_client::Change;
use litek8s_crds::{VipAddress, VipGateway};

use super::{Index, Input};

impl Index {
    pub(super) fn apply_vip_address(&mut self, change: Change<VipAddress>) {
        let owners = &mut self.node.owners;
        match change {
            Change::Listed(all) => {
                self.missing.remove(&Input::VipAddresses);
                owners.clear_vip_addresses();
                self.dirty.extend(all.iter().flat_map(|one| owners.set_vip_address(one, true)));
            }
            Change::Applied(one) => self.dirty.extend(owners.set_vip_address(&one, true)),
            Change::Deleted(one) => self.dirty.extend(owners.set_vip_address(&one, false)),
        }
    }

    pub(super) fn apply_gateway(&mut self, change: Change<VipGateway>) {
        let entry =
            |gateway: &VipGateway| Some((gateway.name_any(), gateway.spec.destination_cidr.parse().ok()?));
        let mut gateways = self.node.owners.gateways.clone();
        match change {
            Change::Listed(all) => {
                self.missing.remove(&Input::VipGateways);
                gateways = all.iter().filter_map(|one| entry(one)).collect();
            }
            Change::Applied(one) => gateways.extend(entry(&one)),
            Change::Deleted(one) => gateways.retain(|name, _| *name != one.name_any()),
        }
        if gateways != self.node.owners.gateways {
            self.node.owners.gateways = gateways;
            self.dirty.extend(self.node.owners.external_services());
        }
    }
}
