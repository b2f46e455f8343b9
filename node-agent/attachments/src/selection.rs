//! Reads the annotation in which a pod selects its networks: a list of names, or JSON. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::error::{AttachmentError, Result};

/// Annotation of a Pod, by the user: the networks in which it gets further interfaces, as with Multus.
pub(crate) const ANNOTATION: &str = "k8s.v1.cni.cncf.io/networks";
pub(crate) const DEFAULT_NETWORK: &str = "v1.multus-cni.io/default-network";
const MAX_NETWORKS: usize = 8;
pub(crate) const MAX_ADDRESSES: usize = 16;
/// What Multus acts on and we do not. Other keys are ignored, as they are there.
const UNSUPPORTED: [&str; 7] = [
    "default-route",
    "cni-args",
    "portMappings",
    "bandwidth",
    "infiniband-guid",
    "deviceID",
    "ipam-claim-reference",
];

/// One network of a pod. After [`parse`], only `ips` and `mac` can be empty.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct Selection {
    pub(crate) namespace: String,
    pub(crate) name: String,
    #[serde(alias = "interfaceRequest")]
    pub(crate) interface: String,
    /// With or without a prefix length.
    pub(crate) ips: Vec<String>,
    pub(crate) mac: String,
    #[serde(flatten)]
    others: Map<String, Value>,
}

pub(crate) fn of_pod(pod: &Pod) -> Result<Vec<Selection>> {
    if pod.annotations().contains_key(DEFAULT_NETWORK) {
        return Err(AttachmentError::DefaultNetwork);
    }
    parse(text(pod), pod.metadata.namespace.as_deref().unwrap_or("default"))
}

pub(crate) fn text(pod: &Pod) -> &str {
    pod.annotations().get(ANNOTATION).map_or("", String::as_str)
}

/// `namespace` is the pod's.
pub(crate) fn parse(text: &str, namespace: &str) -> Result<Vec<Selection>> {
    let mut all: Vec<Selection> = if text.contains(['[', '{', '"']) {
        serde_json::from_str(text).map_err(|error| AttachmentError::Annotation(error.to_string()))?
    } else {
        text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(Selection::short).collect()
    };
    if all.len() > MAX_NETWORKS {
        return Err(AttachmentError::Annotation(format!(
            "it has {} networks; the limit is {MAX_NETWORKS}",
            all.len()
        )));
    }
    let mut taken = BTreeSet::from(["lo".to_owned(), "eth0".to_owned()]);
    for (index, one) in all.iter_mut().enumerate() {
        if one.namespace.is_empty() {
            one.namespace = namespace.to_owned();
        }
        if one.interface.is_empty() {
            one.interface = format!("net{}", index + 1);
        }
        one.mac = one.mac.to_ascii_lowercase().replace('-', ":");
        one.validate().map_err(AttachmentError::Annotation)?;
        if !taken.insert(one.interface.clone()) {
            return Err(AttachmentError::Annotation(format!(
                "the pod already has an interface {}",
                one.interface
            )));
        }
    }
    Ok(all)
}

impl Selection {
    /// `[NAMESPACE/]NAME[@INTERFACE]`
    fn short(item: &str) -> Self {
        let (item, interface) = item.split_once('@').unwrap_or((item, ""));
        let (namespace, name) = item.split_once('/').unwrap_or(("", item));
        let [namespace, name, interface] = [namespace, name, interface].map(|part| part.trim().to_owned());
        Self { namespace, name, interface, ..Self::default() }
    }

    pub(crate) fn network(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    fn validate(&self) -> std::result::Result<(), String> {
        check_name("namespace", &self.namespace, 63)?;
        check_name("name", &self.name, 253)?;
        check_name("interface", &self.interface, 15)?;
        if let Some(key) = UNSUPPORTED.iter().find(|key| self.others.contains_key(**key)) {
            return Err(format!(
                "{key} is not supported; routes and settings belong in the NetworkAttachmentDefinition"
            ));
        }
        if self.ips.len() > MAX_ADDRESSES {
            return Err(format!("ips has {} addresses; the limit is {MAX_ADDRESSES}", self.ips.len()));
        }
        if let Some(wrong) = self.ips.iter().find(|text| address(text).is_none()) {
            return Err(format!("{wrong:?} in ips is not an address such as 192.168.1.50/24"));
        }
        if !self.mac.is_empty() && !is_unicast_mac(&self.mac) {
            return Err(format!("mac {:?} is not a unicast address such as 02:00:00:00:00:01", self.mac));
        }
        Ok(())
    }
}

/// A name that passes is safe in a path, a URL and `CNI_ARGS`.
pub(crate) fn check_name(what: &str, name: &str, limit: usize) -> std::result::Result<(), String> {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    if is_plain && name.len() <= limit && name.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return Ok(());
    }
    Err(format!(
        "{what} {name:?} must be 1 to {limit} letters, digits, '-', '_' or '.', and begin with a letter or digit"
    ))
}

pub(crate) fn address(text: &str) -> Option<IpAddr> {
    text.parse::<IpNet>().map(|network| network.addr()).ok().or_else(|| text.parse().ok())
}

pub(crate) fn mac_text(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().join(":")
}

fn is_unicast_mac(text: &str) -> bool {
    let bytes: Vec<u8> = text.split(':').filter_map(|part| u8::from_str_radix(part, 16).ok()).collect();
    bytes.len() == 6 && mac_text(&bytes) == text && bytes[0] & 1 == 0 && bytes != [0; 6]
}
