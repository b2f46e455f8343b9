//! Describes the progress of a volume's copy, for the [`Meter`].

use litek8s_command::output::describe_size;
use litek8s_protocol::local_path::transfer::{Progress, PullStatus, Step};

use crate::progress::Meter;

pub(super) struct CopyMeter {
    meter: Meter,
    /// The content that has crossed the network since the start.
    sent: u64,
}

impl CopyMeter {
    pub(super) fn new() -> Self {
        Self { meter: Meter::new(), sent: 0 }
    }

    /// Of a copy that passes through this command.
    pub(super) fn show(&mut self, progress: &Progress) {
        self.sent = progress.copied_bytes;
        self.print(self.describe(progress), progress.result.is_some());
    }

    /// Of a copy from node to node, which has `sent` more since the last call.
    pub(super) fn show_pull(&mut self, step: &Step, status: &PullStatus, sent: u64) {
        self.sent += sent;
        let (progress, is_last) = (&status.progress, matches!(step, Step::Last(_)));
        let text = if status.pass == 0 && progress.verified_bytes > 0 {
            format!("reading the earlier copy, {}", describe_size(progress.verified_bytes))
        } else if status.pass > 1 && !is_last && progress.result.is_none() {
            format!("pass {}, {}", status.pass, self.describe(progress))
        } else {
            self.describe(progress)
        };
        if is_last || matches!(step, Step::Ahead(_)) {
            let phase = if is_last { "last changes" } else { "ahead" };
            self.print(format!("{phase}: {text}"), progress.result.is_some());
        }
    }

    /// Prints a line that stays.
    pub(super) fn note(&mut self, text: String) {
        self.meter.note(text);
    }

    fn print(&mut self, text: String, is_final: bool) {
        if is_final { self.meter.note(text) } else { self.meter.show(&text) }
    }

    fn describe(&self, progress: &Progress) -> String {
        let (&Progress { total_bytes, copied_bytes, verified_bytes, .. }, elapsed) =
            (progress, self.meter.elapsed());
        let share = |done: u64, all: u64| {
            let all = all.max(done).max(1);
            format!(
                "{} of {} ({} %)",
                describe_size(done),
                describe_size(all),
                done.saturating_mul(100) / all
            )
        };
        if progress.result.is_some() {
            format!("copied and verified {} in {:.1} s", describe_size(self.sent), elapsed.as_secs_f64())
        } else if verified_bytes > 0 {
            format!("verifying and syncing {}", share(verified_bytes, copied_bytes.max(total_bytes)))
        } else if total_bytes > 0 {
            let rate =
                u64::try_from(u128::from(self.sent) * 1000 / elapsed.as_millis().max(1)).unwrap_or(u64::MAX);
            format!("copying {}, {}/s", share(copied_bytes, total_bytes), describe_size(rate))
        } else {
            "measuring the volume".to_owned()
        }
    }
}
