//! The Events that a decision wants recorded.
//!
//! # Reasons: Events of Services
//!
//! - `VipAssigned`, `VipMoved`: A VIP got its first node, or another one.
//! - `VipUnplaced`: A VIP has no node.
//! - `VipReleaseUnanswered`: A VIP moved although its previous node did not confirm the release.
//! - `VipConflict`: A VIP's address is in use elsewhere, for example by another Service or a node.
//!
//! # Reasons: Events of Ingresses
//!
//! - `MdnsNameRefused`: A `.local` host gets no name, for example because another object has that name.
//!
//! # Reasons: VipConfig
//!
//! - `ConfigRefused`, `ConfigDegraded`: Events for a VipConfig that is refused, or has a problem.
//!
//! # Reasons: VipNetwork
//!
//! - `NetworkDisabled`, `NetworkDegraded`: Events for a VipNetwork that has no effect, or has a problem.
//!
//! # Reasons: VipGateway
//!
//! - `GatewayReady`, `GatewayClosed`: Events for a gateway that got a usable pod, or lost the last one.
//! - `GatewayRefused`, `GatewayDegraded`: Events for a gateway that is refused, or has a problem.

use litek8s_crds::VipService;

use crate::vip::refusal::Refusal;

/// The object that an Event is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The VipConfig, by its UID.
    Config(String),
    /// A Service and its UID.
    Service(VipService, String),
    /// An Ingress.
    Ingress {
        /// Its namespace.
        namespace: String,
        /// Its name.
        name: String,
        /// Its UID.
        uid: String,
    },
    /// A VipNetwork, by name and UID.
    Network(String, String),
    /// A VipGateway, by name and UID.
    Gateway(String, String),
}

/// The reasons of Events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoteKind {
    /// A VIP was placed on a node.
    VipAssigned,
    /// A VIP moved to another node.
    VipMoved,
    /// No node holds a VIP.
    VipUnplaced,
    /// A node did not confirm in time that it released a VIP.
    VipReleaseUnanswered,
    /// The address of a VIP is in use elsewhere, for example by another Service or a node.
    VipConflict,
    /// A `.local` host of an Ingress gets no name.
    MdnsNameRefused,
    /// The VipConfig is not accepted.
    ConfigRefused,
    /// The VipConfig is in force, but with a lower limit than it asks for.
    ConfigDegraded,
    /// A VipNetwork is not in force.
    NetworkDisabled,
    /// Some nodes cannot serve a VipNetwork, or other machines use addresses of it.
    NetworkDegraded,
    /// A VipGateway's destination is reachable through pods again.
    GatewayReady,
    /// No usable pod is left for a VipGateway's destination.
    GatewayClosed,
    /// Every node refuses a VipGateway.
    GatewayRefused,
    /// Some node refuses a VipGateway or cannot reach its pods, or its route is never used.
    GatewayDegraded,
}

impl NoteKind {
    /// The Event's reason.
    pub fn reason(self) -> &'static str {
        match self {
            Self::VipAssigned => "VipAssigned",
            Self::VipMoved => "VipMoved",
            Self::VipUnplaced => "VipUnplaced",
            Self::VipReleaseUnanswered => "VipReleaseUnanswered",
            Self::VipConflict => "VipConflict",
            Self::MdnsNameRefused => "MdnsNameRefused",
            Self::ConfigRefused => "ConfigRefused",
            Self::ConfigDegraded => "ConfigDegraded",
            Self::NetworkDisabled => "NetworkDisabled",
            Self::NetworkDegraded => "NetworkDegraded",
            Self::GatewayReady => "GatewayReady",
            Self::GatewayClosed => "GatewayClosed",
            Self::GatewayRefused => "GatewayRefused",
            Self::GatewayDegraded => "GatewayDegraded",
        }
    }

    /// Whether the Event has type `Warning` instead of `Normal`.
    pub fn warning(self) -> bool {
        match self {
            Self::VipAssigned | Self::VipMoved | Self::GatewayReady => false,
            Self::VipUnplaced
            | Self::VipReleaseUnanswered
            | Self::VipConflict
            | Self::MdnsNameRefused
            | Self::ConfigRefused
            | Self::ConfigDegraded
            | Self::NetworkDisabled
            | Self::NetworkDegraded
            | Self::GatewayClosed
            | Self::GatewayRefused
            | Self::GatewayDegraded => true,
        }
    }
}

impl Refusal {
    /// The kind of Event that reports it.
    pub(crate) fn note(&self) -> NoteKind {
        match self {
            Self::HeldByService(_)
            | Self::HeldByOther(_)
            | Self::HeldByBalancer(_)
            | Self::GatewayAddress(_)
            | Self::NodeAddress(_) => NoteKind::VipConflict,
            Self::NetworkDisabled(_) => NoteKind::NetworkDisabled,
            Self::TooMany(_)
            | Self::Invalid
            | Self::NoNetwork
            | Self::NamespaceNotAllowed(_)
            | Self::NetworkAddress(_)
            | Self::BroadcastAddress(_)
            | Self::FamilyNotServed(_)
            | Self::NoPool { .. }
            | Self::PoolExhausted(_)
            | Self::NoConfig
            | Self::NoReadyEndpoint(_)
            | Self::NoNodeForNetwork { .. }
            | Self::NodeLimit(_)
            | Self::NodeFull => NoteKind::VipUnplaced,
        }
    }
}

/// An Event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// What it is about.
    pub subject: Subject,
    /// Its reason.
    pub kind: NoteKind,
    /// Its text.
    pub message: String,
}

/// The longest note of an Event in bytes, a limit of `events.k8s.io`.
const MAX_NOTE_BYTES: usize = 1024;

/// Joins neighbouring notes of the same subject and kind, as long as the text fits into one Event.
pub(crate) fn together<'a>(notes: impl IntoIterator<Item = &'a Note>) -> Vec<Note> {
    let mut all: Vec<Note> = Vec::new();
    for note in notes {
        let fits = |last: &&mut Note| {
            (&last.subject, last.kind) == (&note.subject, note.kind)
                && last.message.len() + "; ".len() + note.message.len() <= MAX_NOTE_BYTES
        };
        match all.last_mut().filter(fits) {
            Some(last) => last.message = format!("{}; {}", last.message, note.message),
            None => all.push(note.clone()),
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_happened_to_one_subject_is_one_event_as_long_as_it_fits() {
        let note = |service: &str, kind, message: &str| Note {
            subject: Subject::Service(
                VipService { namespace: "shop".into(), name: service.into() },
                "u".into(),
            ),
            kind,
            message: message.to_owned(),
        };
        let (assigned, moved) = (NoteKind::VipAssigned, NoteKind::VipMoved);
        let notes = [
            note("web", assigned, "one"),
            note("web", assigned, "two"),
            note("web", moved, "three"),
            note("api", moved, "four"),
        ];
        let told: Vec<String> = together(&notes).into_iter().map(|note| note.message).collect();
        assert_eq!(told, ["one; two", "three", "four"]);
        let long = vec![note("web", assigned, &"x".repeat(400)); 5];
        let lengths: Vec<usize> = together(&long).iter().map(|note| note.message.len()).collect();
        assert_eq!(lengths, [802, 802, 400]);
    }
}
