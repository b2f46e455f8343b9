//! A client on every node, which sends numbered rows to whatever answers there, and records each acknowledgement.
//!
//! It uses each node's loopback, so it also reaches a writer that is cut off, or that the cluster does not know of.

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, ensure};
use jiff::Timestamp;
use litek8s_lab::{Lab, Member, Netns};

/// As in `application.yaml`.
const PORT: u16 = 7000;
const INTERVAL: Duration = Duration::from_millis(100);

/// A row that the application has called durable.
#[derive(Debug, Clone)]
pub(super) struct Ack {
    pub(super) row: u64,
    pub(super) node: Member,
    pub(super) time: Timestamp,
}

/// It stops when it is dropped.
pub(super) struct Client {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    /// No number is sent twice, so a later write cannot make up for a lost one.
    next_row: AtomicU64,
    acks: Mutex<Vec<Ack>>,
    is_stopped: AtomicBool,
}

impl Client {
    pub(super) fn start(lab: &Lab) -> Self {
        let shared = Arc::new(Shared::default());
        let spawn = |node: Member| {
            let (shared, network) =
                (shared.clone(), Path::new("/run/netns").join(lab.topology().namespace(&node)));
            thread::spawn(move || {
                while !shared.is_stopped.load(Ordering::Relaxed) {
                    // Most nodes have no writer, and the faults end connections.
                    let _ = shared.send_rows(&network, &node);
                    thread::sleep(INTERVAL);
                }
            })
        };
        let threads = lab.topology().nodes().map(spawn).collect();
        Self { shared, threads }
    }

    /// Oldest first.
    pub(super) fn acks(&self) -> MutexGuard<'_, Vec<Ack>> {
        self.shared.acks()
    }
}

impl Shared {
    fn acks(&self) -> MutexGuard<'_, Vec<Ack>> {
        self.acks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Over one connection, with one row at a time.
    fn send_rows(&self, network: &Path, node: &Member) -> Result<()> {
        let mut stream = Netns::at(network)?.run(|| TcpStream::connect((Ipv4Addr::LOCALHOST, PORT)))??;
        stream.set_read_timeout(Some(INTERVAL))?;
        let mut answers = BufReader::new(stream.try_clone()?);
        while !self.is_stopped.load(Ordering::Relaxed) {
            let row = self.next_row.fetch_add(1, Ordering::Relaxed);
            let (request, mut answer) = (format!("{row}\n"), String::new());
            stream.write_all(request.as_bytes())?;
            while let Err(error) = answers.read_line(&mut answer) {
                ensure!(error.kind() == ErrorKind::WouldBlock && !self.is_stopped.load(Ordering::Relaxed));
            }
            ensure!(answer == request);
            self.acks().push(Ack { row, node: node.clone(), time: Timestamp::now() });
            thread::sleep(INTERVAL);
        }
        Ok(())
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}
