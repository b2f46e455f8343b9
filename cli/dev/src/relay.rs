//! Both ends of the connections between the forwarder on the user's machine and the relay in a cluster's container.
//!
//! An engine publishes ports only when it creates a container, but Services come and go. So all of them share one
//! port. Each connection starts with a [`Request`], as one line of JSON. If it names a Service's port, the rest of the
//! connection belongs to that Service. Otherwise the relay answers with the list of ports, one line for each change.
//!
//! Other containers of the engine can reach the relay too, so it demands a password.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;

/// The relay's port inside the container.
pub const RELAY_PORT: u16 = 26442;
/// The relay repeats an unchanged list at this interval, so that each side notices when the other is gone.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// How long each side waits for a line.
const LINE_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest request and the longest list, in bytes.
const MAX_REQUEST: u64 = 1 << 10;
const MAX_LIST: u64 = 8 << 20;
/// The pause after a failed `accept`.
const RETRY: Duration = Duration::from_millis(500);

/// A port of a Service, and the address at which it is published.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    /// `namespace/name`.
    pub service: String,
    /// The Service's port or NodePort.
    pub port: u16,
    /// Where clients connect.
    pub address: SocketAddr,
}

impl Published {
    /// A port that is published at `address`.
    pub fn new(service: String, port: u16, address: SocketAddr) -> Self {
        Self { service, port, address }
    }

    pub(crate) fn target(&self) -> Target {
        (self.service.clone(), self.port)
    }
}

/// A Service as `namespace/name`, and its port.
pub(crate) type Target = (String, u16);

/// The credentials that `dev up` in the container prints as its last line.
#[derive(Serialize, Deserialize)]
pub struct Handover {
    pub(crate) kubeconfig: String,
    pub(crate) password: String,
}

impl Handover {
    /// The text of the cluster's kubeconfig, and the relay's password.
    pub fn new(kubeconfig: String, password: String) -> Self {
        Self { kubeconfig, password }
    }
}

/// How the user's machine reaches a cluster. `dev status` in the container shows this in place of its own addresses.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Forwarded {
    /// The API's URL.
    pub server: String,
    /// The path of the kubeconfig.
    pub kubeconfig: String,
    /// The ports that the forwarder listens on.
    pub published: Vec<Published>,
}

#[derive(Serialize, Deserialize)]
struct Request {
    password: String,
    target: Option<Target>,
}

/// A connection between the forwarder and the relay.
#[derive(Debug)]
pub(crate) struct Link(BufReader<TcpStream>);

impl Link {
    /// Connects to the relay, for the list of ports or for one of them.
    pub(crate) async fn open(relay: SocketAddr, password: &str, target: Option<Target>) -> Result<Self> {
        let mut link = Self::new(TcpStream::connect(relay).await?)?;
        link.send(&Request { password: password.to_owned(), target }).await?;
        Ok(link)
    }

    fn new(stream: TcpStream) -> Result<Self> {
        stream.set_nodelay(true)?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Waits for the next list of ports.
    pub(crate) async fn next_list(&mut self) -> Result<Vec<Published>> {
        self.receive(MAX_LIST).await
    }

    /// Copies between this connection and another one, until both have ended.
    pub(crate) async fn join(mut self, mut other: TcpStream) -> Result<()> {
        other.set_nodelay(true)?;
        // A reset by either side is theirs to report.
        let _ = copy_bidirectional(&mut self.0, &mut other).await;
        Ok(())
    }

    async fn send(&mut self, message: &impl Serialize) -> Result<()> {
        Ok(self.0.write_all((serde_json::to_string(message)? + "\n").as_bytes()).await?)
    }

    async fn receive<T: DeserializeOwned>(&mut self, limit: u64) -> Result<T> {
        let (mut line, mut limited) = (String::new(), (&mut self.0).take(limit));
        timeout(LINE_TIMEOUT, limited.read_line(&mut line)).await.context("the other side is silent")??;
        ensure!(line.ends_with('\n'), "the connection ended, or its line is too long");
        // The parser's error could quote a password.
        serde_json::from_str(&line).ok().context("the other side is not litek8s")
    }
}

/// Serves forwarders forever. `ports` has the addresses at which the Services can be reached from this process.
pub async fn serve_relay(listener: TcpListener, password: String, ports: watch::Receiver<Vec<Published>>) {
    let password: Arc<str> = password.into();
    loop {
        let stream = accept(&listener).await;
        let (password, ports) = (password.clone(), ports.clone());
        tokio::spawn(async move {
            if let Err(error) = serve_one(stream, &password, ports).await {
                tracing::debug!("a connection to the relay ended: {error:#}");
            }
        });
    }
}

/// Waits for the next connection, also through a lack of file descriptors.
pub(crate) async fn accept(listener: &TcpListener) -> TcpStream {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(_) => tokio::time::sleep(RETRY).await,
        }
    }
}

async fn serve_one(
    stream: TcpStream,
    password: &str,
    mut ports: watch::Receiver<Vec<Published>>,
) -> Result<()> {
    let mut link = Link::new(stream)?;
    let request: Request = link.receive(MAX_REQUEST).await?;
    ensure!(bool::from(request.password.as_bytes().ct_eq(password.as_bytes())), "the password is wrong");
    if let Some(target) = request.target {
        let address = ports.borrow().iter().find(|port| port.target() == target).map(|port| port.address);
        return link.join(TcpStream::connect(address.context("the port is not published")?).await?).await;
    }
    loop {
        let list = ports.borrow_and_update().clone();
        link.send(&list).await?;
        if let Ok(changed) = timeout(HEARTBEAT, ports.changed()).await {
            changed?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A relay with one port, behind which a server answers with the number of bytes that it has received.
    async fn relay() -> (SocketAddr, Published, watch::Sender<Vec<Published>>) {
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (relay, service) = (bind().await, bind().await);
        let port = Published::new("default/web".to_owned(), 80, service.local_addr().unwrap());
        let (address, (sender, ports)) = (relay.local_addr().unwrap(), watch::channel(vec![port.clone()]));
        tokio::spawn(serve_relay(relay, "secret".to_owned(), ports));
        tokio::spawn(async move {
            let mut client = accept(&service).await;
            let count = client.read_to_end(&mut Vec::new()).await.unwrap();
            client.write_all(count.to_string().as_bytes()).await.unwrap();
        });
        (address, port, sender)
    }

    async fn ask(relay: SocketAddr, password: &str, target: Target, bytes: usize) -> String {
        let Link(mut stream) = Link::open(relay, password, Some(target)).await.unwrap();
        stream.write_all(&vec![7; bytes]).await.unwrap();
        // This fails if the relay has already closed the connection.
        let _ = stream.shutdown().await;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn only_a_published_port_is_reached_and_only_with_the_password() {
        let (relay, port, _sender) = relay().await;
        assert_eq!(ask(relay, "guess", port.target(), 0).await, "");
        assert_eq!(ask(relay, "secret", ("default/web".to_owned(), 81), 0).await, "");
        assert!(Link::open(relay, "", None).await.unwrap().next_list().await.is_err());
        assert_eq!(ask(relay, "secret", port.target(), 1 << 20).await, "1048576");
    }

    #[tokio::test]
    async fn the_list_follows_the_services() {
        let (relay, port, sender) = relay().await;
        let mut link = Link::open(relay, "secret", None).await.unwrap();
        assert_eq!(link.next_list().await.unwrap(), [port]);
        sender.send(Vec::new()).unwrap();
        assert_eq!(link.next_list().await.unwrap(), []);
    }
}
