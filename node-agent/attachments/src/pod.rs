//! The interfaces of one pod over all its sandboxes. Its record is saved before a plugin creates anything.

use std::io;
use std::path::Path;

use k8s_openapi::api::core::v1::Pod;
use litek8s_client::Client;
use litek8s_daemon::checkpoint::Checkpoint;
use litek8s_daemon::files::private_directory;
use tokio_util::task::AbortOnDropHandle;

use crate::attachment::{Attachment, addresses};
use crate::error::{AttachmentError, Confinement, Result};
use crate::host_local::Reservations;
use crate::lan::Lan;
use crate::plugin::Plugins;
use crate::record::{self, Record};
use crate::translation::Translator;
use crate::{definition, dhcp, sandbox, selection};

/// In the agent's data directory, with a directory for each pod.
pub(crate) const DIRECTORY: &str = "attachments";

pub(crate) struct PodState {
    uid: String,
    file: Checkpoint,
    pub(crate) record: Result<Record>,
    pub(crate) plugins: Plugins,
    pub(crate) monitor: Option<AbortOnDropHandle<()>>,
    /// Whether plugins may have made something that is not removed yet.
    is_attached: bool,
}

impl PodState {
    pub(crate) fn load(state_dir: &Path, uid: &str) -> Self {
        let directory = state_dir.join(DIRECTORY).join(uid);
        let (file, is_attached) = (Checkpoint::new(&directory, record::FILE), directory.exists());
        let plugins = Plugins { state_dir: state_dir.to_owned(), directory, netns: None };
        Self { uid: uid.to_owned(), record: Record::load(&file), file, plugins, monitor: None, is_attached }
    }

    pub(crate) fn attachments(&self) -> &[Attachment] {
        self.record.as_ref().map(|record| record.attachments.as_slice()).unwrap_or_default()
    }

    /// What the pod is to get: by the API's definitions, or by the record while no server answers.
    pub(crate) async fn resolve(
        &mut self,
        client: &Client,
        pod: &Pod,
        confinement: Option<Confinement>,
        has_ipv6: bool,
    ) -> Result<Record> {
        let text = selection::text(pod);
        let fetched = fetch(client, pod, confinement).await;
        match (fetched, self.record.as_mut().ok().filter(|saved| saved.annotation == text)) {
            (Ok(mut all), saved) => {
                if has_ipv6 {
                    all.iter_mut().for_each(Attachment::remove_ipv6_default_route);
                }
                let earlier = saved.iter().flat_map(|saved| &saved.attachments);
                all.iter_mut().zip(earlier).for_each(|(new, earlier)| new.inherit(earlier));
                Ok(Record::new(text, all))
            }
            (Err(AttachmentError::Of(_, cause)), Some(saved))
                if saved.granted && matches!(*cause, AttachmentError::Unavailable(_)) =>
            {
                let all = saved.attachments.iter().map(|one| Attachment { index: None, ..one.clone() });
                Ok(Record::new(text, all.collect()))
            }
            (Err(error), Some(saved)) => {
                saved.granted = false;
                saved.save(&self.file).and(Err(error))
            }
            (Err(error), None) => Err(error),
        }
    }

    /// After a failure, [`detach`](Self::detach) removes what was made.
    pub(crate) async fn attach(&mut self, mut record: Record, reservations: &Reservations) -> Result<()> {
        let plugins = &self.plugins;
        private_directory(&plugins.directory)
            .map_err(|error| AttachmentError::Io("create the pod's directory", error))?;
        for one in &mut record.attachments {
            sandbox::check_node(plugins, one).await.map_err(|error| error.of(&one.network))?;
            reservations.allocate(plugins, &self.uid, one).await.map_err(|error| error.of(&one.network))?;
        }
        record.save(&self.file)?;
        let mut added = Record::new(&record.annotation, record.attachments.clone());
        (self.record, self.is_attached) = (Ok(record), true);
        dhcp::start(plugins, &added.attachments).await?;
        for one in &mut added.attachments {
            if let Err(error) = sandbox::add(plugins, one).await {
                self.release_unused_leases().await;
                return Err(error.of(&one.network));
            }
        }
        added.save(&self.file)?;
        self.record = Ok(added);
        // A program that joins a multicast group at its start stays on the interface that the routes name then.
        let routed = async { Lan::open(&self.plugins, &self.uid)?.sync_routes(self.attachments()).await };
        if let Err(error) = routed.await {
            tracing::warn!(uid = self.uid, %error, retry = true, "failed to add a pod's routes, retrying");
        }
        Ok(())
    }

    /// Between two attempts there is no interface by which a pod that is deleted could do that.
    async fn release_unused_leases(&self) {
        for one in self.attachments() {
            if one.result.is_null() {
                dhcp::release(&self.plugins, one).await;
            }
        }
    }

    async fn stop_monitor(&mut self) {
        if let Some(monitor) = self.monitor.take() {
            monitor.abort();
            let _ = monitor.await;
        }
    }

    /// Removes the interfaces, and keeps their addresses.
    pub(crate) async fn detach(&mut self) {
        self.stop_monitor().await;
        if self.is_attached {
            self.remove_translations().await;
            sandbox::remove(&self.plugins, self.attachments()).await;
        }
        (self.plugins.netns, self.is_attached) = (None, false);
    }

    async fn remove_translations(&self) {
        let all = self.attachments().iter().flat_map(|one| addresses(&one.result));
        let all = all.map(|address| address.addr()).collect();
        if let Err(error) = async { Translator::open(&self.uid)?.remove(all).await }.await {
            tracing::warn!(uid = self.uid, %error, "failed to remove a pod's nftables table; it stays until the next boot");
        }
    }

    /// Removes the interfaces, the leases and the record.
    pub(crate) async fn remove(&mut self) -> io::Result<()> {
        self.stop_monitor().await;
        for one in self.attachments() {
            dhcp::release(&self.plugins, one).await;
        }
        self.detach().await;
        remove_directory(&self.plugins.directory).await
    }
}

pub(crate) async fn remove_directory(path: &Path) -> io::Result<()> {
    match tokio::fs::remove_dir_all(path).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

async fn fetch(client: &Client, pod: &Pod, confinement: Option<Confinement>) -> Result<Vec<Attachment>> {
    let selections = selection::of_pod(pod)?;
    if let Some(confinement) = confinement.filter(|_| !selections.is_empty()) {
        return Err(AttachmentError::Confined(confinement));
    }
    let mut all = Vec::new();
    for selection in selections {
        let (network, definition) = (selection.network(), definition::get(client, &selection).await);
        let attachment = definition.and_then(|definition| Attachment::new(pod, selection, &definition));
        all.push(attachment.map_err(|error| error.of(&network))?);
    }
    Ok(all)
}
