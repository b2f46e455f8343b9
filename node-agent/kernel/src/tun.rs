//! A TUN device: a network interface whose packets are read and written by a process.

use std::ffi::{c_int, c_uint, c_ulong};
use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::sync::{PoisonError, RwLock};

use nix::errno::Errno;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::prober::registered;
use crate::{KernelError, Netns};

/// The character device that creates TUN interfaces.
const CONTROL: &str = "/dev/net/tun";
const TCP_OFFLOADS: c_uint = libc::TUN_F_CSUM | libc::TUN_F_TSO4 | libc::TUN_F_TSO6;
/// `TUN_F_UDP_TUNNEL_GSO` and `TUN_F_UDP_TUNNEL_GSO_CSUM`
const UDP_TUNNEL_OFFLOADS: c_uint = 0x80 | 0x100;
/// The length of a `struct virtio_net_hdr`, the kernel's default.
const SHORT_HEADER_LEN: usize = 10;

/// An open TUN device. The interface is persistent: after this handle is dropped it keeps its addresses and routes, and
/// can be opened again.
#[derive(Debug)]
pub struct Tun {
    device: AsyncFd<OwnedFd>,
    /// How much of a frame's header the kernel reads and writes. It must not change during such a call.
    header_len: RwLock<usize>,
}

impl Tun {
    /// The length of a `struct virtio_net_hdr_v1_hash_tunnel`, with which each frame starts.
    pub const FRAME_HEADER_LEN: usize = 24;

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
        Self::attach(namespace, name, libc::IFF_VNET_HDR, TCP_OFFLOADS)
    }

    fn attach(namespace: &Netns, name: &str, flags: c_int, offloads: c_uint) -> Result<Self, KernelError> {
        let refused = |source| KernelError::Refused {
            what: format!("tuntap add {name} mode tun, with {CONTROL}"),
            source,
        };
        let file = namespace.run(|| attached(name, flags, offloads))?.map_err(refused)?;
        Ok(Self { device: registered(file.into())?, header_len: RwLock::new(SHORT_HEADER_LEN) })
    }

    /// Extends the offloads to TCP inside UDP tunnels such as VXLAN. From then on, packets pass only as frames.
    ///
    /// # Errors
    /// Before Linux 6.17. The other offloads go on working.
    pub fn offload_udp_tunnels(&self) -> io::Result<()> {
        let mut header_len = self.header_len.write().unwrap_or_else(PoisonError::into_inner);
        configure(self.device.get_ref(), TCP_OFFLOADS | UDP_TUNNEL_OFFLOADS, Self::FRAME_HEADER_LEN)?;
        *header_len = Self::FRAME_HEADER_LEN;
        Ok(())
    }

    /// [`Self::receive`] for a device with offloads. The packet follows a header of [`Self::FRAME_HEADER_LEN`] bytes.
    ///
    /// # Errors
    /// When the device no longer exists.
    pub async fn receive_frame(&self, frame: &mut [u8]) -> io::Result<usize> {
        let (header, packet) =
            frame.split_at_mut_checked(Self::FRAME_HEADER_LEN).ok_or(io::ErrorKind::InvalidInput)?;
        let read = |device: &OwnedFd| -> io::Result<usize> {
            let used = self.header_len.read().unwrap_or_else(PoisonError::into_inner);
            let mut parts = [IoSliceMut::new(&mut header[..*used]), IoSliceMut::new(&mut *packet)];
            Ok(nix::sys::uio::readv(device, &mut parts)? + Self::FRAME_HEADER_LEN - *used)
        };
        self.device.async_io(Interest::READABLE, read).await
    }

    /// [`Self::send`] for such a frame.
    ///
    /// # Errors
    /// When the device no longer exists.
    pub async fn send_frame(&self, frame: &[u8]) -> io::Result<()> {
        self.try_send_frame(frame).await.map(drop)
    }

    /// [`Self::send_frame`], which returns false if the kernel rejects the frame as invalid.
    ///
    /// # Errors
    /// When the device no longer exists.
    pub async fn try_send_frame(&self, frame: &[u8]) -> io::Result<bool> {
        let (header, packet) =
            frame.split_at_checked(Self::FRAME_HEADER_LEN).ok_or(io::ErrorKind::InvalidInput)?;
        let write = |device: &OwnedFd| {
            let used = self.header_len.read().unwrap_or_else(PoisonError::into_inner);
            let parts = [IoSlice::new(&header[..*used]), IoSlice::new(packet)];
            let written = nix::sys::uio::writev(device, &parts);
            sent(written).map(|()| written != Err(Errno::EINVAL))
        };
        self.device.async_io(Interest::WRITABLE, write).await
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
        self.device.async_io(Interest::WRITABLE, |device| sent(nix::unistd::write(device, packet))).await
    }
}

/// An earlier release that opens the device next takes the short header for granted.
impl Drop for Tun {
    fn drop(&mut self) {
        if *self.header_len.get_mut().unwrap_or_else(PoisonError::into_inner) != SHORT_HEADER_LEN {
            // This fails only if the device is gone.
            drop(configure(self.device.get_ref(), TCP_OFFLOADS, SHORT_HEADER_LEN));
        }
    }
}

fn read(device: &OwnedFd, buffer: &mut [u8]) -> io::Result<usize> {
    nix::unistd::read(device, buffer).map_err(Into::into)
}

fn sent(written: Result<usize, Errno>) -> io::Result<()> {
    match written {
        // `EIO`: the interface is down. `EINVAL`: the bytes are not an IP packet.
        Ok(_) | Err(Errno::EIO | Errno::EINVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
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
    // SAFETY: the request lives until the calls return; the first reads and writes it, the other takes a number.
    let failed = unsafe {
        libc::ioctl(device, libc::TUNSETIFF, std::ptr::from_mut(&mut request)) < 0
            || libc::ioctl(device, libc::TUNSETPERSIST, 1) < 0
    };
    if failed {
        return Err(io::Error::last_os_error());
    }
    // A persistent device keeps the settings of its last user.
    configure(&file, offloads, SHORT_HEADER_LEN)?;
    Ok(file)
}

#[allow(unsafe_code, reason = "no safe wrapper configures a TUN device")]
fn configure(device: &impl AsRawFd, offloads: c_uint, header_len: usize) -> io::Result<()> {
    let (device, header_len) = (device.as_raw_fd(), c_int::try_from(header_len).map_err(io::Error::other)?);
    // SAFETY: the first call takes a number; the second reads an int that lives until it returns.
    let failed = unsafe {
        libc::ioctl(device, libc::TUNSETOFFLOAD, c_ulong::from(offloads)) < 0
            || libc::ioctl(device, libc::TUNSETVNETHDRSZ, std::ptr::from_ref(&header_len)) < 0
    };
    if failed { Err(io::Error::last_os_error()) } else { Ok(()) }
}
