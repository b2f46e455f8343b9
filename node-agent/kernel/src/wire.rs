//! Encodes and decodes netlink messages and attributes, and provides a blocking netfilter socket.

use std::io;
use std::net::IpAddr;
use std::ops::Range;

use netlink_sys::{Socket, SocketAddr};

use crate::{KernelError, Netns, socket_buffer};

/// `NLA_F_NESTED`: the attribute contains attributes.
const NESTED: u16 = 0x8000;
const TYPE_MASK: u16 = 0x3fff;
/// The size of `struct nlmsghdr` in bytes; a `struct nfgenmsg` follows it.
pub(crate) const HEADER: usize = 16;
pub(crate) const NETFILTER_HEADER: usize = HEADER + 4;

const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
pub(crate) const NLM_F_REQUEST: u16 = 0x1;
pub(crate) const NLM_F_ACK: u16 = 0x4;
const NLM_F_DUMP_INTR: u16 = 0x10;
pub(crate) const NLM_F_DUMP: u16 = 0x300;
pub(crate) const NLM_F_EXCL: u16 = 0x200;
pub(crate) const NLM_F_CREATE: u16 = 0x400;
pub(crate) const NLM_F_APPEND: u16 = 0x800;
/// On an error message: attributes with a text and an offset follow.
const NLM_F_ACK_TLVS: u16 = 0x200;

/// A buffer of consecutive netlink messages. Lengths are filled in when a message or a nested attribute ends.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    pub(crate) bytes: Vec<u8>,
}

impl Writer {
    /// Writes one netfilter message. `kind` combines subsystem and message type; `resource` is `res_id`.
    pub(crate) fn message(
        &mut self,
        kind: u16,
        flags: u16,
        sequence: u32,
        header: (u8, u16),
        body: impl FnOnce(&mut Self),
    ) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; 4]);
        self.bytes.extend_from_slice(&kind.to_ne_bytes());
        self.bytes.extend_from_slice(&flags.to_ne_bytes());
        self.bytes.extend_from_slice(&sequence.to_ne_bytes());
        self.bytes.extend_from_slice(&[0; 4]);
        let (family, resource) = header;
        self.bytes.extend_from_slice(&[family, 0]);
        self.bytes.extend_from_slice(&resource.to_be_bytes());
        body(self);
        let length = u32::try_from(self.bytes.len() - start).unwrap_or(u32::MAX);
        self.bytes[start..start + 4].copy_from_slice(&length.to_ne_bytes());
    }

    /// Sets more flags on the message that begins at `start`.
    pub(crate) fn add_flags(&mut self, start: usize, flags: u16) {
        for (place, bits) in self.bytes.iter_mut().skip(start + 6).zip(flags.to_ne_bytes()) {
            *place |= bits;
        }
    }

    /// An attribute with a value.
    pub(crate) fn put(&mut self, kind: u16, value: &[u8]) {
        self.attribute(kind, |writer| writer.bytes.extend_from_slice(value));
    }

    /// A string attribute, with the terminating zero that the kernel expects.
    pub(crate) fn string(&mut self, kind: u16, value: &str) {
        self.attribute(kind, |writer| {
            writer.bytes.extend_from_slice(value.as_bytes());
            writer.bytes.push(0);
        });
    }

    /// A 32-bit number in network byte order, as nf_tables uses it.
    pub(crate) fn be32(&mut self, kind: u16, value: u32) {
        self.put(kind, &value.to_be_bytes());
    }

    /// An attribute that contains attributes.
    pub(crate) fn nest(&mut self, kind: u16, body: impl FnOnce(&mut Self)) {
        self.attribute(kind | NESTED, body);
    }

    /// An attribute whose value `body` appends. The length field has 16 bits, so the caller has to split anything of
    /// 64 KiB and more.
    pub(crate) fn attribute(&mut self, kind: u16, body: impl FnOnce(&mut Self)) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; 2]);
        self.bytes.extend_from_slice(&kind.to_ne_bytes());
        body(self);
        let length = u16::try_from(self.bytes.len() - start).unwrap_or(u16::MAX);
        self.bytes[start..start + 2].copy_from_slice(&length.to_ne_bytes());
        while !self.bytes.len().is_multiple_of(4) {
            self.bytes.push(0);
        }
    }
}

/// An iterator over the attributes in a byte slice.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Attributes<'a>(pub(crate) &'a [u8]);

