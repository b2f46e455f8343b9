//! The state machine of one connection, from OpenSent on (RFC 4271, section 8). Pure: times are arguments.
//!
//! Its memory is bounded whatever the router does. It keeps less than one message of input, and produces routes and
//! KEEPALIVEs only when its earlier output has been written.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use netgauze_bgp_pkt::BgpMessage;
use netgauze_bgp_pkt::notification::{
    BgpNotificationMessage as Notification, CeaseError, FiniteStateMachineError, HoldTimerExpiredError,
};
use netgauze_parse_utils::WritablePdu;

use crate::config::{Peer, Routes};
use crate::failure::Failure;
use crate::message::{self, Message, Negotiated, Violation};
use crate::update::{self, Path};

/// How long the router may take to send its OPEN.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// A router that sends more bytes of UPDATEs than this within the interval sends a table, and not just our own routes.
const TABLE_BYTES: usize = 1 << 20;
const TABLE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy)]
enum State {
    OpenSent,
    OpenConfirm(Negotiated),
    Established(Negotiated),
}

/// What is known of an established session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Established {
    /// For how many seconds the router would keep the routes after the connection is lost.
    pub restart_time: u16,
    /// Whether the router has sent a large table.
    pub receives_table: bool,
}

#[derive(Debug)]
pub(crate) struct Session<'a> {
    peer: &'a Peer,
    local: IpAddr,
    state: State,
    input: Vec<u8>,
    output: Vec<u8>,
    last_received: Instant,
    last_keepalive: Instant,
    /// The Adj-RIB-Out; `None` before the End-of-RIB.
    advertised: Option<Routes>,
    is_refresh_due: bool,
    /// The start of the current [`TABLE_INTERVAL`], and the bytes of UPDATEs since.
    updates: (Instant, usize),
    receives_table: bool,
}

impl<'a> Session<'a> {
    /// Starts with our OPEN, on a connection from `local`.
    pub(crate) fn new(peer: &'a Peer, local: IpAddr, has_restarted: bool, now: Instant) -> Self {
        let mut session = Self {
            peer,
            local,
            state: State::OpenSent,
            input: Vec::new(),
            output: Vec::new(),
            last_received: now,
            last_keepalive: now,
            advertised: None,
            is_refresh_due: false,
            updates: (now, 0),
            receives_table: false,
        };
        session.send(&message::open(peer, local, has_restarted));
        session
    }

    /// The bytes to write. After a failure they end with its NOTIFICATION, if it has one.
    pub(crate) fn output(&self) -> &[u8] {
        &self.output
    }

    pub(crate) fn consume_output(&mut self, length: usize) {
        self.output.drain(..length);
    }

    pub(crate) fn established(&self) -> Option<Established> {
        let State::Established(negotiated) = self.state else { return None };
        let restart_time = if negotiated.has_graceful_restart { self.peer.restart_time } else { 0 };
        Some(Established { restart_time, receives_table: self.receives_table })
    }

    pub(crate) fn receive(&mut self, bytes: &[u8], now: Instant) -> Result<(), Failure> {
        self.input.extend_from_slice(bytes);
        let mut start = 0;
        while let Some((message, length)) =
            message::read(&self.input[start..]).map_err(|error| self.reject(error))?
        {
            start += length;
            self.last_received = now;
            self.handle(message, length, now)?;
        }
        self.input.drain(..start);
        Ok(())
    }

