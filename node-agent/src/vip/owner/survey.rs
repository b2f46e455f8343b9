//! Observes the interfaces of this node's VipNetworks in each pass, for the conditions and the Lease. It changes
//! nothing in the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use litek8s_crds::Finding;
use litek8s_kernel::Master;
use litek8s_plan::Observed;

use super::Owner;
use crate::vip::attachment::Attachment;
use crate::vip::fitness;
use crate::vip::routers::Routers;

/// What was last observed.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The routers that do not answer.
    pub(super) silent: Routers,
    /// The master of each interface that has one.
    pub(super) masters: BTreeMap<String, Master>,
    /// The interfaces on which no VIP can answer, each with the reason.
    pub(super) unusable: BTreeMap<String, Finding>,
    /// What does not fit between the VipNetworks and their interfaces.
    pub(super) findings: Vec<Finding>,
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
        let usable = names.iter().filter(|(_, name)| !survey.unusable.contains_key(**name));
        let attachments: Vec<Attachment<'_>> = usable
            .filter_map(|(network, name)| {
                Attachment::new(network, self.index.spec(network)?, name, interfaces)
            })
            .collect();
        self.routers.send_replace(attachments.iter().filter_map(Attachment::router).collect());
        let findings = attachments.iter().flat_map(|one| one.findings(interfaces, &survey.silent, forwards));
        survey.findings = findings.collect();
    }
}

/// Whether packets of the family of `address` that arrive on the interface are forwarded. A sysctl that cannot be read
/// proves nothing against that.
fn forwards(interface: &str, address: IpAddr) -> bool {
    let conf = if address.is_ipv4() { format!("ipv4/conf/{interface}") } else { "ipv6/conf/all".to_owned() };
    !std::fs::read_to_string(format!("/proc/sys/net/{conf}/forwarding")).is_ok_and(|text| text.trim() == "0")
}
