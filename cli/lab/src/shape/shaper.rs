//! `dev shaper`: carries frames between two TAP devices. It reads none of them.
//!
//! Its standard input is a listening Unix socket. A client sends a direction and a shape as JSON, and gets the shaper's
//! process id when they are in force.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::os::fd::AsFd;
use std::time::Instant;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::sleep_until;

use super::tap::Tap;
use crate::Direction;
use crate::line::{Queue, Shape};

const MAX_FRAME: usize = 1 << 16;

/// The names of a port's TAP devices: on the member's side, and on the network's.
pub(super) fn devices(port: &str) -> [String; 2] {
    [format!("m-{port}"), format!("n-{port}")]
}

/// Returns only with an error.
pub(crate) async fn run(port: &str) -> Result<()> {
    let listener = std::os::unix::net::UnixListener::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    listener.local_addr().context("only `dev shape` starts a shaper")?;
    listener.set_nonblocking(true)?;
    let listener = UnixListener::from_std(listener)?;
    let [near, far] = devices(port).map(|name| {
        Tap::create(&name).with_context(|| format!("create the TAP device {name} with /dev/net/tun"))
    });
    let (near, far, up, down) = (near?, far?, Cell::default(), Cell::default());
    tokio::select! {
        ended = carry(&near, &far, &up) => ended,
        ended = carry(&far, &near, &down) => ended,
        ended = serve(&listener, &up, &down) => ended,
    }
}

async fn serve(listener: &UnixListener, up: &Cell<Shape>, down: &Cell<Shape>) -> Result<()> {
    loop {
        if let Err(error) = configure(listener.accept().await?.0, up, down).await {
            tracing::warn!("failed to serve a request for a shape; waiting for the next: {error:#}");
        }
    }
}

async fn configure(mut client: UnixStream, up: &Cell<Shape>, down: &Cell<Shape>) -> Result<()> {
    let mut request = Vec::new();
    client.read_to_end(&mut request).await?;
    let (direction, shape): (Direction, Shape) = serde_json::from_slice(&request)?;
    if direction != Direction::Down {
        up.set(shape);
    }
    if direction != Direction::Up {
        down.set(shape);
    }
    Ok(client.write_u32(std::process::id()).await?)
}

async fn carry(from: &Tap, to: &Tap, shape: &Cell<Shape>) -> Result<()> {
    let (mut queue, mut frame) = (Queue::default(), vec![0; MAX_FRAME]);
    loop {
        let due = queue.next_due();
        tokio::select! {
            length = from.receive(&mut frame) => {
                // Each `RandomState` has other keys.
                queue.push(&frame[..length?], shape.get(), Instant::now(), RandomState::new().hash_one(()));
            }
            () = sleep_until(due.unwrap_or_else(Instant::now).into()), if due.is_some() => {}
        }
        while let Some(frame) = queue.pop(Instant::now()) {
            to.send(&frame);
        }
    }
}
