//! The simple query of PostgreSQL's protocol, for a server that asks for no password.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result, bail};

const STARTUP: &[u8] = b"\0\x03\0\0user\0postgres\0\0";

/// Runs the statements as one transaction, and returns the last value once that is committed.
pub(super) fn query(stream: &mut TcpStream, statements: &str) -> Result<String> {
    send(stream, b"", STARTUP)?;
    await_ready(stream)?;
    send(stream, b"Q", &[statements.as_bytes(), b"\0"].concat())?;
    await_ready(stream)?.context("no row")
}

fn send(stream: &mut TcpStream, kind: &[u8], body: &[u8]) -> Result<()> {
    let length = u32::try_from(body.len() + 4)?.to_be_bytes();
    Ok(stream.write_all(&[kind, &length, body].concat())?)
}

/// Reads up to `ReadyForQuery`, and returns the last `DataRow`, which has one column.
fn await_ready(stream: &mut TcpStream) -> Result<Option<String>> {
    let mut value = None;
    for _ in 0..100 {
        let mut head = [0; 5];
        stream.read_exact(&mut head)?;
        let [kind, length @ ..] = head;
        let mut body = vec![0; usize::try_from(u32::from_be_bytes(length))?.saturating_sub(4)];
        stream.read_exact(&mut body)?;
        match kind {
            b'D' => value = Some(String::from_utf8(body.split_off(6))?),
            b'E' => bail!("{}", String::from_utf8_lossy(&body).replace('\0', " ")),
            b'Z' => return Ok(value),
            _ => {}
        }
    }
    bail!("the response does not end")
}
