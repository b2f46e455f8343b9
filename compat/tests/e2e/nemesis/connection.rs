//! A blocking HTTP/1.1 connection for the updates of the ledger. In a debug build, a million requests through the
//! client library take more processor time than the servers need to answer them.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use kube::client::ConfigExt;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

const CONNECT: Duration = Duration::from_secs(2);
/// A name in every server's certificate. The address of a home's router is in none.
pub(super) const SERVER_NAME: &str = "kubernetes";

/// Where to connect, and with which credentials.
#[derive(Clone)]
pub(super) struct Target {
    address: SocketAddr,
    tls: Arc<ClientConfig>,
}

impl Target {
    pub(super) fn of(config: &kube::Config) -> Result<Self> {
        let address = config.cluster_url.authority().context("a server without an address")?;
        let mut tls = config.rustls_client_config()?;
        tls.alpn_protocols.clear();
        Ok(Self { address: address.as_str().parse()?, tls: Arc::new(tls) })
    }

    /// `timeout` limits each read and write.
    pub(super) fn connect(&self, timeout: Duration) -> io::Result<Connection> {
        let socket = TcpStream::connect_timeout(&self.address, CONNECT)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        let name = ServerName::try_from(SERVER_NAME).map_err(io::Error::other)?;
        let tls = ClientConnection::new(self.tls.clone(), name).map_err(io::Error::other)?;
        Ok(Connection(BufReader::new(StreamOwned::new(tls, socket))))
    }
}

pub(super) struct Connection(BufReader<StreamOwned<ClientConnection, TcpStream>>);

impl Connection {
    /// Returns the status code and the body. After an error the connection is of no further use.
    pub(super) fn put(&mut self, path: &str, json: &str) -> io::Result<(u16, String)> {
        let request = format!(
            "PUT {path} HTTP/1.1\r\nhost: litek8s\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{json}",
            json.len()
        );
        self.0.get_mut().write_all(request.as_bytes())?;
        self.0.get_mut().flush()?;
        let code = self.line()?.get(9..12).and_then(|code| code.parse::<u16>().ok());
        let mut length = None;
        loop {
            let line = self.line()?;
            if line == "\r\n" {
                break;
            }
            if let Some(value) = line.strip_prefix("content-length:") {
                length = value.trim().parse::<usize>().ok();
            }
        }
        let (code, length) = code.zip(length).ok_or(io::ErrorKind::InvalidData)?;
        let mut body = vec![0; length];
        self.0.read_exact(&mut body)?;
        Ok((code, String::from_utf8(body).map_err(io::Error::other)?))
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.0.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line),
        }
    }
}
