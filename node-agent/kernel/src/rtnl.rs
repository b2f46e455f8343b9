//! An rtnetlink connection, bound to the network namespace it was opened in.
//!
//! A dump that the kernel marks as interrupted is repeated and never used: an incomplete list must not look like a
//! short one.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "the kernel's attributes are an open set: those we do not use are passed over"
)]

use std::io;

use futures::StreamExt;
use netlink_sys::AsyncSocket;
use rtnetlink::packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::proto::{ConnectionHandle, NetlinkProtoError, NetlinkResponseStream};
use rtnetlink::sys::SocketAddr;
use tokio::task::JoinHandle;

use crate::{KernelError, Netns};

/// How often an interrupted dump is repeated.
const DUMP_ATTEMPTS: usize = 10;

/// A connection and the task that drives it. Dropping the value ends both.
#[derive(Debug)]
pub(crate) struct Rtnl {
    /// `rtnetlink::Handle` would hide the end of an interrupted dump, before which the kernel refuses the next one.
    handle: ConnectionHandle<RouteNetlinkMessage>,
    driver: JoinHandle<()>,
    /// The socket's netlink address, by which notifications name the sender of a request.
    pub(crate) port: u32,
    /// The kernel serves one dump at a time on a socket, and refuses a second one with `EBUSY`.
    listing: tokio::sync::Mutex<()>,
}

impl Drop for Rtnl {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

impl Rtnl {
    /// Connects inside `namespace`. Needs a tokio runtime.
    pub(crate) fn open(namespace: &Netns) -> Result<Self, KernelError> {
        let runtime = tokio::runtime::Handle::try_current()
            .map_err(|error| KernelError::Socket(io::Error::other(error)))?;
        let opened = namespace.run(|| {
            let _guard = runtime.enter();
            rtnetlink::proto::new_connection(libc::NETLINK_ROUTE)
        })?;
        let (mut connection, handle, _unsolicited) = opened.map_err(failure)?;
        let port =
            connection.socket_ref().socket_ref().bind_auto().map_err(KernelError::Socket)?.port_number();
        connection.set_netlink_strict_chk(true).map_err(KernelError::Socket)?;
        // Needed to see the end of a dump, which says whether the dump was interrupted.
        connection.set_forward_done(true);
        let driver = runtime.spawn(async {
            if let Err(error) = connection.await {
                tracing::warn!(%error, "an rtnetlink connection failed");
            }
        });
        Ok(Self { handle, driver, port, listing: tokio::sync::Mutex::default() })
    }

    fn send(
        &self,
        request: NetlinkMessage<RouteNetlinkMessage>,
    ) -> Result<NetlinkResponseStream<RouteNetlinkMessage>, KernelError> {
        self.handle.request(request, SocketAddr::new(0, 0)).map_err(failure)
    }

    /// Sends one change and waits for the kernel's acknowledgement. `what` describes the change in the error.
    pub(crate) async fn change(
        &self,
        message: RouteNetlinkMessage,
        flags: u16,
        what: impl FnOnce() -> String,
    ) -> Result<(), KernelError> {
        let mut request = NetlinkMessage::from(message);
        request.header.flags = NLM_F_REQUEST | NLM_F_ACK | flags;
        let mut answers = self.send(request)?;
        while let Some(answer) = answers.next().await {
            if let NetlinkPayload::Error(error) = answer.map_err(failure)?.payload
                && error.code != 0
            {
                return Err(KernelError::Refused { what: what(), source: error.to_io() });
            }
        }
        if self.driver.is_finished() { Err(KernelError::Closed) } else { Ok(()) }
    }

    /// Sends a request that has exactly one answer.
    pub(crate) async fn ask(
        &self,
        message: RouteNetlinkMessage,
        what: impl FnOnce() -> String,
    ) -> Result<RouteNetlinkMessage, KernelError> {
        let mut request = NetlinkMessage::from(message);
        request.header.flags = NLM_F_REQUEST;
        let mut answers = self.send(request)?;
        while let Some(answer) = answers.next().await {
            match answer.map_err(failure)?.payload {
                NetlinkPayload::InnerMessage(message) => return Ok(message),
                NetlinkPayload::Error(error) => {
                    return Err(KernelError::Refused { what: what(), source: error.to_io() });
                }
                _ => {}
            }
        }
        Err(KernelError::Closed)
    }

    /// Reads a whole list, and repeats the dump when the list changed during it.
    pub(crate) async fn dump(
        &self,
        message: RouteNetlinkMessage,
        subject: &'static str,
    ) -> Result<Vec<RouteNetlinkMessage>, KernelError> {
        let _alone = self.listing.lock().await;
        for _ in 0..DUMP_ATTEMPTS {
            if let Some(list) = self.dump_once(message.clone(), subject).await? {
                return Ok(list);
            }
        }
        Err(KernelError::Interrupted(subject))
    }

    /// `None` when the dump was interrupted.
    async fn dump_once(
        &self,
        message: RouteNetlinkMessage,
        subject: &'static str,
    ) -> Result<Option<Vec<RouteNetlinkMessage>>, KernelError> {
        let mut request = NetlinkMessage::from(message);
        request.header.flags = NLM_F_REQUEST | NLM_F_DUMP;
        let mut answers = self.send(request)?;
        let mut list = Vec::new();
        let mut whole = true;
        let mut ended = false;
        while let Some(answer) = answers.next().await {
            let answer = match answer {
                // Another program's object with an attribute that the library cannot read must not hide all of ours.
                Err(NetlinkProtoError::MalformedMessage { header, error, .. }) => {
                    tracing::debug!(%error, subject, "skipping an entry that cannot be read");
                    whole &= header.flags & NLM_F_DUMP_INTR == 0;
                    continue;
                }
                answer => answer.map_err(failure)?,
            };
            whole &= answer.header.flags & NLM_F_DUMP_INTR == 0;
            match answer.payload {
                NetlinkPayload::InnerMessage(message) => list.push(message),
                NetlinkPayload::Done(done) if done.code.unwrap_or(0) == 0 => ended = true,
                NetlinkPayload::Done(done) => {
                    let source = io::Error::from_raw_os_error(-done.code.unwrap_or(0));
                    return Err(KernelError::Refused { what: format!("list {subject}"), source });
                }
                NetlinkPayload::Error(error) => {
                    return Err(KernelError::Refused {
                        what: format!("list {subject}"),
                        source: error.to_io(),
                    });
                }
                NetlinkPayload::Overrun(_) => whole = false,
                _ => {}
            }
        }
        if !ended && whole {
            return Err(KernelError::Closed);
        }
        Ok(whole.then_some(list))
    }
}

fn failure(error: NetlinkProtoError) -> KernelError {
    match error {
        NetlinkProtoError::ConnectionClosed => KernelError::Closed,
        NetlinkProtoError::SocketIo(error) => KernelError::Socket(error),
        other => KernelError::Socket(io::Error::other(other)),
    }
}
