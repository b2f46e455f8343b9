//! Serves what other members ask of a connection. It never dials an address that they name: streams lead only to this
//! member's own ports, and along its links.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::TcpStream;

use super::framing::Framing;
use super::link::{End, Handler, Link, Stream};
use super::message::{self, Call, Greeting, Identity, Opening, Port};
use super::remote::Entry;
use super::{Peers, lock};
use crate::wire;

/// The buffer for each direction of a stream, in bytes: two TLS records.
const BUFFER: usize = 32 << 10;

impl Peers {
    /// Serves an authenticated connection.
    pub(crate) fn accept(self: Arc<Self>, stream: Stream) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(self.serve(stream))
    }

    async fn serve(self: Arc<Self>, mut stream: Stream) -> io::Result<()> {
        while let Some((id, first)) = wire::read(&mut stream).await? {
            match message::decode::<Opening>(&first) {
                Some(Opening::Hello) => {
                    let Identity { cluster, member } = self.identity;
                    let greeting = Greeting { cluster, member, compact: true };
                    wire::write(&mut stream, id, &message::encode(&greeting)).await?
                }
                Some(Opening::Link { from, path, .. }) => {
                    let (link, running) =
                        Link::new(stream, End::Acceptor(None), Framing::new(true), self.link_handler());
                    let (remote, serial) = (self.remote(from), self.serial.fetch_add(1, Ordering::Relaxed));
                    let entry = Entry { link, path, dialled: None, two_way: true, serial };
                    let _registered = remote.insert(entry, false);
                    return running.await;
                }
                Some(Opening::Port(port)) => return self.splice(stream, self.dial_own(port).await?),
                Some(Opening::Forward(member)) => {
                    let mut onward = self.open_adjacent(member).await?;
                    message::send(&mut onward, &Opening::Port(Port::Raft)).await?;
                    return self.splice(stream, onward);
                }
                Some(Opening::Callback(request)) => {
                    // Whoever asked may have stopped waiting.
                    let _ = lock(&self.callbacks).remove(&request).map(|waiting| waiting.send(stream));
                    return Ok(());
                }
                None => {
                    let end = End::Acceptor(Some((id, first)));
                    let (_link, running) = Link::new(stream, end, Framing::Plain, self.handler.clone());
                    return running.await;
                }
            }
        }
        Ok(())
    }

    /// Answers the calls about links, and passes on the others.
    pub(super) fn link_handler(self: &Arc<Self>) -> Handler {
        let peers = self.clone();
        Arc::new(move |call: Bytes| match message::decode::<Call>(&call) {
            None => (peers.handler)(call),
            Some(Call::Paths) => std::future::ready(message::encode(&peers.paths())).boxed(),
            Some(Call::Heartbeat(path)) => peers.answer_heartbeat(path),
            Some(Call::RevocationList) => {
                std::future::ready(message::encode(&peers.revocation_list())).boxed()
            }
            Some(Call::Refuses(id)) => std::future::ready(message::encode(&peers.refuses_id(id))).boxed(),
            Some(Call::Scrapes(base)) => peers.answer_scrapes(base),
            Some(Call::DialBack { to, request }) => {
                let dialled = peers.clone().dial_back(to, request);
                async move { message::encode(&dialled.await.map_err(|error| error.to_string())) }.boxed()
            }
        })
    }

    async fn dial_back(self: Arc<Self>, member: u64, request: u64) -> io::Result<()> {
        let address = self.remote(member).dialled().ok_or(io::ErrorKind::NotConnected)?;
        let mut stream = self.dial(member, &address).await?.stream;
        message::send(&mut stream, &Opening::Callback(request)).await?;
        self.spawn(self.clone().accept(stream));
        Ok(())
    }

    async fn dial_own(&self, port: Port) -> io::Result<Stream> {
        let listen = match port {
            Port::Api => self.local.api,
            Port::Raft => self.local.raft,
        };
        let mut address: SocketAddr = listen.ok_or(io::ErrorKind::ConnectionRefused)?;
        if address.ip().is_unspecified() {
            address.set_ip(if address.is_ipv4() {
                Ipv4Addr::LOCALHOST.into()
            } else {
                Ipv6Addr::LOCALHOST.into()
            });
        }
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }

    /// Joins two streams in a task of their own, so that they do not count among the connections of the Raft port.
    fn splice(&self, mut one: Stream, mut other: Stream) -> io::Result<()> {
        let permit =
            self.tunnels.clone().try_acquire_owned().map_err(|_| io::Error::other("too many streams"))?;
        self.spawn(async move {
            let _permit = permit;
            copy_bidirectional_with_sizes(&mut one, &mut other, BUFFER, BUFFER).await.map(drop)
        });
        Ok(())
    }
}
