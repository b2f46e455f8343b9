//! The TLS stream of a client. It counts against the listener's limits for as long as it exists, also after an upgrade,
//! and buffers one write at most.

use std::io::{self, IoSlice, Write};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use litek8s_daemon::connections::Slot;
use litek8s_daemon::streams::TLS_BUFFER;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::authentication::{TokenStream, Withdrawal};

/// The most bytes of data in a TLS record.
const RECORD: usize = 16 * 1024;

pub(super) struct Socket {
    withdrawal: Option<Withdrawal>,
    tls: TlsStream<TcpStream>,
    /// Set by an upgrade, to its token if it has one. From then on a write may have a whole chunk of a stream.
    pub(super) upgrade: Arc<OnceLock<Option<Arc<TokenStream>>>>,
    _slot: Arc<Slot>,
}

impl Socket {
    pub(super) fn new(tls: TlsStream<TcpStream>, slot: Arc<Slot>, withdrawal: Option<Withdrawal>) -> Self {
        Self { withdrawal, tls, upgrade: Arc::default(), _slot: slot }
    }

    /// Waits until the kernel has the previous write. rustls would collect 64 KiB for a client that does not read; a
    /// smaller buffer would instead split the writes of every long list.
    fn poll_empty(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.upgrade.get().is_some() {
            // Nothing reads from a stream whose input is blocked.
            if self.withdrawal.as_ref().is_some_and(Withdrawal::has_happened) {
                return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
            }
            self.tls.get_mut().1.set_buffer_limit(Some(TLS_BUFFER));
        }
        match self.tls.get_ref().1.wants_write() {
            true => Pin::new(&mut self.tls).poll_flush(cx),
            false => Poll::Ready(Ok(())),
        }
    }

    /// Gives the heads a record of their own, within the same system call. Otherwise rustls would copy the data to an
    /// offset in its page just above the one that it has, where `rep movsb` takes ten times as long on some AMD processors.
    fn poll_write_chunk(
        &mut self,
        cx: &mut Context<'_>,
        heads: &[IoSlice<'_>],
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.tls.get_mut().1.writer().write_vectored(heads)?;
        if written < heads.iter().map(|head| head.len()).sum::<usize>() {
            return Poll::Ready(Ok(written));
        }
        match Pin::new(&mut self.tls).poll_write(cx, data) {
            Poll::Pending if written > 0 => Poll::Ready(Ok(written)),
            polled @ (Poll::Ready(_) | Poll::Pending) => polled.map_ok(|more| written + more),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.withdrawal.is_none() {
            self.withdrawal = self.upgrade.get().and_then(Option::as_ref).map(Withdrawal::of_token);
        }
        self.withdrawal.as_mut().map_or(Ok(()), |withdrawal| withdrawal.check(cx))?;
        Pin::new(&mut self.tls).poll_read(cx, to)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_empty(cx))?;
        Pin::new(&mut self.tls).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_empty(cx))?;
        match slices {
            [heads @ .., data] if data.len() > RECORD && self.upgrade.get().is_some() => {
                self.poll_write_chunk(cx, heads, data)
            }
            _ => Pin::new(&mut self.tls).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.tls.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tls).poll_shutdown(cx)
    }
}