    fn handle(&mut self, message: Message, length: usize, now: Instant) -> Result<(), Failure> {
        match (self.state, message) {
            (_, Message::Notification { code: 2, subcode: 2 }) => {
                return Err(Failure::WrongLocalAs(self.peer.local_as));
            }
            (_, Message::Notification { code, subcode }) => {
                return Err(Failure::Notification { code, subcode });
            }
            (State::OpenSent, Message::Open(open)) => {
                self.state = State::OpenConfirm(
                    message::negotiate(self.peer, &open).map_err(|error| self.reject(error))?,
                );
                self.send(&BgpMessage::KeepAlive);
            }
            (State::OpenConfirm(negotiated) | State::Established(negotiated), Message::Keepalive) => {
                self.state = State::Established(negotiated);
            }
            (State::Established(_), Message::Update) => {
                if now >= self.updates.0 + TABLE_INTERVAL {
                    self.updates = (now, 0);
                }
                self.updates.1 = self.updates.1.saturating_add(length);
                self.receives_table |= self.updates.1 > TABLE_BYTES;
            }
            (State::Established(_), Message::RouteRefresh) => self.is_refresh_due = true,
            (_, Message::Open(_) | Message::Keepalive | Message::Update | Message::RouteRefresh) => {
                let failure = Failure::Malformed("its type does not fit the state of the session".to_owned());
                let error = FiniteStateMachineError::Unspecific { value: Box::default() };
                return Err(self.reject(Violation(failure, Notification::FiniteStateMachineError(error))));
            }
        }
        Ok(())
    }

    /// Runs the timers, and returns when to do so again.
    pub(crate) fn tick(&mut self, now: Instant) -> Result<Option<Instant>, Failure> {
        let hold_time = match self.state {
            State::OpenSent => OPEN_TIMEOUT,
            State::OpenConfirm(negotiated) | State::Established(negotiated) => {
                Duration::from_secs(negotiated.hold_time.into())
            }
        };
        if hold_time.is_zero() {
            return Ok(None);
        }
        if now >= self.last_received + hold_time {
            let error = HoldTimerExpiredError::Unspecific { sub_code: 0, value: Box::default() };
            return Err(
                self.reject(Violation(Failure::HoldTimerExpired, Notification::HoldTimerExpiredError(error)))
            );
        }
        if now >= self.last_keepalive + hold_time / 3 {
            self.last_keepalive = now;
            if self.output.is_empty() && !matches!(self.state, State::OpenSent) {
                self.send(&BgpMessage::KeepAlive);
            }
        }
        Ok(Some((self.last_received + hold_time).min(self.last_keepalive + hold_time / 3)))
    }

    /// Sends what differs from the routes that the router has, if the session is established and has no other output.
    pub(crate) fn advertise(&mut self, routes: &Routes) {
        let State::Established(Negotiated { has_four_byte_as, .. }) = self.state else { return };
        if !self.output.is_empty() || (!self.is_refresh_due && self.advertised.as_ref() == Some(routes)) {
            return;
        }
        let path = Path { peer: self.peer, next_hop: self.local, has_four_byte_as };
        let sends_all = std::mem::take(&mut self.is_refresh_due);
        let end = path.end_of_rib().filter(|_| self.advertised.is_none());
        let before = self.advertised.replace(routes.clone()).unwrap_or_default();
        let gone = before.keys().filter(|address| !routes.contains_key(*address));
        let changed = routes
            .iter()
            .filter(|&(address, attributes)| sends_all || before.get(address) != Some(attributes));
        let withdrawals = gone.filter_map(|address| update::withdraw(*address));
        let advertisements = changed.filter_map(|(address, attributes)| path.advertise(*address, attributes));
        for message in withdrawals.chain(advertisements).chain(end) {
            self.send(&message);
        }
    }

    /// Ends the session so that the router drops its routes at once.
    pub(crate) fn cease(&mut self) {
        let cease = CeaseError::AdministrativeShutdown { value: Box::default() };
        self.send(&BgpMessage::Notification(Notification::CeaseError(cease)));
    }

    fn reject(&mut self, Violation(failure, notification): Violation) -> Failure {
        self.send(&BgpMessage::Notification(notification));
        failure
    }

    fn send(&mut self, message: &BgpMessage) {
        let start = self.output.len();
        if let Err(error) = message.write(&mut self.output) {
            self.output.truncate(start);
            tracing::warn!(%error, "failed to encode a BGP message, skipping it");
        }
    }
}

#[cfg(test)]
mod tests;
