//! Has the network asked whether other hosts use an address. It changes nothing in the kernel.

use tokio::time::Instant;

use super::Owner;
use crate::probe_results::send_if_changed;
use crate::vip::detect::Questions;

impl Owner {
    /// Probes the addresses of pools that the controller asks for, and reports the results in the Lease. Returns when
    /// that is due again without an event.
    pub(super) fn probe_pools(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let probes = self.state.pool_probes.update(&self.state.index, now);
        send_if_changed(&self.tasks.pools, probes.watched);
        self.ask(probes.due);
        self.outputs.lease.send_if_modified(|lease| {
            lease.attachments.as_mut().is_some_and(|reports| self.state.pool_probes.report(reports))
        });
        self.state.pool_probes.deadline(now)
    }

    /// The addresses must be watched already, or a quick answer would be missed.
    pub(super) fn ask(&self, questions: Questions) {
        if !questions.is_empty()
            && let Err(error) = self.tasks.questions.try_send(questions)
        {
            tracing::warn!(%error, "failed to queue the probes that check whether another host uses a VIP; an address \
                 conflict may go unnoticed for now");
        }
    }
}
