//! The TLS stream of a client. It counts against the listener's limits for as long as it exists, also after an upgrade,
//! and buffers one write at most.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use litek8s_daemon::connections::Slot;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;

use crate::authentication::Withdrawal;

pub(super) struct Socket {
    withdrawal: Option<Withdrawal>,
    tls: TlsStream<TcpStream>,
    _slot: Arc<Slot>,
}

impl Socket {
    pub(super) fn new(tls: TlsStream<TcpStream>, slot: Arc<Slot>, withdrawal: Option<Withdrawal>) -> Self {
        Self { withdrawal, tls, _slot: slot }
    }

    /// Waits until the kernel has the previous write. rustls would collect 64 KiB for a client that does not read; a
    /// smaller buffer would instead split the writes of every long list.
    fn poll_empty(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.tls.get_ref().1.wants_write() {
            true => Pin::new(&mut self.tls).poll_flush(cx),
            false => Poll::Ready(Ok(())),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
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
        Pin::new(&mut self.tls).poll_write_vectored(cx, slices)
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
