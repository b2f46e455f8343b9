//! Compares the state with the sandbox as it is: exits, a dead supervisor, and what an earlier agent left.

use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use litek8s_pod_worker::{Event, Exit};
use litek8s_runtime::{ContainerId, SandboxStatus};

use super::Worker;
use crate::pod::uid;
use crate::volumes::image_volumes;
use crate::{config, log_files};

/// The most bytes of a termination message, and of all those of a pod.
const MESSAGE_BYTES: usize = 4096;
const POD_MESSAGE_BYTES: usize = 12 * 1024;
/// The most lines and bytes that `FallbackToLogsOnError` takes from the log.
const LOG_TAIL: (usize, usize) = (80, 2048);

impl Worker {
    fn observed(&mut self) -> SandboxStatus {
        self.sandbox_status.as_mut().map(|status| status.borrow_and_update().clone()).unwrap_or_default()
    }

    /// Settles the starts that the earlier agent did not see finish, and holds the images in use.
    pub(super) fn adopt(&mut self) {
        let observed = self.observed();
        let starting: Vec<String> = self.state.starting().map(|(_, instance)| instance.id.clone()).collect();
        for id in starting {
            if let Some(container) = observed.containers.get(&id.as_str().into()) {
                self.handle(Event::Started { id, result: Ok(container.started_at) });
            }
        }
        if self.sandbox.is_none() {
            self.handle(Event::SandboxLost);
        }
        self.host.network.adopt(&self.desired.pod, &|| self.sandbox.as_ref()?.open_netns().ok()?);
        self.state.forget_starts();
        let images = self.state.instances().filter_map(|(name, instance)| {
            Some((name.to_owned(), self.host.images.by_id(&instance.image.id)?))
        });
        // No container's name has a slash.
        let of_volumes = self.host.images.of_volumes(&self.host.pod_dir(uid(&self.desired.pod)));
        let of_volumes = of_volumes.into_iter().map(|(name, image)| (format!("volumes/{name}"), image));
        self.images = images.chain(of_volumes).collect();
    }

    /// Tells the state machine of the exits that it does not know yet.
    pub(super) async fn observe(&mut self) {
        let observed = self.observed();
        let running = self.state.instances().filter(|(_, instance)| instance.exit.is_none());
        let running: Vec<(String, ContainerId, i32)> =
            running.map(|(name, run)| (name.to_owned(), run.id.as_str().into(), run.restart_count)).collect();
        for (name, id, restart_count) in running {
            let exit = match observed.containers.get(&id).map(|container| container.exit) {
                Some(None) => continue,
                Some(Some(exit)) if !exit.unknown => {
                    let reason = match exit.code {
                        _ if exit.oom_killed => "OOMKilled",
                        0 => "Completed",
                        _ => "Error",
                    };
                    Exit {
                        code: exit.code,
                        reason: reason.to_owned(),
                        message: self.termination_message(&name, &id, restart_count, exit.code).await,
                        ..Exit::unknown(exit.finished_at)
                    }
                }
                Some(Some(_)) | None => Exit::unknown(Timestamp::now()),
            };
            self.host.metrics.container_exited(&self.desired.pod, &name, &exit);
            self.handle(Event::Exited { id: id.0, exit });
        }
        if !observed.alive {
            self.handle(Event::SandboxLost);
        }
    }

    async fn termination_message(
        &self,
        name: &str,
        id: &ContainerId,
        restart_count: i32,
        code: i32,
    ) -> String {
        let pod = &self.desired.pod;
        let limit = MESSAGE_BYTES.min(POD_MESSAGE_BYTES / container_count(pod).max(1));
        let file = config::termination_message_path(&self.host.pod_dir(uid(pod)), id);
        let read = move || read_message(&file);
        let mut bytes = tokio::task::spawn_blocking(read).await.ok().and_then(Result::ok).unwrap_or_default();
        let policy =
            litek8s_pod_worker::container(pod, name).and_then(|one| one.termination_message_policy.clone());
        if bytes.is_empty() && code != 0 && policy.as_deref() == Some("FallbackToLogsOnError") {
            let log = log_files::path(pod, name, restart_count);
            bytes = litek8s_runtime::logs::tail(&log, LOG_TAIL.0, LOG_TAIL.1.min(limit))
                .await
                .unwrap_or_default();
        }
        text_within(&bytes, limit)
    }

    /// Ends the back-off of pulls if an image that the pod waits for has been imported, here or on a neighbour.
    pub(super) fn retry_pulls(&mut self) {
        let Some(status) = &self.status else { return };
        let lists = [
            &status.init_container_statuses,
            &status.container_statuses,
            &status.ephemeral_container_statuses,
        ];
        let arrived = lists.into_iter().flatten().flatten().any(|container| {
            let reason = container.state.as_ref().and_then(|state| state.waiting.as_ref()?.reason.as_deref());
            let spec = litek8s_pod_worker::container(&self.desired.pod, &container.name);
            let image = spec.as_ref().and_then(|spec| spec.image.as_deref());
            let of_volumes = image_volumes(&self.desired.pod).into_iter();
            let mut images = of_volumes.filter_map(|(_, source)| source.reference.as_deref()).chain(image);
            reason.is_some_and(|reason| reason.contains("Image"))
                && images.any(|image| self.host.images.has_arrived(image))
        });
        if arrived {
            self.handle(Event::Retry);
        }
    }
}

fn container_count(pod: &Pod) -> usize {
    pod.spec.as_ref().map_or(0, |spec| {
        let ephemeral = spec.ephemeral_containers.iter().flatten().count();
        spec.containers.len() + spec.init_containers.iter().flatten().count() + ephemeral
    })
}

/// The end of a termination message's file, which is where a program that logs into it says why it ended. Blocks.
fn read_message(path: &Path) -> io::Result<Vec<u8>> {
    let (mut file, mut bytes) = (std::fs::File::open(path)?, Vec::new());
    let start = file.metadata()?.len().saturating_sub(MESSAGE_BYTES as u64);
    file.seek(SeekFrom::Start(start))?;
    file.take(MESSAGE_BYTES as u64).read_to_end(&mut bytes).map(|_| bytes)
}

/// It is cut as text, because the replacement of a byte that is not UTF-8 has three.
fn text_within(bytes: &[u8], limit: usize) -> String {
    let mut text = String::from_utf8_lossy(bytes).into_owned();
    text.truncate(text.floor_char_boundary(limit));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_termination_message_is_the_end_of_its_file_and_stays_within_its_limit() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (written, read) in
            [("done".to_owned(), "done".to_owned()), ("x".repeat(5000) + "why", "x".repeat(4093) + "why")]
        {
            std::fs::write(&file, written).unwrap();
            assert_eq!(read_message(file.path()).unwrap(), read.as_bytes());
        }
        assert_eq!(text_within(&[0xff; MESSAGE_BYTES], MESSAGE_BYTES), "\u{fffd}".repeat(MESSAGE_BYTES / 3));
    }
}
