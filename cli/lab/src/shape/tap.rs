//! A TAP device: an Ethernet interface whose frames a process reads and writes. It has no offloads, so frames are
//! as on a wire, and it disappears with its process.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;

use nix::libc;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

#[derive(Debug)]
pub(super) struct Tap(AsyncFd<File>);

impl Tap {
    /// Creates the device in the caller's network namespace.
    #[allow(unsafe_code, reason = "no safe wrapper makes a TAP device")]
    pub(super) fn create(name: &str) -> io::Result<Self> {
        let file =
            File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun")?;
        let ifru_flags =
            libc::c_short::try_from(libc::IFF_TAP | libc::IFF_NO_PI).map_err(io::Error::other)?;
        let mut request = libc::ifreq {
            ifr_name: [0; libc::IFNAMSIZ],
            ifr_ifru: libc::__c_anonymous_ifr_ifru { ifru_flags },
        };
        for (place, byte) in request.ifr_name[..libc::IFNAMSIZ - 1].iter_mut().zip(name.bytes()) {
            *place = libc::c_char::from_ne_bytes([byte]);
        }
        // SAFETY: the call reads and writes the request, which lives until it returns.
        if unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, std::ptr::from_mut(&mut request)) } < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the file owns its descriptor, and nothing here replaces or closes it.
        Ok(Self(unsafe { AsyncFd::register(file) }?))
    }

    /// Waits for a frame, and returns its length.
    pub(super) async fn receive(&self, frame: &mut [u8]) -> io::Result<usize> {
        self.0.async_io(Interest::READABLE, |mut file| file.read(frame)).await
    }

    /// A frame that the kernel refuses, as when the device is down, is lost.
    pub(super) fn send(&self, frame: &[u8]) {
        let _ = self.0.get_ref().write_all(frame);
    }
}
