//! Why a session ends or never begins, worded for whoever configures the router. Nothing that the router sent is quoted.
//!
//! # Reasons: BgpPeer
//!
//! - `WrongPeerAS`, `WrongLocalAS`: That AS number differs from the router's configuration.
//! - `NoAnswer`: The router is silent, as it is with a wrong password or a closed firewall.
//! - `Refused`, `Closed`, `Unreachable`: The router refuses the connection, ends it, or cannot be reached.
//! - `PasswordUnsupported`: The node's kernel lacks `CONFIG_TCP_MD5SIG`.
//! - `FamilyNotEnabled`: The router has not enabled the address family.
//! - `MalformedMessage`, `Notification`, `HoldTimerExpired`: The router sent an invalid message, sent an error, or
//!   fell silent.

use std::io;

/// The reason why there is no session.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The SYN timed out. That is the only sign of a wrong password (RFC 2385, section 2.0).
    #[error(
        "the router does not answer: the password is not the same on both sides, or a firewall drops the connection"
    )]
    NoAnswer,
    /// Nothing listens.
    #[error(
        "the router refuses the connection: enable BGP on the router, or correct the BgpPeer's address and port"
    )]
    Refused,
    /// Any other error of the socket.
    #[error("failed to reach the router: {0}")]
    Unreachable(String),
    /// The kernel has no `TCP_MD5SIG`.
    #[error("failed to set the password, which needs a kernel with CONFIG_TCP_MD5SIG: {0}")]
    PasswordUnsupported(String),
    /// The connection ended without a NOTIFICATION.
    #[error(
        "the router closes the connection: add this node's address as a neighbour, or wait if it pauses after an error"
    )]
    Closed,
    /// The router's OPEN has this AS number.
    #[error("the router is in AS {0}: correct peerASN")]
    WrongPeerAs(u32),
    /// The router rejects this AS number of ours.
    #[error("the router does not expect AS {0} from this node: correct localASN, or the router's neighbour")]
    WrongLocalAs(u32),
    /// The router's OPEN lacks this address family.
    #[error("the router does not offer {0} unicast: activate it for this neighbour")]
    FamilyNotEnabled(&'static str),
    /// A message cannot be read, or comes in the wrong state.
    #[error("the router sends a malformed message: {0}")]
    Malformed(String),
    /// No message came for the hold time.
    #[error("the router sent nothing within the hold time")]
    HoldTimerExpired,
    /// Any other NOTIFICATION, with code and subcode.
    #[error("the router ends the session with NOTIFICATION {code}/{subcode}: {}", explain(*.code, *.subcode))]
    Notification {
        /// The error code.
        code: u8,
        /// The error subcode.
        subcode: u8,
    },
}

impl Failure {
    /// The reason for a condition.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NoAnswer => "NoAnswer",
            Self::Refused => "Refused",
            Self::Unreachable(_) => "Unreachable",
            Self::PasswordUnsupported(_) => "PasswordUnsupported",
            Self::Closed => "Closed",
            Self::WrongPeerAs(_) => "WrongPeerAS",
            Self::WrongLocalAs(_) => "WrongLocalAS",
            Self::FamilyNotEnabled(_) => "FamilyNotEnabled",
            Self::Malformed(_) => "MalformedMessage",
            Self::HoldTimerExpired => "HoldTimerExpired",
            Self::Notification { .. } => "Notification",
        }
    }

    /// Whether the router just takes no session from this address. Routers do so with an unknown neighbour, and for a
    /// while after a restart of either side.
    pub fn is_rejection(&self) -> bool {
        matches!(
            self,
            Self::NoAnswer
                | Self::Refused
                | Self::Closed
                | Self::Notification { code: 6, subcode: 3 | 5 | 7 }
        )
    }

    /// Whether this only follows from `earlier`: after an error in the protocol, routers accept no connection for a while.
    pub(crate) fn follows_from(&self, earlier: &Self) -> bool {
        matches!(self, Self::Closed | Self::Refused | Self::Notification { code: 6, subcode: 5 })
            && matches!(
                earlier,
                Self::WrongPeerAs(_)
                    | Self::WrongLocalAs(_)
                    | Self::FamilyNotEnabled(_)
                    | Self::Malformed(_)
                    | Self::Notification { .. }
            )
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        match error.raw_os_error() {
            Some(libc::ECONNREFUSED) => Self::Refused,
            Some(libc::ECONNRESET | libc::EPIPE) => Self::Closed,
            Some(_) | None => Self::Unreachable(error.to_string()),
        }
    }
}

/// RFC 4271, section 4.5, and RFC 4486.
fn explain(code: u8, subcode: u8) -> &'static str {
    match (code, subcode) {
        (2, 3) => "it rejects the BGP identifier",
        (2, 6) => "it rejects the hold time; raise holdTimeSeconds",
        (2, 7) => {
            "it requires a capability that is missing; activate the address family of its address for this neighbour"
        }
        (4, _) => "this node sent nothing within the hold time",
        (6, 1) => "its prefix limit is reached; raise the limit on the router",
        (6, 2) => "it was shut down",
        (6, 3 | 5) => "this node is not configured as its neighbour; add the node on the router",
        (6, 4 | 6) => "it was reset or reconfigured",
        _ => "see its log",
    }
}
