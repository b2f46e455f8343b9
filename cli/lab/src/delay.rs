//! Simulates latency to the API servers, for kernels without netem: a forwarder in the member's namespace delays the
//! TCP connections between the member and the servers in both directions.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use litek8s_daemon::eprintln;
use litek8s_kernel::Netns;
use nix::sys::socket::{getsockopt, setsockopt, sockopt};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::router::nft;
use crate::{Lab, Member};

/// The nftables table that redirects connections to the forwarder.
const TABLE: &str = "dev-delay";
/// The mark on the forwarder's own packets, which are not redirected.
const MARK: u32 = 0x6c6b;
/// The API servers' ports for clients and for each other.
const PORTS: &str = "{ 6443, 6444 }";
/// How many chunks of a stream are delayed at the same time, and the size of each in bytes.
const PIECES: usize = 4096;
const PIECE: usize = 16 << 10;

/// Delays the connections between a member and the API servers until it is dropped. Connections that are open when it
/// starts or ends are reset.
#[derive(Debug)]
pub struct Delay {
    namespace: Netns,
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl Delay {
    /// Starts to delay each direction by `delay`.
    ///
    /// # Errors
    /// When there is no such member, or its kernel cannot redirect connections.
    pub fn start(lab: &Lab, member: &Member, delay: Duration) -> Result<Self> {
        let namespace = lab.namespace(member)?;
        let listener = namespace.run(|| std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)))??;
        listener.set_nonblocking(true)?;
        let port = listener.local_addr()?.port();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (stop, inside) = (CancellationToken::new(), lab.namespace(member)?);
        let stopped = stop.clone();
        let serve = move || {
            // This thread stays in the namespace until it ends. If it cannot enter, connections fail, which the test
            // notices.
            if inside.enter().is_ok() {
                runtime.block_on(stopped.run_until_cancelled(accept(listener, delay)));
            }
        };
        let thread = Some(std::thread::spawn(serve));
        let made = Self { namespace, stop, thread };
        let rule = format!(
            "meta mark != {MARK} oifname != lo tcp dport {PORTS} meta nfproto ipv4 redirect to :{port}"
        );
        let chain = format!("chain out {{ type nat hook output priority -100; {rule}; }}");
        nft(&made.namespace, &format!("table inet {TABLE} {{ {chain}; }}"))?;
        Ok(made)
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        if let Err(error) = nft(&self.namespace, &format!("delete table inet {TABLE}")) {
            eprintln!("connections stay slow: {error:#}");
        }
        self.stop.cancel();
        // A panic was already reported by the panic hook.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

async fn accept(listener: std::net::TcpListener, delay: Duration) {
    let Ok(listener) = TcpListener::from_std(listener) else { return };
    while let Ok((client, _)) = listener.accept().await {
        // If forwarding fails, the client sees its connection close.
        tokio::spawn(async move { drop(forward(client, delay).await) });
    }
}

/// Connects a redirected client to its original destination.
async fn forward(client: TcpStream, delay: Duration) -> Result<()> {
    let meant = getsockopt(&client, sockopt::OriginalDst).context("whom was this for?")?;
    let meant = SocketAddrV4::new(u32::from_be(meant.sin_addr.s_addr).into(), u16::from_be(meant.sin_port));
    let socket = TcpSocket::new_v4()?;
    setsockopt(&socket, sockopt::Mark, &MARK)?;
    let server = socket.connect(SocketAddr::V4(meant)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.into_split(), server.into_split());
    tokio::join!(carry(from_client, to_server, delay), carry(from_server, to_client, delay));
    Ok(())
}

/// Copies a stream to its end, with the same delay for every chunk.
async fn carry(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, delay: Duration) {
    let (sender, mut kept) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES);
    let read = async move {
        let mut piece = vec![0; PIECE];
        while let Ok(count @ 1..) = from.read(&mut piece).await {
            if sender.send((Instant::now() + delay, piece[..count].to_vec())).await.is_err() {
                break;
            }
        }
    };
    let write = async move {
        while let Some((due, piece)) = kept.recv().await {
            sleep_until(due).await;
            if to.write_all(&piece).await.is_err() {
                break;
            }
        }
        // The receiver may have closed the connection already.
        let _ = to.shutdown().await;
    };
    tokio::join!(read, write);
}
