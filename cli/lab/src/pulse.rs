//! Continuous traffic between two members: datagrams that show when a path works, and a single TCP connection that has
//! to survive everything.

use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::{Lab, Member, within};

/// The default interval between two datagrams, and between two writes on the connection.
const SPACING: Duration = Duration::from_millis(5);
/// How long a thread blocks before it checks whether to stop.
const LOOK: Duration = Duration::from_millis(50);
/// The UDP and TCP port.
const PORT: u16 = 7010;

/// The observations since the start.
#[derive(Debug, Default)]
struct Seen {
    /// The time at which the latest answered datagram was sent.
    answered: Option<Instant>,
    /// The number of bytes echoed on the connection.
    echoed: usize,
    /// The error that ended the connection.
    broken: Option<String>,
}

/// Traffic from one member to an address of another. It ends when this is dropped.
#[derive(Debug)]
pub struct Pulse {
    interval: Duration,
    stop: Arc<AtomicBool>,
    seen: Arc<Mutex<Seen>>,
    threads: Vec<JoinHandle<()>>,
}

impl Pulse {
    /// Starts to send datagrams. They need not be answered yet.
    ///
    /// # Errors
    /// When a member does not exist, or the port is taken.
    pub fn start(lab: &Lab, from: &Member, to: &Member, address: IpAddr) -> Result<Self> {
        Self::with_interval(lab, from, to, address, SPACING)
    }

    /// Like [`start`](Self::start), with this interval between two datagrams, and between two writes on the connection.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub fn with_interval(
        lab: &Lab,
        from: &Member,
        to: &Member,
        address: IpAddr,
        interval: Duration,
    ) -> Result<Self> {
        let mut pulse = Self { interval, stop: Arc::default(), seen: Arc::default(), threads: Vec::new() };
        let at = SocketAddr::new(address, PORT);
        let (asked, listener) = lab.namespace(to)?.run(|| (UdpSocket::bind(at), TcpListener::bind(at)))?;
        let (asked, listener) = (asked.with_context(|| format!("{at} in {to}"))?, listener?);
        let any = if address.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
        let asking = lab.namespace(from)?.run(|| UdpSocket::bind(any))??;
        for socket in [&asked, &asking] {
            socket.set_read_timeout(Some(LOOK))?;
        }
        listener.set_nonblocking(true)?;
        let hears = asking.try_clone()?;
        let begun = Instant::now();
        pulse.spawn(move |_| {
            let mut question = [0; 8];
            if let Ok((length, who)) = asked.recv_from(&mut question) {
                let _ = asked.send_to(&question[..length], who);
            }
        });
        pulse.spawn(move |_| {
            let now = u64::try_from(begun.elapsed().as_micros()).unwrap_or_default();
            // A datagram that cannot be sent counts as unanswered.
            let _ = asking.send_to(&now.to_be_bytes(), at);
            std::thread::sleep(interval);
        });
        pulse.spawn(move |seen| {
            let mut answer = [0; 8];
            if matches!(hears.recv_from(&mut answer), Ok((8, _))) {
                let sent = begun + Duration::from_micros(u64::from_be_bytes(answer));
                let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
                seen.answered = seen.answered.max(Some(sent));
            }
        });
        let mut echoing = None;
        pulse.spawn(move |_| match &mut echoing {
            None => match listener.accept() {
                Ok((stream, _)) => echoing = stream.set_nonblocking(false).is_ok().then_some(stream),
                Err(_) => std::thread::sleep(LOOK),
            },
            Some(stream) => {
                let _ = echo(stream);
            }
        });
        Ok(pulse)
    }

    /// Opens the TCP connection, which is never opened again.
    ///
    /// # Errors
    /// When it is not accepted.
    pub fn connect(&mut self, lab: &Lab, from: &Member, address: IpAddr) -> Result<()> {
        let at = SocketAddr::new(address, PORT);
        let namespace = lab.namespace(from)?;
        let mut stream = namespace.run(|| TcpStream::connect_timeout(&at, crate::PATIENCE))??;
        stream.set_read_timeout(Some(LOOK))?;
        let interval = self.interval;
        self.spawn(move |seen| {
            let asked = stream.write_all(b"tick").and_then(|()| read_some(&mut stream));
            let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
            match asked {
                Ok(length) => seen.echoed += length,
                Err(error) if seen.broken.is_none() => seen.broken = Some(error.to_string()),
                Err(_) => {}
            }
            drop(seen);
            std::thread::sleep(interval);
        });
        self.lives()
    }

    /// The time until a datagram that is sent from now on is answered.
    ///
    /// # Errors
    /// When none is answered within `patience`.
    pub fn answers_within(&self, patience: Duration) -> Result<Duration> {
        let now = Instant::now();
        within(patience, "an answer between pods", || {
            let answered = self.seen.lock().unwrap_or_else(PoisonError::into_inner).answered;
            let answered = answered.filter(|sent| *sent > now).context("none")?;
            Ok(answered.duration_since(now))
        })
    }

    /// Waits until more bytes are echoed on the TCP connection.
    ///
    /// # Errors
    /// When the connection has ended, or nothing is echoed.
    pub fn lives(&self) -> Result<()> {
        let look = || {
            let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
            match &seen.broken {
                Some(why) => bail!("the connection ended: {why}"),
                None => Ok(seen.echoed),
            }
        };
        let before = look()?;
        // TCP doubles its retransmission timeout, so the next attempt may come as late again as the outage lasted.
        within(crate::PATIENCE * 2, "bytes on the connection", || {
            ensure!(look()? > before, "none");
            Ok(())
        })
    }

    fn spawn(&mut self, mut step: impl FnMut(&Mutex<Seen>) + Send + 'static) {
        let (stop, seen) = (self.stop.clone(), self.seen.clone());
        self.threads.push(std::thread::spawn(move || {
            while !stop.load(Ordering::SeqCst) {
                step(&seen);
            }
        }));
    }
}

fn echo(stream: &mut TcpStream) -> std::io::Result<()> {
    stream.set_read_timeout(Some(LOOK))?;
    let mut bytes = [0; 1024];
    match stream.read(&mut bytes)? {
        0 => std::thread::sleep(LOOK),
        length => stream.write_all(&bytes[..length])?,
    }
    Ok(())
}

/// Reads the available bytes. None at all is no error, but the end of the stream is.
fn read_some(stream: &mut TcpStream) -> std::io::Result<usize> {
    match stream.read(&mut [0; 4096]) {
        Ok(0) => Err(std::io::ErrorKind::UnexpectedEof.into()),
        Err(error)
            if matches!(error.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut) =>
        {
            Ok(0)
        }
        other => other,
    }
}

impl Drop for Pulse {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
