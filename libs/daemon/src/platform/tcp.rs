//! The TCP options that the systems spell differently. Outside Linux, an option that is refused is left out: keepalive
//! probes and the timeouts of requests still end a dead connection, only later.

use std::io;
use std::time::Duration;

use socket2::{SockRef, Socket, TcpKeepalive};
use tokio::net::TcpStream;

/// Ends the connection when sent data stays unacknowledged for `timeout`: `TCP_USER_TIMEOUT` on Linux,
/// `TCP_RXT_CONNDROPTIME` on macOS and `TCP_MAXRT` on Windows. The latter two count whole seconds.
///
/// # Errors
/// When Linux refuses the option.
pub fn set_user_timeout(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return SockRef::from(stream).set_tcp_user_timeout(Some(timeout));
    #[cfg(not(target_os = "linux"))]
    {
        let seconds = i32::try_from(timeout.as_millis().div_ceil(1000)).unwrap_or(i32::MAX);
        #[cfg(target_os = "macos")]
        let set = set_drop_time(stream, seconds);
        #[cfg(windows)]
        let set = super::win32::set_max_retransmission_time(stream, seconds);
        required_on_linux(set)
    }
}

#[cfg(target_os = "macos")]
fn set_drop_time(stream: &TcpStream, seconds: i32) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    use nix::libc::{IPPROTO_TCP, setsockopt};

    /// From `<netinet/tcp.h>`; the libc crate lacks it.
    const TCP_RXT_CONNDROPTIME: i32 = 0x80;
    let value = (&raw const seconds).cast();
    // SAFETY: the socket is open, and the value is an `int` of four bytes.
    let result = unsafe { setsockopt(stream.as_raw_fd(), IPPROTO_TCP, TCP_RXT_CONNDROPTIME, value, 4) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Sends keepalive probes after the `idle` time at this `interval`, and gives up after `retries` of them.
pub(crate) fn set_keepalive(
    stream: &TcpStream,
    idle: Duration,
    interval: Duration,
    retries: u32,
) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(retries);
    required_on_linux(SockRef::from(stream).set_tcp_keepalive(&keepalive))
}

/// Limits the bytes that the kernel queues beyond those in flight (`TCP_NOTSENT_LOWAT`). Only Linux does.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only Linux has the option"))]
pub(crate) fn limit_unsent(stream: &TcpStream, bytes: u32) -> io::Result<()> {
    #[cfg(target_os = "linux")]
    SockRef::from(stream).set_tcp_notsent_lowat(bytes)?;
    Ok(())
}

/// Lets a socket bind its port while connections of a previous process linger. Windows allows that anyway, and its
/// `SO_REUSEADDR` would take over a port that another program listens on.
pub(crate) fn allow_rebinding(socket: &Socket) -> io::Result<()> {
    if cfg!(unix) { socket.set_reuse_address(true) } else { Ok(()) }
}

fn required_on_linux(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if cfg!(not(target_os = "linux")) => {
            tracing::debug!(%error, "failed to set a TCP option, continuing without it");
            Ok(())
        }
        result => result,
    }
}
