//! The daemons' side of `Type=notify` (`sd_notify(3)`).

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Tells systemd why `check` fails until it succeeds, and then that the service is ready. It returns at once if systemd
/// does not wait for that.
pub async fn report_readiness(check: impl FnMut() -> Result<(), String>) {
    let Ok(socket) = std::env::var("NOTIFY_SOCKET") else { return };
    if let Err(error) = report(&socket, check).await {
        tracing::warn!(%error, socket, "failed to notify systemd, which will not see this service as ready");
    }
}

async fn report(socket: &str, mut check: impl FnMut() -> Result<(), String>) -> io::Result<()> {
    let address = match socket.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let (sender, mut reported) = (UnixDatagram::unbound()?, String::new());
    while let Err(reason) = check() {
        if reason != reported {
            // A line break would begin another assignment.
            sender.send_to_addr(format!("STATUS={}", reason.replace('\n', " ")).as_bytes(), &address)?;
            reported = reason;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    // The status is not kept current from here on, so it is cleared.
    sender.send_to_addr(b"READY=1\nSTATUS=", &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_reason_is_sent_once_and_then_readiness() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let systemd = UnixDatagram::bind(&path).unwrap();
        let mut reasons = ["a", "a", "b\nREADY=1"].into_iter();
        let check = || reasons.next().map_or(Ok(()), |reason| Err(reason.to_owned()));
        report(path.to_str().unwrap(), check).await.unwrap();
        systemd.set_nonblocking(true).unwrap();
        let mut buffer = [0; 64];
        let receive =
            || systemd.recv(&mut buffer).ok().map(|length| buffer[..length].escape_ascii().to_string());
        let received: Vec<String> = std::iter::from_fn(receive).collect();
        assert_eq!(received, ["STATUS=a", "STATUS=b READY=1", "READY=1\\nSTATUS="]);
    }
}
