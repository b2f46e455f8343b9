//! Turns signals into a shutdown: the first signal cancels a token, the second ends the process.

use tokio_util::sync::CancellationToken;

use crate::platform::StopSignals;

/// The exit code after the second signal, as a shell reports it for SIGINT.
const IMPATIENT: i32 = 130;

/// A token that the first SIGTERM or SIGINT cancels. The second signal ends the process at once. On Windows the
/// signals are Ctrl-C, Ctrl-Break and closing the console.
pub fn on_signals() -> std::io::Result<CancellationToken> {
    let mut signals = StopSignals::listen()?;
    let token = CancellationToken::new();
    let cancelled = token.clone();
    tokio::spawn(async move {
        for first in [true, false] {
            let name = signals.next().await;
            if first {
                tracing::info!(signal = name, "stopping");
                cancelled.cancel();
            } else {
                tracing::warn!(signal = name, "received a second signal, exiting now");
                std::process::exit(IMPATIENT);
            }
        }
    });
    Ok(token)
}