impl<'a> Attributes<'a> {
    /// The value of the first attribute of that type.
    pub(crate) fn get(self, kind: u16) -> Option<&'a [u8]> {
        self.into_iter().find(|(found, _)| *found == kind).map(|(_, value)| value)
    }

    /// The attributes nested inside the first attribute of that type.
    pub(crate) fn nest(self, kind: u16) -> Option<Attributes<'a>> {
        self.get(kind).map(Attributes)
    }

    pub(crate) fn be32(self, kind: u16) -> Option<u32> {
        self.get(kind)?.try_into().ok().map(u32::from_be_bytes)
    }

    pub(crate) fn be64(self, kind: u16) -> Option<u64> {
        self.get(kind)?.try_into().ok().map(u64::from_be_bytes)
    }

    pub(crate) fn string(self, kind: u16) -> Option<&'a str> {
        let bytes = self.get(kind)?;
        let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
        std::str::from_utf8(&bytes[..end]).ok()
    }
}

impl<'a> Iterator for Attributes<'a> {
    type Item = (u16, &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let length = usize::from(u16::from_ne_bytes(self.0.get(0..2)?.try_into().ok()?));
        let kind = u16::from_ne_bytes(self.0.get(2..4)?.try_into().ok()?) & TYPE_MASK;
        let value = self.0.get(4..length)?;
        self.0 = self.0.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    }
}

/// A received message.
pub(crate) struct Received<'a> {
    pub(crate) kind: u16,
    pub(crate) flags: u16,
    pub(crate) sequence: u32,
    /// The whole message, header included.
    pub(crate) bytes: &'a [u8],
}

impl<'a> Received<'a> {
    /// `nfgen_family` of the netfilter header.
    pub(crate) fn family(&self) -> Option<u8> {
        self.bytes.get(HEADER).copied()
    }

    /// The attributes behind the netfilter header.
    pub(crate) fn attributes(&self) -> Attributes<'a> {
        Attributes(self.bytes.get(NETFILTER_HEADER..).unwrap_or_default())
    }
}

/// The messages in a datagram.
pub(crate) fn messages(datagram: &[u8]) -> impl Iterator<Item = Received<'_>> {
    let mut rest = datagram;
    std::iter::from_fn(move || {
        let word = |range: Range<usize>| rest.get(range).and_then(|bytes| bytes.try_into().ok());
        let length = usize::try_from(u32::from_ne_bytes(word(0..4)?)).ok()?;
        let half = |range: Range<usize>| rest.get(range).and_then(|bytes| bytes.try_into().ok());
        let received = Received {
            kind: u16::from_ne_bytes(half(4..6)?),
            flags: u16::from_ne_bytes(half(6..8)?),
            sequence: u32::from_ne_bytes(word(8..12)?),
            bytes: rest.get(..length).filter(|bytes| bytes.len() >= HEADER)?,
        };
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(received)
    })
}

/// An error message or acknowledgement (`NLMSG_ERROR`).
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) sequence: u32,
    /// The error number; zero acknowledges the request.
    pub(crate) errno: i32,
    /// The kernel's explanation, if it sent one (`NLMSGERR_ATTR_MSG`).
    pub(crate) text: Option<String>,
    /// The offset of the fault within the refused message.
    pub(crate) offset: Option<usize>,
}

impl Answer {
    pub(crate) fn of(message: &Received<'_>) -> Option<Self> {
        if message.kind != NLMSG_ERROR {
            return None;
        }
        let errno = -i32::from_ne_bytes(message.bytes.get(16..20)?.try_into().ok()?);
        let told = message.flags & NLM_F_ACK_TLVS != 0;
        // With `NETLINK_CAP_ACK` only the header of the refused message is echoed.
        let extended = told.then(|| Attributes(message.bytes.get(36..).unwrap_or_default()));
        let offset = extended.and_then(|attributes| attributes.get(2)?.try_into().ok());
        Some(Self {
            sequence: message.sequence,
            errno,
            text: extended.and_then(|attributes| attributes.string(1)).map(str::to_owned),
            offset: offset.and_then(|bytes| usize::try_from(u32::from_ne_bytes(bytes)).ok()),
        })
    }

    /// The error, with the kernel's explanation if there is one.
    pub(crate) fn error(&self) -> io::Error {
        let error = io::Error::from_raw_os_error(self.errno);
        match &self.text {
            Some(text) => io::Error::new(error.kind(), format!("{error}: {text}")),
            None => error,
        }
    }
}

/// A blocking netfilter netlink socket, bound to the namespace it was opened in.
pub(crate) struct NetfilterSocket {
    socket: Socket,
    port: u32,
    buffer: Vec<u8>,
}

impl NetfilterSocket {
    pub(crate) fn open(namespace: &Netns) -> Result<Self, KernelError> {
        namespace.within(Self::open_here)?.map_err(KernelError::Socket)
    }

    fn open_here() -> io::Result<Self> {
        let socket = Socket::new(libc::NETLINK_NETFILTER)?;
        let port = socket.bind_auto()?.port_number();
        socket.set_ext_ack(true)?;
        socket.set_cap_ack(true)?;
        socket_buffer::set_receive_size(&socket, 4 << 20)?;
        Ok(Self { socket, port, buffer: vec![0; 1 << 17] })
    }

