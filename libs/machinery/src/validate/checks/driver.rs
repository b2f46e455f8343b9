//! Checks of the volume sources that a storage driver mounts, in a pod or in a PersistentVolume.

use super::Checks;
use crate::resource::NameRule;
use crate::validate::{Field, name_errors};

pub(super) const CHECKS: Checks = &[
    ("driver-name", driver_name),
    ("secret-reference", secret_reference),
    ("nfs-path", nfs_path),
    ("partition", partition),
    ("iscsi", iscsi),
    ("iscsi-volume-name", iscsi_volume_name),
    ("fibre-channel", fibre_channel),
    ("flocker", flocker),
    ("quobyte", quobyte),
    ("flex-options", flex_options),
    ("azure-disk-uri", azure_disk_uri),
];

/// The name of a CSI or DRA driver: a short DNS name in any case.
pub(super) fn driver_name(name: Field) {
    if name.require() {
        name.max_bytes(63);
        name.invalid_each(name_errors(NameRule::Subdomain, &name.str().to_lowercase(), false));
    }
}

fn secret_reference(reference: Field) {
    for (field, rule) in [("name", NameRule::Subdomain), ("namespace", NameRule::Label)] {
        if reference.get(field).require() {
            reference.get(field).name(rule);
        }
    }
}

fn nfs_path(path: Field) {
    if !path.str().starts_with('/') {
        path.invalid("must be an absolute path");
    }
}

fn partition(number: Field) {
    if number.int().is_some_and(|number| !(0..=255).contains(&number)) {
        number.invalid("must be between 1 and 255, inclusive");
    }
}

fn iscsi(source: Field) {
    source.get("targetPortal").require();
    source.get("lun").range(0, 255);
    if source.get("iqn").require() {
        iscsi_name(source.get("iqn"));
    }
    if source.get("initiatorName").is_set() {
        iscsi_name(source.get("initiatorname").with(source.get("initiatorName").value()));
    }
    if source.get("chapAuthDiscovery").is_true() || source.get("chapAuthSession").is_true() {
        source.get("secretRef").require();
    }
}

/// RFC 3720, 3.2.6.3, and RFC 3980, as loosely as kube-apiserver reads them.
fn iscsi_name(name: Field) {
    let identifier = |length: usize| {
        name.str()
            .get(4..)
            .is_some_and(|id| id.len() == length && id.bytes().all(|byte| byte.is_ascii_alphanumeric()))
    };
    let fits = match name.str().get(..3) {
        Some("iqn") => is_iqn(name.str()),
        Some("eui") => identifier(16),
        Some("naa") => identifier(32),
        _ => return name.invalid("must be valid format starting with iqn, eui, or naa"),
    };
    if !fits {
        name.invalid("must be valid format");
    }
}

/// `iqn.YYYY-MM.authority:name`.
fn is_iqn(text: &str) -> bool {
    let Some((head, name)) = text.split_once(':') else { return false };
    let Some((date, authority)) = head.strip_prefix("iqn.").and_then(|rest| rest.split_once('.')) else {
        return false;
    };
    date.len() == 7
        && date
            .bytes()
            .enumerate()
            .all(|(at, byte)| if at == 4 { byte == b'-' } else { byte.is_ascii_digit() })
        && !authority.is_empty()
        && authority.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte))
        && !name.is_empty()
        && !name.contains(|c: char| ",;*&$|".contains(c) || c.is_ascii_whitespace())
}

/// The name of an iSCSI interface is made of the volume's name and the portal. `owner` is a Volume or PersistentVolume.
fn iscsi_volume_name(owner: Field) {
    const DETAIL: &str = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";
    let persistent = owner.path().is_top();
    let (name, source) = if persistent { ("metadata.name", "spec.iscsi") } else { ("name", "iscsi") };
    let (name, source) = (owner.get(name), owner.get(source));
    let portal = source.get("targetPortal");
    if name.str().len() + 1 + portal.str().len() > 64 {
        if persistent {
            source.get("targetportal").invalid_as(portal.str(), DETAIL)
        } else {
            name.invalid(DETAIL)
        }
    }
}

fn fibre_channel(source: Field) {
    let (targets, lun) = (source.get("targetWWNs"), source.get("lun"));
    match (targets.is_empty(), source.get("wwids").is_empty()) {
        (true, true) => targets.required("must specify either targetWWNs or wwids, but not both"),
        (false, false) => targets.invalid("targetWWNs and wwids can not be specified simultaneously"),
        (false, true) if lun.is_set() => lun.range(0, 255),
        (false, true) => lun.required("lun is required if targetWWNs is specified"),
        (true, false) => {}
    }
}

fn flocker(source: Field) {
    let name = source.get("datasetName");
    match (name.is_empty(), source.get("datasetUUID").is_empty()) {
        (true, true) => source.required("one of datasetName and datasetUUID is required"),
        (false, false) => {
            source.invalid_as("resource", "datasetName and datasetUUID can not be specified simultaneously")
        }
        _ => {}
    }
    if name.str().contains('/') {
        name.invalid("must not contain '/'");
    }
}

fn quobyte(source: Field) {
    const PAIRS: &str = "must be a host:port pair or multiple pairs separated by commas";
    let registry = source.get("registry");
    let is_pair = |pair: &str| {
        pair.rsplit_once(':')
            .is_some_and(|(host, _)| !host.contains(':') || host.starts_with('[') && host.ends_with(']'))
    };
    if registry.is_empty() {
        registry.required(PAIRS);
    } else if source.get("tenant").str().len() > 64 {
        source.get("tenant").required("must be a UUID and may not exceed a length of 64 characters");
    } else if !registry.str().split(',').all(is_pair) {
        registry.invalid(PAIRS);
    }
}

fn flex_options(options: Field) {
    for (key, option) in options.entries() {
        let domain = format!(".{}", key.split('/').next().unwrap_or_default().to_lowercase());
        if domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io") {
            option.invalid_as(key, "kubernetes.io and k8s.io namespaces are reserved");
        }
    }
}

fn azure_disk_uri(disk: Field) {
    let (prefix, form) = if disk.get("kind").str() == "Managed" {
        (
            "/subscriptions/",
            "/subscriptions/{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}",
        )
    } else {
        ("https://", "https://{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd")
    };
    if !disk.get("diskURI").str().starts_with(prefix) {
        disk.get("diskURI").not_supported(&[form]);
    }
}
