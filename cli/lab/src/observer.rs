//! Measures the gap and the overlap when a VIP moves: a client outside asks every millisecond which node answers for
//! the VIP.

use std::io::ErrorKind;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use nix::sys::socket::{setsockopt, sockopt};

use crate::{Lab, Member, PATIENCE, eventually};

/// The interval between two questions.
const SPACING: Duration = Duration::from_millis(1);
/// How long to wait for late answers after the end.
const LATE: Duration = Duration::from_millis(300);
/// How long an answerer waits for a question before it checks whether to stop.
const LISTEN: Duration = Duration::from_millis(50);
/// The receive buffer in bytes. It holds several thousand datagrams while the thread gets no CPU time.
const ROOM: usize = 8 << 20;
/// The UDP port of the answerers.
const PORT: u16 = 7009;

/// An answerer for one VIP on every node. All of them use the VIP as their source, but only the answers of its holder
/// can leave.
#[derive(Debug)]
pub struct Answerers {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

/// A running measurement.
#[derive(Debug)]
pub struct Observer {
    stop: Arc<AtomicBool>,
    asking: Option<JoinHandle<Seen>>,
}

/// The result: for each question in order, the nodes that answered it. Nodes are numbered from 1.
#[derive(Debug, Clone, Default)]
pub struct Seen {
    answers: Vec<Vec<u8>>,
    /// The duration of the measurement.
    pub lasted: Duration,
}

impl Answerers {
    /// Starts an answerer on every node.
    ///
    /// # Errors
    /// When a node does not exist, or the socket cannot be opened.
    pub fn start(lab: &Lab, vip: &str) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let mut threads = Vec::new();
        for (node, number) in lab.topology().nodes().zip(1u8..) {
            // The socket is bound before the node has the address.
            let both = ["net.ipv4.ip_nonlocal_bind=1", "net.ipv6.ip_nonlocal_bind=1"];
            let set = lab.command(&node, "sysctl")?.arg("-qw").args(both).status()?;
            ensure!(set.success(), "sysctl on {node}: {set}");
            let at = SocketAddr::new(vip.parse()?, PORT);
            let socket = lab.namespace(&node)?.run(|| UdpSocket::bind(at))?;
            let socket = socket.with_context(|| format!("bind {at} on {node}"))?;
            setsockopt(&socket, sockopt::RcvBufForce, &ROOM)?;
            socket.set_read_timeout(Some(LISTEN))?;
            let stop = stop.clone();
            threads.push(std::thread::spawn(move || {
                let mut question = [0; 9];
                while !stop.load(Ordering::SeqCst) {
                    if let Ok((8, from)) = socket.recv_from(&mut question) {
                        question[8] = number;
                        // Without the address, the node does not send the answer.
                        let _ = socket.send_to(&question, from);
                    }
                }
            }));
        }
        Ok(Self { stop, threads })
    }
}

impl Drop for Answerers {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

impl Observer {
    /// Starts to ask from the outside namespace, and waits for the first answer.
    ///
    /// # Errors
    /// When the socket cannot be opened, or there is no answer.
    pub fn start(lab: &Lab, vip: &str) -> Result<Self> {
        let to = SocketAddr::new(vip.parse()?, PORT);
        let from = if to.is_ipv4() { "198.51.100.1:0" } else { "[2001:db8:51::1]:0" };
        let bound = lab.namespace(&Member::Outside)?.run(|| UdpSocket::bind(from))?;
        let socket = bound.context("a socket outside")?;
        setsockopt(&socket, sockopt::RcvBufForce, &ROOM)?;
        socket.set_nonblocking(true)?;
        let (stop, answered) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let (until, first) = (stop.clone(), answered.clone());
        let asking = Some(std::thread::spawn(move || ask(&socket, to, &until, &first)));
        let observer = Self { stop, asking };
        eventually("an answer from the VIP", || {
            ensure!(answered.load(Ordering::SeqCst), "none");
            Ok(())
        })?;
        Ok(observer)
    }

