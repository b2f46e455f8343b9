//! A TUN device: a network interface whose packets are read and written by a process.

use std::ffi::{c_int, c_uint, c_ulong};
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;

use tokio::io::unix::AsyncFd;

use crate::prober::registered;
use crate::{KernelError, Netns};

/// The character device that creates TUN interfaces.
const CONTROL: &str = "/dev/net/tun";

/// An open TUN device. The interface is persistent: after this handle is dropped it keeps its addresses and routes, and
/// can be opened again.
#[derive(Debug)]
pub struct Tun {
    device: AsyncFd<OwnedFd>,
}

impl Tun {
    /// Opens the device `name` inside `namespace`, and creates it if it does not exist. Needs a tokio runtime.
    ///
    /// # Errors
    /// When the kernel has no TUN support, another process has the device open, or a link of another kind has the name.
    pub fn open(namespace: &Netns, name: &str) -> Result<Self, KernelError> {
        Self::attach(namespace, name, 0, 0)
    }

    /// The same, as a device that computes checksums and segments TCP. Each packet that is read or written starts with a
    /// `struct virtio_net_hdr`, and a TCP packet may be up to 64 KiB long.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_with_offloads(namespace: &Netns, name: &str) -> Result<Self, KernelError> {
        Self::attach(
            namespace,
            name,
            libc::IFF_VNET_HDR,
            libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6,
        )
    }

    fn attach(namespace: &Netns, name: &str, flags: c_int, offloads: c_uint) -> Result<Self, KernelError> {
        let refused = |source| KernelError::Refused {
            what: format!("tuntap add {name} mode tun, with {CONTROL}"),
            source,
        };
        let file = namespace.run(|| attached(name, flags, offloads))?.map_err(refused)?;
        Ok(Self { device: registered(file.into())? })
    }

    /// Reads the next packet that the kernel routed into the device, and returns its length in bytes.
    ///
    /// # Errors
    /// When the device no longer exists.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let mut ready = self.device.readable().await?;
            if let Ok(read) = ready.try_io(|device| read(device.get_ref(), buffer)) {
                return read;
            }
        }
    }

    /// Passes a packet to the kernel as received on the device.
    ///
    /// # Errors
    /// When the device no longer exists. A packet that the kernel rejects is dropped, as on any link.
    pub async fn send(&self, packet: &[u8]) -> io::Result<()> {
        loop {
            let mut ready = self.device.writable().await?;
            let Ok(written) = ready.try_io(|device| write(device.get_ref(), packet)) else { continue };
            return match written {
                // `EIO`: the interface is down. `EINVAL`: the bytes are not an IP packet.
                Err(error) if matches!(error.raw_os_error(), Some(libc::EIO | libc::EINVAL)) => Ok(()),
                other => other,
            };
        }
    }
}

fn read(device: &OwnedFd, buffer: &mut [u8]) -> io::Result<usize> {
    nix::unistd::read(device, buffer).map_err(Into::into)
}

fn write(device: &OwnedFd, packet: &[u8]) -> io::Result<()> {
    nix::unistd::write(device, packet).map(drop).map_err(Into::into)
}

#[allow(unsafe_code, reason = "no safe wrapper makes a TUN device")]
fn attached(name: &str, flags: c_int, offloads: c_uint) -> io::Result<File> {
    let file = File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open(CONTROL)?;
    let flags = libc::c_short::try_from(libc::IFF_TUN | libc::IFF_NO_PI | flags).unwrap_or_default();
    let mut request = libc::ifreq {
        ifr_name: [0; libc::IFNAMSIZ],
        ifr_ifru: libc::__c_anonymous_ifr_ifru { ifru_flags: flags },
    };
    if name.is_empty() || name.len() >= libc::IFNAMSIZ {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    for (place, byte) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *place = libc::c_char::from_ne_bytes([byte]);
    }
    let device = file.as_raw_fd();
    // The offloads are always set: a persistent device keeps those of its last user.
    // SAFETY: the request lives until the calls return; the first reads and writes it, the others take a number.
    let failed = unsafe {
        libc::ioctl(device, libc::TUNSETIFF, std::ptr::from_mut(&mut request)) < 0
            || libc::ioctl(device, libc::TUNSETOFFLOAD, c_ulong::from(offloads)) < 0
            || libc::ioctl(device, libc::TUNSETPERSIST, 1) < 0
    };
    if failed { Err(io::Error::last_os_error()) } else { Ok(file) }
}
