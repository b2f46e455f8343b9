//! The API's virtual IP. One ready server of a LAN holds it, and the others probe it.
//!
//! Nothing here reads or writes the API, and the servers exchange nothing but ARP or neighbour discovery. The address'
//! lifetime in the kernel is the holder's lease, so it ends even if the process is killed or stopped.

mod candidate;
mod election;
mod reporter;

use std::thread::JoinHandle;

use litek8s_cluster::api_vip::{ApiVips, Report};
use litek8s_daemon::metrics::Metrics;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use reporter::Reporter;

/// A server's part in holding the addresses. Dropping it releases them.
#[derive(Debug)]
#[must_use]
pub struct Candidacy {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Candidacy {
    /// Stands for `vips` whenever the server `is_ready`, on a thread of its own, so that the API's load delays no
    /// renewal. Without an address nothing is started. What the kernel refuses is in `reports`, and is tried again.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(
        vips: ApiVips,
        is_ready: impl Fn() -> bool + Send + 'static,
        reports: &watch::Sender<Vec<Report>>,
        metrics: &Metrics,
    ) -> std::io::Result<Self> {
        let stop = CancellationToken::new();
        if vips.is_empty() {
            return Ok(Self { stop, thread: None });
        }
        let (reporter, stopped) = (Reporter::new(vips, reports.clone(), metrics), stop.clone());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let thread = std::thread::Builder::new().name("api-vip".to_owned()).spawn(move || {
            let all = vips.addresses().map(|address| candidate::run(address, &is_ready, &reporter, &stopped));
            runtime.block_on(futures::future::join_all(all));
        })?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Candidacy {
    fn drop(&mut self) {
        self.stop.cancel();
        // A panic was already logged by the panic hook.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
