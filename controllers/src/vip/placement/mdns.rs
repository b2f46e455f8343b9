//! Decides who gets each `.local` name, and which VIPs it resolves to. Pure.
//!
//! A Service's names resolve to the VIPs that it was granted. An Ingress's hosts resolve to the VIPs in its status, on those
//! LANs where its namespace may have VIPs itself.
//!
//! A name has one owner in the cluster, who keeps it for as long as it asks for it. So no edit in another namespace takes a
//! name away. A free name goes to a claim that has a VIP, then to a Service before an Ingress, then to the older object.
//! Claims for the same addresses, such as two Ingresses with different paths of one host, are no conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jiff::Timestamp;
use kube::ResourceExt;
use litek8s_crds::{VipAddress, VipService, names};

use super::grants::Listed;
use super::networks::Networks;
use super::note::{Note, NoteKind, Subject};
use crate::cidr;
use crate::vip::inputs::{Inputs, Service};

/// How many addresses a name has.
const MAX_ADDRESSES: usize = 8;
/// How many names a VIP has, so that they fit into the annotations of its VipAddress.
const MAX_PER_VIP: usize = 256;
/// How many of them the Ingresses of one namespace have, so that room is left for other namespaces.
const MAX_PER_NAMESPACE: usize = 128;

/// The owner of each name.
type Owners = BTreeMap<String, Subject>;

/// The names of all VIPs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Names {
    /// Each holder gets all addresses of a name. Holders that answered with different ones would be in conflict.
    by_vip: BTreeMap<IpAddr, BTreeMap<String, BTreeSet<IpAddr>>>,
    /// Why an object does not get a name that it asks for.
    refusals: BTreeMap<Subject, Vec<String>>,
}

struct Claim<'a> {
    name: &'a str,
    subject: Subject,
    namespace: &'a str,
    created: Timestamp,
    addresses: BTreeSet<IpAddr>,
}

