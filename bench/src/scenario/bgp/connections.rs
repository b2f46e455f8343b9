//! Connections from the router to the VIP that stay open and busy.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::Context;
use litek8s_lab::{Lab, Member};

use super::VIP;

const COUNT: usize = 8;
const INTERVAL: Duration = Duration::from_millis(50);
/// A connection that is silent for this long counts as broken.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The thread that has both ends of each. It ends with this handle.
pub(super) struct OpenConnections {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<usize>,
}

impl OpenConnections {
    pub(super) fn start(lab: &Lab, holder: &Member) -> anyhow::Result<Self> {
        let listener = lab.namespace(holder)?.run(|| TcpListener::bind((VIP, 0)))??;
        let (outside, address, mut all) =
            (lab.namespace(&Member::Outside)?, listener.local_addr()?, Vec::new());
        for _ in 0..COUNT {
            all.push([outside.run(|| TcpStream::connect_timeout(&address, TIMEOUT))??, listener.accept()?.0]);
        }
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                all.retain(|ends| exchange(ends).is_ok());
            }
            COUNT - all.len()
        });
        Ok(Self { stop, thread })
    }

    /// Returns how many have broken.
    pub(super) fn stop(self) -> anyhow::Result<usize> {
        drop(self.stop);
        self.thread.join().ok().context("the thread of the open connections has panicked")
    }
}

fn exchange([client, server]: &[TcpStream; 2]) -> io::Result<()> {
    for (mut from, mut to) in [(client, server), (server, client)] {
        to.set_read_timeout(Some(TIMEOUT))?;
        from.write_all(b"x")?;
        to.read_exact(&mut [0])?;
    }
    Ok(())
}
