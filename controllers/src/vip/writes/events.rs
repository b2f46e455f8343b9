//! Turns the notes of a decision into Events.

use k8s_openapi::api::core::v1::ObjectReference;
use litek8s_client::{EventType, Recorder};
use litek8s_crds::names;

use crate::vip::placement::note::{Note, Subject};

impl Note {
    /// Records the Event for this note.
    pub(crate) fn record(&self, recorder: &Recorder) {
        recorder.record(self.object(), self.event_type(), self.kind.reason(), self.message.as_str());
    }

    fn event_type(&self) -> EventType {
        if self.kind.warning() { EventType::Warning } else { EventType::Normal }
    }

    fn object(&self) -> ObjectReference {
        let (config, ours) = (names::CONFIG_NAME.to_owned(), format!("{}/v1", names::GROUP));
        let (version, kind, namespace, name, uid) = match &self.subject {
            Subject::Service(key, uid) => ("v1".to_owned(), "Service", Some(&key.namespace), &key.name, uid),
            Subject::Ingress { namespace, name, uid } => {
                ("networking.k8s.io/v1".to_owned(), "Ingress", Some(namespace), name, uid)
            }
            Subject::Config(uid) => (ours, "VipConfig", None, &config, uid),
            Subject::Network(name, uid) => (ours, "VipNetwork", None, name, uid),
            Subject::Gateway(name, uid) => (ours, "VipGateway", None, name, uid),
        };
        ObjectReference {
            api_version: Some(version),
            kind: Some(kind.to_owned()),
            namespace: namespace.cloned(),
            name: Some(name.clone()),
            uid: Some(uid.clone()),
            ..ObjectReference::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use litek8s_crds::VipService;

    use super::*;
    use crate::vip::NoteKind;

    #[test]
    fn a_service_without_its_vip_gets_a_warning_in_its_namespace() {
        let subject =
            Subject::Service(VipService { namespace: "shop".into(), name: "web".into() }, "uid".into());
        let note = Note { subject, kind: NoteKind::VipUnplaced, message: String::new() };
        let object = note.object();
        assert_eq!((object.namespace.as_deref(), object.uid.as_deref()), (Some("shop"), Some("uid")));
        assert_eq!(note.event_type(), EventType::Warning);
    }
}
