//! The audit log: records who requested what and how it ended, in as much detail as the policy's first matching rule
//! says. Writing is asynchronous; a response is delayed only when the queue for the log file is full.

mod event;
mod log;
mod object;
mod policy;
mod recording;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use http::header::CONTENT_TYPE;

pub(crate) use recording::{AtEnd, Recording, UntilEnd};

use crate::metrics::ApiMetrics;
use crate::request::{Annotations, RequestInfo};
use log::Log;
use policy::Policy;

/// The client's address; the server stores it in the request's extensions.
#[derive(Debug, Clone, Copy)]
pub struct Source(pub SocketAddr);

/// The settings of the audit log.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The audit policy's file. Without one, every request is logged at level `Metadata`.
    pub policy_file: Option<PathBuf>,
    /// The log file.
    pub path: PathBuf,
    /// The size in bytes after which the file is rotated.
    pub max_bytes: u64,
    /// The number of rotated files to keep.
    pub max_backups: usize,
}

/// The server's audit log; the default logs nothing.
#[derive(Debug, Clone, Default)]
pub struct Audit(Option<Arc<Active>>);

#[derive(Debug)]
struct Active {
    policy: Policy,
    log: Log,
    metrics: ApiMetrics,
}

impl Audit {
    /// Reads the policy and opens the log file; both must succeed.
    pub fn open(settings: &Settings, metrics: ApiMetrics) -> anyhow::Result<Self> {
        let policy = match &settings.policy_file {
            None => Policy::metadata_of_everything(),
            Some(file) => {
                let text = litek8s_daemon::text::read(file)
                    .with_context(|| format!("cannot read the audit policy {}", file.display()))?;
                Policy::parse(&text).with_context(|| format!("the audit policy {}", file.display()))?
            }
        };
        let log = Log::open(settings.path.clone(), settings.max_bytes, settings.max_backups)
            .with_context(|| format!("cannot open the audit log {}", settings.path.display()))?;
        Ok(Self(Some(Arc::new(Active { policy, log, metrics }))))
    }

    /// Begins the record of a request; `None` without an audit log.
    pub(crate) fn record<B>(
        &self,
        info: &RequestInfo,
        request: &http::Request<B>,
        audit_id: &str,
        annotations: &Annotations,
        now: jiff::Timestamp,
    ) -> Option<Arc<Recording>> {
        let active = self.0.as_ref()?;
        let event = event::begin(info, request, audit_id, now);
        let content_type = request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let content_type = content_type.unwrap_or_default().to_owned();
        Some(Arc::new(Recording::new(active.clone(), info, content_type, event, annotations.clone())))
    }

    /// Waits until all events so far are written to the file.
    pub async fn flush(&self) {
        if let Some(active) = &self.0 {
            active.log.flush().await;
        }
    }
}

#[cfg(test)]
mod tests;
