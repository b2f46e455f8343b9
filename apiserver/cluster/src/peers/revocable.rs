//! A connection between members that fails when the other end's certificate is revoked, whatever it carries by then.

use std::io;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use litek8s_daemon::pki::inspect_der;
use litek8s_raft::{Listener, Signal};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::link::Io;
use super::lock;
use crate::subject::Subject;
use crate::tls::is_server;

/// What the other end of a connection has shown in its handshake.
pub(crate) struct Credential {
    pub(crate) subject: Subject,
    certificate: CertificateDer<'static>,
    intermediates: Vec<CertificateDer<'static>>,
    shown_at: UnixTime,
    /// The names of the CAs against which it was last verified.
    verified_by: Mutex<Vec<Vec<u8>>>,
    pub(super) revoked: Signal,
}

impl Credential {
    /// Fails unless the chain, which TLS has verified, is that of a server or witness.
    pub(crate) fn of(chain: Option<&[CertificateDer<'static>]>) -> io::Result<Self> {
        let read = || {
            let (certificate, intermediates) = chain?.split_first().filter(|(der, _)| is_server(der))?;
            Some(Self {
                subject: Subject::of(&inspect_der(certificate).ok()?)?,
                certificate: certificate.clone(),
                intermediates: intermediates.to_vec(),
                shown_at: UnixTime::now(),
                verified_by: Mutex::default(),
                revoked: Signal::default(),
            })
        };
        read().ok_or_else(|| io::Error::other("the other end is not a server of this cluster"))
    }

    /// Whether the CAs have changed since the last call, so that the handshake would have failed.
    pub(super) fn has_lost_its_ca(&self, verifier: &dyn ClientCertVerifier) -> bool {
        let names: Vec<Vec<u8>> =
            verifier.root_hint_subjects().iter().map(|name| name.as_ref().to_vec()).collect();
        std::mem::replace(&mut *lock(&self.verified_by), names.clone()) != names
            && verifier.verify_client_cert(&self.certificate, &self.intermediates, self.shown_at).is_err()
    }
}

/// One task must do both its reading and its writing.
pub(super) struct Revocable<S> {
    stream: S,
    credential: Arc<Credential>,
    revocation: Listener,
}

impl<S: Io> Revocable<S> {
    pub(super) fn new(stream: S, credential: Arc<Credential>) -> Self {
        Self { stream, revocation: credential.revoked.listen(), credential }
    }

    /// Fails once the certificate is revoked, and wakes the task then.
    fn stream(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut S>> {
        if pin!(self.revocation.next()).poll(cx).is_ready() || self.credential.revoked.was_raised() {
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, "its certificate is revoked"));
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl<S: Io> AsyncRead for Revocable<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream(cx)?.poll_read(cx, to)
    }
}

impl<S: Io> AsyncWrite for Revocable<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().stream(cx)?.poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().stream(cx)?.poll_shutdown(cx)
    }
}
