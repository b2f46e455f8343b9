//! Observes the interfaces of this node's VipNetworks in each pass, for the conditions and the Lease. It changes
//! nothing in the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use litek8s_crds::attachment::AttachmentReports;
use litek8s_crds::{Finding, VipAddressSpec};
use litek8s_kernel::Master;
use litek8s_plan::Observed;

use super::Owner;
use crate::vip::attachment::Attachment;
use crate::vip::fitness;
use crate::vip::routers::{RouterStates, Routers};

/// What was last observed.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) routers: RouterStates,
    /// The master of each interface that has one.
    pub(super) masters: BTreeMap<String, Master>,
    /// The interfaces on which no VIP can answer, each with the reason.
    pub(super) unusable: BTreeMap<String, Finding>,
    pub(super) attachments: AttachmentReports,
    /// The VipNetworks to which their interfaces do not lead, each with the evidence.
    off_link: BTreeMap<String, Finding>,
}

impl Survey {
    /// Why no client can reach a VIP on this node, if that is known.
    pub(super) fn why_unreachable(&self, vip: &VipAddressSpec) -> Option<&Finding> {
        self.unusable.get(&vip.interface).or_else(|| self.off_link.get(&vip.network))
    }
}

impl Owner {
    pub(super) async fn survey(&mut self, observed: &Observed) {
        let (names, interfaces) = (self.index.interfaces(), &observed.interfaces);
        let survey = &mut self.memory.survey;
        survey.masters.clear();
        survey.unusable.clear();
        for name in names.values().copied().collect::<BTreeSet<&str>>() {
            let Some(interface) = interfaces.get(name) else { continue };
            // A link that cannot be read has just been deleted, which causes another pass.
            let master = self.kernel.master(interface.index).await.ok().flatten();
            let unusable = fitness::unusable(name, interface, master.as_ref());
            survey.unusable.extend(unusable.map(|why| (name.to_owned(), why)));
            survey.masters.extend(master.map(|master| (name.to_owned(), master)));
        }
        survey.attachments.clear();
        survey.off_link.clear();
        let mut routers = Routers::new();
        for (&network, &name) in &names {
            let is_usable = !survey.unusable.contains_key(name);
            let Some(spec) = self.index.spec(network) else { continue };
            let Some(attachment) = Attachment::new(network, spec, name, interfaces, is_usable) else {
                continue;
            };
            routers.extend(attachment.router());
            let report = attachment.report(&survey.routers, forwards);
            if report.is_off_link() {
                survey.off_link.insert(network.to_owned(), attachment.silence(report.router));
            }
            survey.attachments.insert(network.to_owned(), report);
        }
        self.routers.send_replace(routers);
    }
}

/// Whether packets of the family of `address` that arrive on the interface are forwarded. A sysctl that cannot be read
/// proves nothing against that.
fn forwards(interface: &str, address: IpAddr) -> bool {
    let conf = if address.is_ipv4() { format!("ipv4/conf/{interface}") } else { "ipv6/conf/all".to_owned() };
    !std::fs::read_to_string(format!("/proc/sys/net/{conf}/forwarding")).is_ok_and(|text| text.trim() == "0")
}