    /// The socket's netlink address, by which notifications name the sender of a transaction.
    pub(crate) fn port(&self) -> u32 {
        self.port
    }

    /// Sends messages. A transaction goes out as a single datagram, whatever its size.
    pub(crate) fn send(&self, bytes: &[u8]) -> Result<(), KernelError> {
        if bytes.len() > 64 << 10 {
            socket_buffer::set_send_size(&self.socket, bytes.len().saturating_mul(2))
                .map_err(KernelError::Socket)?;
        }
        self.send_datagram(bytes)
    }

    fn send_datagram(&self, bytes: &[u8]) -> Result<(), KernelError> {
        let kernel = SocketAddr::new(0, 0);
        match self.socket.send_to(bytes, &kernel, 0) {
            // Several transactions would fit, but packets would meet a half-written table between them.
            Err(error) if error.raw_os_error() == Some(libc::EMSGSIZE) => {
                Err(KernelError::Socket(io::Error::other(format!(
                    "an nftables transaction of {} bytes exceeds the socket's buffer, which is limited in a user \
                     namespace: run `sysctl -w net.core.wmem_max={}` on the container's host",
                    bytes.len(),
                    bytes.len().next_power_of_two().max(4 << 20)
                ))))
            }
            sent => sent.map(drop).map_err(KernelError::Socket),
        }
    }

    /// Discards the answers to an earlier request that failed halfway.
    pub(crate) fn discard_answers(&mut self) {
        while matches!(self.receive(false), Ok(Some(_))) {}
    }

    /// The next datagram. Without `wait`, returns `None` when none is queued.
    pub(crate) fn receive(&mut self, wait: bool) -> Result<Option<&[u8]>, KernelError> {
        let flags = if wait { 0 } else { libc::MSG_DONTWAIT };
        match self.socket.recv(&mut self.buffer, flags) {
            Ok(length) => Ok(Some(&self.buffer[..length])),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(KernelError::Socket(error)),
        }
    }

    /// Requests a dump and calls `each` for every message of it. `Ok(false)` means that the list changed during the
    /// dump, and the result is incomplete.
    pub(crate) fn dump(
        &mut self,
        request: &Writer,
        subject: &'static str,
        each: impl FnMut(&Received<'_>),
    ) -> Result<bool, KernelError> {
        self.dump_at_most(usize::MAX, request, subject, each)
    }

    /// Like [`dump`](Self::dump), but ends with `Ok(false)` after `limit` messages. The socket then still holds the
    /// rest, and has to be closed.
    pub(crate) fn dump_at_most(
        &mut self,
        mut limit: usize,
        request: &Writer,
        subject: &'static str,
        mut each: impl FnMut(&Received<'_>),
    ) -> Result<bool, KernelError> {
        self.send(&request.bytes)?;
        let mut whole = true;
        loop {
            let Some(datagram) = self.receive(true)? else { continue };
            for message in messages(datagram) {
                whole &= message.flags & NLM_F_DUMP_INTR == 0;
                if message.kind == NLMSG_DONE {
                    return Ok(whole);
                }
                if let Some(answer) = Answer::of(&message) {
                    let what = format!("list {subject}");
                    return Err(KernelError::Refused { what, source: answer.error() });
                }
                let Some(left) = limit.checked_sub(1) else { return Ok(false) };
                limit = left;
                each(&message);
            }
        }
    }

    /// Requests a single object. `None` means that it does not exist.
    pub(crate) fn get<T>(
        &mut self,
        request: &Writer,
        subject: &'static str,
        read: impl FnOnce(&Received<'_>) -> Option<T>,
    ) -> Result<Option<T>, KernelError> {
        self.send(&request.bytes)?;
        let datagram = self.receive(true)?.unwrap_or_default();
        let message = messages(datagram).next().ok_or(KernelError::Malformed(subject))?;
        match Answer::of(&message) {
            Some(answer) if answer.errno == libc::ENOENT => Ok(None),
            Some(answer) => {
                Err(KernelError::Refused { what: format!("read {subject}"), source: answer.error() })
            }
            None => read(&message).map(Some).ok_or(KernelError::Malformed(subject)),
        }
    }
}

/// The address that these 4 or 16 bytes are.
pub(crate) fn read_address(bytes: &[u8]) -> Option<IpAddr> {
    let long = || <[u8; 16]>::try_from(bytes).map(IpAddr::from);
    <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| long()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_that_exceeds_the_buffer_names_the_sysctl() {
        let socket = NetfilterSocket::open(&Netns::unnamed().unwrap()).unwrap();
        socket_buffer::set_send_size(&socket.socket, 4096).unwrap();
        let error = socket.send_datagram(&vec![0; 5 << 20]).unwrap_err().to_string();
        assert!(error.contains("5242880 bytes") && error.contains("net.core.wmem_max=8388608"), "{error}");
    }
}
