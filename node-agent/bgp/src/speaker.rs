//! The task that keeps a session with one router: it connects, moves bytes to and from the [`Session`], and retries. It
//! decides nothing about routes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::Instrument;

use crate::config::{Peer, Routes};
use crate::failure::Failure;
use crate::message::MAX_LENGTH;
use crate::session::{Established, Session};
use crate::socket;

/// The pause before the next connection doubles between these. It stays short, because the router cannot connect to us.
const MIN_RETRY: Duration = Duration::from_millis(250);
const MAX_RETRY: Duration = Duration::from_secs(2);
/// After a connection of this age the pause starts at its minimum again.
const STABLE: Duration = Duration::from_secs(30);
/// How long the router gets to read a NOTIFICATION.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long [`withdraw`] tries.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of a speaker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// `None` during the first attempt.
    pub session: Option<Result<Established, Failure>>,
    /// How many established sessions have ended.
    pub sessions_lost: u32,
    /// The local address of the last attempt.
    pub source: Option<IpAddr>,
    /// Whether the router is expected to keep the routes of the last session (RFC 4724), which may have been that of an
    /// earlier speaker. The restart time is not applied.
    pub is_restarting: bool,
}

/// The routes to advertise; `None` to end the session for good.
type Wanted = watch::Receiver<Option<Routes>>;

/// The handle of the task. Dropping it closes the connection without a NOTIFICATION, as the death of the process does, so
/// the router keeps the routes for the restart time.
#[derive(Debug)]
pub struct Speaker {
    routes: watch::Sender<Option<Routes>>,
    status: watch::Receiver<Status>,
}

impl Speaker {
    /// Starts the task, which notifies `changed` of each new status. `routes` must be complete: the router drops all others
    /// that it has kept from an earlier speaker. Needs a Tokio runtime.
    pub fn spawn(peer: Peer, routes: Routes, changed: Arc<Notify>) -> Self {
        let (routes, wanted) = watch::channel(Some(routes));
        let (sender, status) =
            watch::channel(Status { is_restarting: peer.restart_time > 0, ..Status::default() });
        let span = tracing::info_span!("bgp", router = %peer.address);
        tokio::spawn(run(peer, wanted, Reporter { status: sender, changed }).instrument(span));
        Self { routes, status }
    }

    /// Replaces the routes.
    pub fn advertise(&self, routes: Routes) {
        self.routes.send_if_modified(|wanted| wanted.replace(routes) != *wanted);
    }

    /// The current state.
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Ends the session so that the router drops the routes at once.
    pub async fn cease(self) {
        self.routes.send_replace(None);
        self.routes.closed().await;
    }
}

/// Makes the router drop the routes that it has kept from an earlier speaker.
///
/// # Errors
/// When there is no session within a few seconds.
pub async fn withdraw(peer: Peer) -> Result<(), Failure> {
    let mut speaker = Speaker::spawn(peer, Routes::new(), Arc::default());
    // After a timeout the status has the cause.
    let _ =
        timeout(WITHDRAW_TIMEOUT, speaker.status.wait_for(|status| matches!(status.session, Some(Ok(_)))))
            .await;
    let result = speaker.status().session.unwrap_or(Err(Failure::NoAnswer));
    speaker.cease().await;
    result.map(drop)
}

struct Reporter {
    status: watch::Sender<Status>,
    changed: Arc<Notify>,
}

impl Reporter {
    fn report(&self, session: Result<Established, Failure>) {
        let mut status = self.status.borrow().clone();
        match (&status.session, &session) {
            (Some(before), _) if *before == session => return,
            (Some(Err(earlier)), Err(failure)) if failure.follows_from(earlier) => return,
            (before, Err(error)) => {
                tracing::warn!(%error, retry = true, "failed to keep a BGP session, retrying");
                status.sessions_lost += u32::from(matches!(before, Some(Ok(_))));
            }
            (Some(Ok(_)), Ok(_)) => {}
            (Some(Err(_)) | None, Ok(_)) => tracing::info!("the BGP session is established"),
        }
        status.is_restarting = match (&status.session, &session) {
            (_, Ok(_)) => false,
            (Some(Ok(ended)), Err(failure)) => ended.restart_time > 0 && *failure == Failure::Closed,
            (Some(Err(_)) | None, Err(failure)) => status.is_restarting && failure.is_rejection(),
        };
        self.status.send_replace(Status { session: Some(session), ..status });
        self.changed.notify_one();
    }

