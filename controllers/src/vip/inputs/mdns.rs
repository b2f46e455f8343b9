//! Reads the `.local` names that Services and Ingresses ask for. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::networking::v1 as networking;
use kube::ResourceExt;
use litek8s_crds::names;

use super::objects::{Objects, created, is_deleting};
use crate::cidr;

/// The longest label of a DNS name, less room for the suffix that a name gets in a conflict, such as `-2`.
const MAX_LENGTH: usize = 60;
/// How many entries of a Service's annotation are read.
const MAX_PER_SERVICE: usize = 32;

/// A name without `.local`, or the remark on why it is ignored.
pub(crate) type Name = Result<String, String>;

/// An Ingress with `.local` hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ingress {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) created: Timestamp,
    pub(crate) hosts: BTreeSet<Name>,
    /// The addresses that its ingress controller has written into its status.
    pub(crate) addresses: BTreeSet<IpAddr>,
}

impl Ingress {
    /// `None` if it has no `.local` host, or is being deleted.
    pub(super) fn read(ingress: &networking::Ingress) -> Option<Self> {
        let rules = ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten());
        let hosts = rules.filter_map(|rule| rule.host.as_deref()?.strip_suffix(".local"));
        // Clients look a host such as `wiki.corp.local` up in unicast DNS.
        let hosts = hosts.filter(|host| !host.contains('.'));
        let hosts = BTreeSet::from_iter(
            hosts.map(|host| label(host).map_err(|why| format!("a host gets no name: {why}"))),
        );
        let balancer = ingress.status.iter().filter_map(|status| status.load_balancer.as_ref());
        let entries = balancer.flat_map(|balancer| balancer.ingress.iter().flatten());
        (!hosts.is_empty() && !is_deleting(ingress)).then(|| Self {
            namespace: ingress.namespace().unwrap_or_default(),
            name: ingress.name_any(),
            uid: ingress.uid().unwrap_or_default(),
            created: created(ingress),
            hosts,
            addresses: entries.filter_map(|entry| cidr::address(entry.ip.as_deref()?)).collect(),
        })
    }
}

/// Reads a Service's annotation, which separates names by commas. A mistake in one name does not affect the others.
pub(super) fn read(text: &str) -> BTreeSet<Name> {
    let key = names::ANNOTATION_MDNS_NAME;
    let mut entries = text.split(',').filter(|entry| !entry.trim().is_empty());
    let read = |entry: &str| {
        label(entry).map_err(|why| format!("an entry of the annotation {key} is ignored: {why}"))
    };
    let mut all: BTreeSet<Name> = entries.by_ref().take(MAX_PER_SERVICE).map(read).collect();
    all.extend(entries.next().map(|_| Err(format!("only the first {MAX_PER_SERVICE} names in {key} count"))));
    all
}

/// The names in the annotations of VipAddresses, each with its addresses.
pub(super) fn published(objects: &Objects) -> BTreeMap<String, BTreeSet<IpAddr>> {
    let texts =
        objects.addresses.iter().filter_map(|one| one.annotations().get(names::ANNOTATION_MDNS_NAMES));
    texts
        .filter_map(|text| serde_json::from_str::<BTreeMap<String, BTreeSet<IpAddr>>>(text).ok())
        .flatten()
        .collect()
}

fn label(text: &str) -> Name {
    let lower = text.trim().trim_end_matches('.').to_ascii_lowercase();
    let name = lower.strip_suffix(".local").unwrap_or(&lower);
    let is_label = (1..=MAX_LENGTH).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !name.starts_with('-')
        && !name.ends_with('-');
    is_label.then(|| name.to_owned()).ok_or_else(|| {
        format!(
            "{:?} is not a name of up to {MAX_LENGTH} letters, digits and hyphens, such as photos",
            text.trim().chars().take(80).collect::<String>()
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn valid(names: &BTreeSet<Name>) -> Vec<&str> {
        names.iter().filter_map(|name| name.as_deref().ok()).collect()
    }

    #[test]
    fn a_name_is_one_label_in_any_spelling() {
        for text in ["photos", "Photos.local", " photos.local. "] {
            assert_eq!(label(text).as_deref(), Ok("photos"));
        }
        for text in ["", ".local", "a.b", "-a", "a_b", "f\u{f6}tos", "a\nb", &"a".repeat(61)] {
            assert!(label(text).unwrap_err().contains("is not a name"), "{text}");
        }
    }

    #[test]
    fn a_mistake_in_a_list_costs_only_that_name() {
        let names = read("git, Photos.local,my wiki,git,");
        assert_eq!((valid(&names), names.len()), (vec!["git", "photos"], 3));
        let many = read(&Vec::from_iter((0..100).map(|number| format!("a{number}"))).join(","));
        assert_eq!((valid(&many).len(), many.len()), (MAX_PER_SERVICE, MAX_PER_SERVICE + 1));
    }

    #[test]
    fn only_the_hosts_directly_under_local_ask_for_names() {
        let read = |hosts: &[&str]| {
            let rules = Vec::from_iter(hosts.iter().map(|host| json!({"host": host})));
            let status =
                json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.7"}, {"hostname": "lb.example"}]}});
            let object = json!({"metadata": {"name": "web"}, "spec": {"rules": rules}, "status": status});
            Ingress::read(&serde_json::from_value(object).unwrap())
        };
        assert_eq!(read(&["photos", "photos.example", "wiki.corp.local", "*.home.local"]), None);
        let ingress = read(&["photos.local", "photos.local", "*.local"]).unwrap();
        assert_eq!(
            (valid(&ingress.hosts), ingress.hosts.len(), ingress.addresses.len()),
            (vec!["photos"], 2, 1)
        );
    }
}
