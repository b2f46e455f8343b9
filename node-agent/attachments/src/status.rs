//! The annotation in which a pod's interfaces are reported. It is made from what the kernel has.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use litek8s_client::{Client, FIELD_MANAGER};
use litek8s_kernel::{Link, Links};
use serde_json::{Value, json};

use crate::attachment::Attachment;
use crate::error::{AttachmentError, Result};
use crate::selection::{MAX_ADDRESSES, mac_text};

/// Annotation of a Pod, by its node: the interfaces and addresses that it got, as with Multus.
const ANNOTATION: &str = "k8s.v1.cni.cncf.io/network-status";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The annotation's value, or why an interface no longer works.
pub(crate) async fn observe(links: &Links, all: &[Attachment]) -> Result<String> {
    let (present, mut entries) = (links.list().await?, Vec::new());
    let primary = present.iter().find(|link| link.name == "eth0");
    if let Some(link) = primary {
        let mut entry = entry(links, "litek8s", link).await?;
        entry["default"] = json!(true);
        entries.push(entry);
    }
    for attachment in all {
        let link = present.iter().find(|link| Some(link.index) == attachment.index);
        let link = link.ok_or_else(|| AttachmentError::LinkGone(attachment.interface.clone()))?;
        // That is how the daemon gives up an address.
        if !link.up && attachment.with_ipam("dhcp").is_some() {
            return Err(AttachmentError::LeaseEnded(attachment.interface.clone()));
        }
        let mut entry = entry(links, &attachment.network, link).await?;
        if attachment.result["dns"].is_object() {
            entry["dns"] = attachment.result["dns"].clone();
        }
        entries.push(entry);
    }
    Ok(format!("{:#}", Value::from(entries)))
}

async fn entry(links: &Links, network: &str, link: &Link) -> Result<Value> {
    let addresses = links.addresses(&link.name).await?;
    let ips: Vec<_> = addresses.iter().take(MAX_ADDRESSES).map(|address| address.addr()).collect();
    let mac = link.mac.map(|mac| mac_text(&mac));
    Ok(json!({"name": network, "interface": link.name, "ips": ips, "mac": mac, "dns": {}}))
}

/// Sets or removes the annotation, unless the pod has that value. Callers repeat it.
pub(crate) async fn publish(client: &Client, pod: &Pod, value: Option<&str>) {
    if pod.annotations().get(ANNOTATION).map(String::as_str) == value {
        return;
    }
    let api = Api::<Pod>::namespaced(client.kube(), &pod.namespace().unwrap_or_default());
    let patch =
        Patch::Merge(json!({"metadata": {"uid": pod.metadata.uid, "annotations": {ANNOTATION: value}}}));
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    let name = pod.name_any();
    let request = tokio::time::timeout(REQUEST_TIMEOUT, api.patch_status(&name, &params, &patch));
    if let Some(Ok(Err(error))) = client.unless_offline(request).await {
        tracing::debug!(pod = name, %error, "failed to write the network status, retrying");
    }
}
