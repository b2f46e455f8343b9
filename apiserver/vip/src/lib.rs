//! The API's virtual IP. One ready server of a LAN holds it, and the others probe it.
//!
//! Nothing here reads or writes the API, and the servers exchange nothing but ARP or neighbour discovery. The address'
//! lifetime in the kernel is the holder's lease, so it ends even if the process is killed or stopped.

mod candidate;
mod election;
mod filter;
mod reporter;

use std::thread::JoinHandle;

use litek8s_cluster::api_vip::{ApiVips, Report};
use litek8s_daemon::metrics::Metrics;
use litek8s_kernel::ApiVip;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub use filter::OpenPorts;
use reporter::Reporter;

/// A server's part in holding the addresses. Dropping it releases them.
#[derive(Debug)]
#[must_use]
pub struct Candidacy {
    /// The fields are dropped in this order, so the addresses are gone before their filter is.
    _election: Option<Worker>,
    _filter: Worker,
}

impl Candidacy {
    /// Stands for `vips` whenever the server `is_ready`, and closes all but `ports` at them. The election has a thread
    /// of its own, so that neither the API's load nor nftables delays a renewal. What the kernel refuses of an address
    /// is in `reports`, and is tried again.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn start(
        vips: ApiVips,
        ports: OpenPorts,
        is_ready: impl Fn() -> bool + Send + 'static,
        reports: &watch::Sender<Vec<Report>>,
        metrics: &Metrics,
    ) -> std::io::Result<Self> {
        let reporter = (!vips.is_empty()).then(|| Reporter::new(vips, reports.clone(), metrics));
        let states = reports.subscribe();
        let filter = Worker::start("api-vip-filter", async move |stop| {
            if !vips.is_empty() {
                stop.run_until_cancelled(filter::keep(&ports, states)).await;
            }
            // Without a VIP, this removes what a killed server with one has left.
            ApiVip::remove_filter();
        })?;
        let elect = |reporter: Reporter| {
            Worker::start("api-vip", async move |stop| {
                let all =
                    vips.addresses().map(|address| candidate::run(address, &is_ready, &reporter, &stop));
                futures::future::join_all(all).await;
            })
        };
        Ok(Self { _election: reporter.map(elect).transpose()?, _filter: filter })
    }
}

/// A thread with a runtime of its own. Dropping it cancels the thread's token, and waits for the thread.
#[derive(Debug)]
struct Worker {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    fn start(
        name: &str,
        work: impl AsyncFnOnce(CancellationToken) + Send + 'static,
    ) -> std::io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || runtime.block_on(work(stopped)))?;
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.stop.cancel();
        // A panic was already logged by the panic hook.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