    /// Stops the measurement after a question sent from now on was answered. So a thread that got no CPU time does not
    /// appear as a gap, and a new holder that was delayed is not missed.
    pub fn stop(mut self) -> Seen {
        self.stop.store(true, Ordering::SeqCst);
        self.asking.take().and_then(|thread| thread.join().ok()).unwrap_or_default()
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
    }
}

fn ask(socket: &UdpSocket, to: SocketAddr, until: &AtomicBool, answered: &AtomicBool) -> Seen {
    let mut seen = Seen::default();
    let begin = Instant::now();
    let mut due = begin;
    // When the measurement was told to stop, and the number of the first question after that.
    let mut told: Option<(Instant, usize)> = None;
    loop {
        let now = Instant::now();
        if told.is_none() && until.load(Ordering::SeqCst) {
            told = Some((now, seen.answers.len()));
            seen.lasted = begin.elapsed();
        }
        if let Some((stopped, next)) = told {
            let goes_on = due > stopped && seen.answers[next..].iter().any(|nodes| !nodes.is_empty());
            let patience = if goes_on { LATE } else { PATIENCE };
            if now > stopped + patience {
                return seen;
            }
        }
        if now >= due {
            // A question that cannot be sent counts as unanswered.
            let _ = socket.send_to(&(seen.answers.len() as u64).to_be_bytes(), to);
            seen.answers.push(Vec::new());
            due += SPACING;
        }
        let mut answer = [0; 9];
        match socket.recv_from(&mut answer) {
            Ok((9, _)) => {
                note(&mut seen.answers, &answer);
                answered.store(true, Ordering::SeqCst);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(SPACING / 5),
            Ok(_) | Err(_) => {}
        }
    }
}

fn note(answers: &mut [Vec<u8>], answer: &[u8; 9]) {
    let number = answer.first_chunk().map_or(u64::MAX, |bytes| u64::from_be_bytes(*bytes));
    let place = usize::try_from(number).ok().and_then(|number| answers.get_mut(number));
    if let (Some(nodes), Some(node)) = (place, answer.last()) {
        nodes.push(*node);
    }
}

impl Seen {
    /// The number of questions.
    pub fn questions(&self) -> usize {
        self.answers.len()
    }

    /// The longest time between two consecutive answers.
    pub fn gap(&self) -> Duration {
        let mut longest = 0;
        let mut last = None;
        for (number, nodes) in self.answers.iter().enumerate() {
            if !nodes.is_empty() {
                longest = longest.max(last.map_or(0, |last| number - last));
                last = Some(number);
            }
        }
        SPACING * u32::try_from(longest).unwrap_or(u32::MAX)
    }

    /// The number of questions that the previous holder answered after its successor had started to, or that two nodes
    /// answered.
    pub fn overlap(&self) -> usize {
        let mut order: Vec<u8> = Vec::new();
        let mut overlapping = 0;
        for nodes in &self.answers {
            for node in nodes {
                if !order.contains(node) {
                    order.push(*node);
                }
            }
            let distinct = nodes.iter().any(|node| Some(node) != nodes.first());
            let returned = nodes.iter().any(|node| Some(node) != order.last());
            overlapping += usize::from(distinct || returned);
        }
        overlapping
    }

    /// The nodes that answered, in the order of their first answers.
    pub fn holders(&self) -> Vec<u8> {
        let mut holders = Vec::new();
        for node in self.answers.iter().flatten() {
            if !holders.contains(node) {
                holders.push(*node);
            }
        }
        holders
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(answers: &[&[u8]]) -> Seen {
        Seen { answers: answers.iter().map(|nodes| nodes.to_vec()).collect(), lasted: Duration::ZERO }
    }

    #[test]
    fn a_move_without_overlap_has_a_gap_only() {
        let seen = seen(&[&[1], &[1], &[], &[], &[2], &[2]]);
        assert_eq!((seen.gap(), seen.overlap(), seen.holders()), (SPACING * 3, 0, vec![1, 2]));
    }

    #[test]
    fn two_that_answer_one_question_or_in_turns_overlap() {
        assert_eq!(seen(&[&[1], &[1, 2], &[2]]).overlap(), 1);
        assert_eq!(seen(&[&[1], &[2], &[1], &[2]]).overlap(), 1);
    }
}
