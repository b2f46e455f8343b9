//! The images of a standby's pods. The source names them, and the target pulls them and keeps them from garbage collection.
//! Pull Secrets pass over the link, because no server would give them to the target. It keeps them only in memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use litek8s_client::Backoff;
use litek8s_image::Image;
use litek8s_volume::usage::Usage;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::room::Room;
use crate::disk::{read_json, write_json};
use crate::host::Host;
use crate::pod::{pod_spec, uid};
use crate::table::PodView;
use crate::volumes::image_volumes;
use crate::volumes::pod_dir::blocking;

/// The extension of the file with the IDs of the images that a target holds.
pub(super) const IMAGES: &str = "images";
/// How long a round waits for pull Secrets. The next one asks again.
const SECRETS_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(600));

/// Images, each with its pull policy.
type Names = BTreeSet<(String, Option<String>)>;

/// The images of one pod.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Wanted {
    images: Names,
    secrets: Vec<Arc<Secret>>,
}

/// What a source has named on one link: the UID and the images of each pod.
#[derive(Default)]
pub(super) struct Offer(Vec<(String, Names)>);

impl Offer {
    /// The images of `pods`, if they have changed. While there is no pod, those of the last ones stay.
    pub(super) async fn news(&mut self, mut pods: Vec<Arc<PodView>>) -> Option<Vec<Wanted>> {
        pods.retain(|view| !view.progress.terminating);
        let current = Vec::from_iter(pods.iter().map(|view| (uid(&view.pod).to_owned(), images_of(view))));
        if current.is_empty() || current == self.0 {
            return None;
        }
        let mut wanted = Vec::new();
        for view in &pods {
            let secrets = timeout(SECRETS_TIMEOUT, view.volumes.pull_secrets(&view.pod)).await.ok()?;
            wanted.push(Wanted { images: images_of(view), secrets: secrets.iter().map(for_pulls).collect() });
        }
        self.0 = current;
        Some(wanted)
    }
}

fn images_of(view: &PodView) -> Names {
    let spec = pod_spec(&view.pod);
    let containers = spec.init_containers.iter().flatten().chain(&spec.containers);
    let of_containers = containers.map(|it| (it.image.clone(), it.image_pull_policy.clone()));
    let of_volumes =
        image_volumes(&view.pod).into_iter().map(|(_, it)| (it.reference.clone(), it.pull_policy.clone()));
    of_containers.chain(of_volumes).filter_map(|(image, policy)| Some((image?, policy))).collect()
}

/// Only what a pull reads.
fn for_pulls(secret: &Arc<Secret>) -> Arc<Secret> {
    let mut part = Secret { data: secret.data.clone(), ..Secret::default() };
    part.data.iter_mut().for_each(|data| data.retain(|key, _| key.starts_with(".docker")));
    (part.metadata.name, part.metadata.uid) = (secret.metadata.name.clone(), secret.metadata.uid.clone());
    Arc::new(part)
}

/// The target's side. It holds the images that the source has named last, and tells `report` why one is missing. Never returns.
pub(super) async fn hold(
    host: &Host,
    room: &Room,
    group: &str,
    mut wanted: watch::Receiver<Vec<Wanted>>,
    report: impl Fn(Option<String>),
) {
    let (file, images) = (host.standbys.file(group, IMAGES), host.images.clone());
    let saved = file.clone();
    let mut held: Vec<Image> = blocking(move || {
        let ids: Vec<String> = read_json(&saved).ok().flatten().unwrap_or_default();
        ids.iter().filter_map(|id| images.by_id(id)).collect()
    })
    .await;
    let (mut backoff, mut retry) = (BACKOFF, None);
    loop {
        tokio::select! {
            Ok(()) = wanted.changed() => backoff.reset(),
            () = sleep(retry.unwrap_or_default()), if retry.is_some() => {}
            else => return std::future::pending().await,
        }
        let pods = wanted.borrow_and_update().clone();
        let (mut pulled, failure) = pull(host, room, &pods).await;
        if let Some(error) = &failure {
            tracing::warn!(group, error, retry = true, "failed to pull an image for a standby, retrying");
            pulled.extend(
                held.iter()
                    .filter(|old| pulled.iter().all(|new| new.id != old.id))
                    .cloned()
                    .collect::<Vec<_>>(),
            );
        }
        retry = failure.is_some().then(|| backoff.next_delay());
        report(failure);
        let ids = |images: &[Image]| BTreeSet::from_iter(images.iter().map(|image| image.id.clone()));
        let (before, now, file) = (ids(&held), ids(&pulled), file.clone());
        held = pulled;
        if before != now
            && let Err(error) = blocking(move || write_json(&file, &now)).await
        {
            tracing::warn!(%error, "failed to record a standby's images, so a restart may lose them");
        }
    }
}

/// Returns the images that the node has now, and the first failure.
async fn pull(host: &Host, room: &Room, pods: &[Wanted]) -> (Vec<Image>, Option<String>) {
    let (mut pulled, mut failure) = (Vec::new(), None);
    for Wanted { images, secrets } in pods {
        for (image, policy) in images {
            let (room, state_dir) = (room.clone(), host.state_dir.clone());
            let room = blocking(move || room.make(&state_dir, Usage::default())).await;
            match host.images.prefetch(image, policy.as_deref(), secrets, room.is_ok()).await {
                Ok(image) => pulled.push(image),
                Err(error) => {
                    let cause = room.map_or_else(|full| full.to_string(), |()| error.message);
                    failure.get_or_insert(format!("the standby's node lacks the image {image}: {cause}"));
                }
            }
        }
    }
    (pulled, failure)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::fixtures::parse;

    #[test]
    fn only_the_registry_logins_of_a_secret_leave_the_node() {
        let metadata = json!({"name": "login", "uid": "1", "annotations": {"note": "private"}});
        let secret =
            parse(json!({"metadata": metadata, "data": {".dockerconfigjson": "e30=", "other": "e30="}}));
        let expected =
            json!({"metadata": {"name": "login", "uid": "1"}, "data": {".dockerconfigjson": "e30="}});
        assert_eq!(for_pulls(&secret), parse(expected));
    }
}
