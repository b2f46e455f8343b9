//! What network policy needs of the pod network: the list of pods, and a say before a plugin's pod starts.

use std::net::IpAddr;

use tokio::sync::Mutex;

use super::Pods;
use crate::pods::book::Book;
use crate::pods::cables::{Cables, host_end, mac};
use crate::pods::protocol::{Answer, Attachment, Failure};

/// The connected pods of a book.
pub(super) fn attachments(book: &Book, cables: &Cables) -> Vec<litek8s_policy::Attachment> {
    let attachments = book.pods().iter().filter_map(|pod| {
        Some(litek8s_policy::Attachment {
            is_routed: pod.is_routed(),
            wiring: cables.wiring(pod),
            uid: pod.owner().map(str::to_owned),
            link: host_end(pod),
            mac: mac(pod.given.first()?.address.addr()),
            addresses: pod.given.iter().map(|given| given.address.addr()).collect(),
        })
    });
    attachments.collect()
}

/// Connects a plugin's pod and waits for its admission. Other requests are handled meanwhile.
pub(super) async fn add(pods: &Mutex<Pods>, attachment: Attachment) -> Answer {
    let later = |why: String| {
        Failure::new(Failure::LATER, "the pod's network policies are not enforced yet").because(why)
    };
    let gate = pods.lock().await.policy.clone();
    let pod = match &attachment.pod {
        Some(pod) => gate
            .find(&pod.namespace, &pod.name, pod.uid.as_deref())
            .await
            .map_err(|error| later(error.to_string()))?,
        None => None,
    };
    let (key, uid) = (attachment.key.clone(), pod.as_ref().and_then(|pod| pod.metadata.uid.clone()));
    let connected = {
        let mut pods = pods.lock().await;
        pods.follow_networks();
        // Beside a kubelet no other component switches forwarding on again.
        pods.cables.invalidate();
        pods.add(attachment, Vec::new(), uid).await?
    };
    let given = connected.iter().flat_map(|pod| &pod.addresses);
    let addresses: Vec<IpAddr> = given.map(|given| given.address.addr()).collect();
    let clients = pods.lock().await.clients.clone();
    let admitted = async {
        if let Some(pod) = &pod {
            clients.catch_up(pod).await?;
            clients.admit(pod).await?;
        }
        gate.admit(pod.as_ref(), &addresses).await.map_err(|error| error.to_string())
    };
    if let Err(why) = admitted.await {
        pods.lock().await.remove(&key).await?;
        return Err(later(why));
    }
    Ok(connected)
}