impl Names {
    /// `before` are the owners of the last decision. After a restart, the names in the VipAddresses stand in for them.
    pub(super) fn decide<'a>(
        inputs: &'a Inputs,
        listed: &[(&'a Service, Vec<Listed<'_>>)],
        networks: &Networks<'_>,
        before: &Owners,
    ) -> (Self, Owners) {
        let mut all = Self::default();
        let mut claims = all.of_services(listed);
        claims.extend(all.of_ingresses(inputs, listed, networks));
        let is_owner = |claim: &Claim<'_>| before.get(claim.name) == Some(&claim.subject);
        claims.sort_by_cached_key(|claim| {
            let published = inputs.published_names.get(claim.name);
            let is_published = published.is_some_and(|addresses| !addresses.is_disjoint(&claim.addresses));
            let rank = (!is_owner(claim), !is_published, claim.addresses.is_empty(), claim.is_of_ingress());
            (rank, claim.created, claim.subject.clone())
        });
        let (mut winners, mut counts) = (BTreeMap::<&str, &Claim<'_>>::new(), BTreeMap::<&str, usize>::new());
        for claim in &claims {
            let (name, count) = (claim.name, counts.entry(claim.namespace).or_default());
            let is_full =
                |vip: &&IpAddr| all.by_vip.get(*vip).is_some_and(|names| names.len() >= MAX_PER_VIP);
            let why = if let Some(winner) = winners.get(name) {
                if !winner.addresses.is_disjoint(&claim.addresses) {
                    continue;
                }
                format!("{} has it", winner.title())
            } else if let Some(vip) = claim.addresses.iter().find(is_full) {
                format!("{vip} has {MAX_PER_VIP} names already")
            } else if claim.is_of_ingress() && *count >= MAX_PER_NAMESPACE {
                format!("the Ingresses of its namespace have {MAX_PER_NAMESPACE} names already")
            } else {
                // An object that never had a VIP reserves nothing.
                if !claim.addresses.is_empty() || is_owner(claim) {
                    *count += usize::from(claim.is_of_ingress());
                    all.publish(claim);
                    winners.insert(name, claim);
                }
                continue;
            };
            if !claim.is_of_ingress() || !claim.addresses.is_empty() {
                all.refuse(&claim.subject, format!("{name}.local is ignored, because {why}"));
            }
        }
        (all, winners.into_iter().map(|(name, claim)| (name.to_owned(), claim.subject.clone())).collect())
    }

    /// The value of the annotation for the VipAddress with this `virtualCIDR`.
    pub(crate) fn annotation(&self, virtual_cidr: &str) -> Option<String> {
        serde_json::to_string(self.by_vip.get(&cidr::network(virtual_cidr)?.addr())?).ok()
    }

    /// Gives a new VipAddress its names, so that they move together with the VIP.
    pub(super) fn annotate(&self, address: &mut VipAddress) {
        if let Some(text) = self.annotation(&address.spec.virtual_cidr) {
            address.annotations_mut().insert(names::ANNOTATION_MDNS_NAMES.to_owned(), text);
        }
    }

    /// The refusals of a Service, to be appended to the message of its condition.
    pub(super) fn remarks(&self, key: &VipService, uid: &str) -> String {
        let refusals = self.refusals.get(&Subject::Service(key.clone(), uid.to_owned()));
        refusals.into_iter().flatten().flat_map(|refusal| ["; ", refusal.as_str()]).collect()
    }

    /// The Events for the refusals of Ingresses, which have no conditions.
    pub(super) fn notes(&self) -> impl Iterator<Item = Note> {
        let ingresses =
            self.refusals.iter().filter(|(subject, _)| matches!(subject, Subject::Ingress { .. }));
        ingresses.flat_map(|(subject, refusals)| {
            let kind = NoteKind::MdnsNameRefused;
            refusals.iter().map(move |message| Note {
                subject: subject.clone(),
                kind,
                message: message.clone(),
            })
        })
    }

    fn of_services<'a>(&mut self, listed: &[(&'a Service, Vec<Listed<'_>>)]) -> Vec<Claim<'a>> {
        let mut claims = Vec::new();
        for &(service, ref listed) in listed {
            for name in &service.mdns_names {
                let subject = Subject::Service(service.key.clone(), service.uid.clone());
                let (namespace, addresses) =
                    (&service.key.namespace, granted(listed).take(MAX_ADDRESSES).collect());
                match name {
                    Ok(name) => {
                        claims.push(Claim { name, subject, namespace, created: service.created, addresses })
                    }
                    Err(remark) => self.refuse(&subject, remark.clone()),
                }
            }
        }
        claims
    }

    fn of_ingresses<'a>(
        &mut self,
        inputs: &'a Inputs,
        listed: &[(&Service, Vec<Listed<'_>>)],
        networks: &Networks<'_>,
    ) -> Vec<Claim<'a>> {
        let mut claims = Vec::new();
        if inputs.ingresses.is_empty() {
            return claims;
        }
        let vips: BTreeSet<IpAddr> = listed.iter().flat_map(|(_, listed)| granted(listed)).collect();
        for ingress in &inputs.ingresses {
            let (namespace, created) = (ingress.namespace.as_str(), ingress.created);
            let subject = Subject::Ingress {
                namespace: namespace.to_owned(),
                name: ingress.name.clone(),
                uid: ingress.uid.clone(),
            };
            // A VIP stays in place while its VipNetwork is not in force.
            let is_allowed = |vip: &IpAddr| {
                let on_lan = networks.enabled.values().filter(|network| network.cidr.contains(vip));
                let mut on_lan = on_lan.map(|network| network.input).chain(networks.any_of(*vip));
                on_lan.any(|network| inputs.admits(network, namespace))
            };
            let (allowed, forbidden): (Vec<IpAddr>, Vec<IpAddr>) =
                ingress.addresses.intersection(&vips).copied().partition(is_allowed);
            if let (None, Some(vip)) = (allowed.first(), forbidden.first()) {
                let refusal = format!(
                    "its .local hosts get no names, because no VipNetwork on the LAN of {vip} selects the namespace \
                     {namespace}: extend a namespaceSelector, or list the names in the annotation {} of the ingress \
                     controller's Service",
                    names::ANNOTATION_MDNS_NAME
                );
                self.refuse(&subject, refusal);
                continue;
            }
            let addresses: BTreeSet<IpAddr> = allowed.into_iter().take(MAX_ADDRESSES).collect();
            for host in &ingress.hosts {
                match host {
                    Ok(name) => {
                        claims.push(Claim {
                            name,
                            subject: subject.clone(),
                            namespace,
                            created,
                            addresses: addresses.clone(),
                        });
                    }
                    Err(remark) if !addresses.is_empty() => self.refuse(&subject, remark.clone()),
                    Err(_) => {}
                }
            }
        }
        claims
    }

    fn publish(&mut self, claim: &Claim<'_>) {
        for vip in &claim.addresses {
            self.by_vip.entry(*vip).or_default().insert(claim.name.to_owned(), claim.addresses.clone());
        }
    }

    fn refuse(&mut self, subject: &Subject, why: String) {
        self.refusals.entry(subject.clone()).or_default().push(why);
    }
}

impl Claim<'_> {
    fn is_of_ingress(&self) -> bool {
        matches!(self.subject, Subject::Ingress { .. })
    }

    fn title(&self) -> String {
        match &self.subject {
            Subject::Service(key, _) => format!("Service {}/{}", key.namespace, key.name),
            Subject::Ingress { namespace, name, .. } => format!("Ingress {namespace}/{name}"),
            Subject::Config(_) | Subject::Network(..) | Subject::Gateway(..) => "another object".to_owned(),
        }
    }
}

fn granted(listed: &[Listed<'_>]) -> impl Iterator<Item = IpAddr> {
    listed.iter().filter_map(|one| Some(one.grant.as_ref().ok()?.ip))
}

#[cfg(test)]
mod tests;