    fn report_source(&self, source: Option<IpAddr>) {
        if self.status.send_if_modified(|status| std::mem::replace(&mut status.source, source) != source) {
            self.changed.notify_one();
        }
    }
}

async fn run(peer: Peer, mut wanted: Wanted, reporter: Reporter) {
    let mut pause = Duration::ZERO;
    loop {
        let started = Instant::now();
        match attempt(&peer, pause, &mut wanted, &reporter).await {
            Ok(()) => return,
            Err(failure) => reporter.report(Err(failure)),
        }
        pause = if started.elapsed() > STABLE { MIN_RETRY } else { (pause * 2).clamp(MIN_RETRY, MAX_RETRY) };
    }
}

/// One connection, after a pause. It succeeds when the handle ends it.
async fn attempt(
    peer: &Peer,
    pause: Duration,
    wanted: &mut Wanted,
    reporter: &Reporter,
) -> Result<(), Failure> {
    let connect = async {
        sleep(pause).await;
        reporter.report_source(socket::source(peer));
        socket::connect(peer).await
    };
    let mut stream = tokio::select! {
        stream = connect => stream?,
        () = async { drop(wanted.wait_for(Option::is_none).await) } => return Ok(()),
    };
    let has_restarted = reporter.status.borrow().sessions_lost == 0;
    let mut session = Session::new(peer, stream.local_addr()?.ip(), has_restarted, Instant::now().into_std());
    let result = exchange(&mut session, &mut stream, wanted, reporter).await;
    // Closing a socket with unread input resets the connection, and may discard the NOTIFICATION.
    let close = async {
        stream.write_all(session.output()).await?;
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = timeout(CLOSE_TIMEOUT, close).await;
    result
}

async fn exchange(
    session: &mut Session<'_>,
    connection: impl AsyncRead + AsyncWrite,
    wanted: &mut Wanted,
    reporter: &Reporter,
) -> Result<(), Failure> {
    let (mut reader, mut writer) = tokio::io::split(connection);
    let mut buffer = vec![0; MAX_LENGTH];
    loop {
        match &*wanted.borrow_and_update() {
            Some(routes) => session.advertise(routes),
            None => {
                session.cease();
                return Ok(());
            }
        }
        let deadline = session.tick(Instant::now().into_std())?;
        if let Some(established) = session.established() {
            reporter.report(Ok(established));
        }
        tokio::select! {
            // A router that sends without a pause must not delay our messages.
            biased;
            changed = wanted.changed() => if changed.is_err() { return Ok(()) },
            written = writer.write(session.output()), if !session.output().is_empty() => match written {
                Ok(length) => session.consume_output(length),
                // Reading fails too, but first yields the NOTIFICATION that says why.
                Err(_) => session.consume_output(session.output().len()),
            },
            read = reader.read(&mut buffer) => match read? {
                0 => return Err(Failure::Closed),
                length => session.receive(&buffer[..length], Instant::now().into_std())?,
            },
            () = sleep_until(deadline.map_or_else(Instant::now, Instant::from_std)), if deadline.is_some() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_are_kept_only_after_a_graceful_end_and_until_an_error() {
        let up = |restart_time| Ok(Established { restart_time, receives_table: false });
        for (states, is_restarting) in [
            (vec![up(120), Err(Failure::Closed), Err(Failure::Refused)], true),
            (vec![up(0), Err(Failure::Closed)], false),
            (vec![up(120), Err(Failure::HoldTimerExpired), Err(Failure::Closed)], false),
            (vec![up(120), Err(Failure::Notification { code: 6, subcode: 3 })], false),
            (vec![up(120), Err(Failure::Closed), Err(Failure::WrongPeerAs(1))], false),
        ] {
            let reporter = Reporter { status: watch::Sender::default(), changed: Arc::default() };
            states.iter().for_each(|state| reporter.report(state.clone()));
            assert_eq!(reporter.status.borrow().is_restarting, is_restarting, "{states:?}");
        }
    }
}
