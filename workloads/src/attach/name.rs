//! The names on which the controller, the nodes and the attachers agree.

use std::sync::Arc;

use sha2::{Digest, Sha256};

const PREFIX: &str = "kubernetes.io/csi/";

/// A volume as a Node's status names it: `kubernetes.io/csi/DRIVER^HANDLE`. Several PersistentVolumes can have one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VolumeName(Arc<str>);

impl VolumeName {
    pub(crate) fn new(driver: &str, handle: &str) -> Self {
        Self(format!("{PREFIX}{driver}^{handle}").into())
    }

    /// `None` for a volume of another plugin.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        (text.starts_with(PREFIX) && text.contains('^')).then(|| Self(text.into()))
    }

    pub(crate) fn text(&self) -> &Arc<str> {
        &self.0
    }

    pub(crate) fn driver(&self) -> &str {
        self.parts().0
    }

    pub(crate) fn handle(&self) -> &str {
        self.parts().1
    }

    /// The name of its VolumeAttachment for a node.
    pub(crate) fn attachment(&self, node: &str) -> String {
        let digest = Sha256::digest([self.handle(), self.driver(), node].concat());
        let digits = digest.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
        "csi-".chars().chain(digits.filter_map(|digit| char::from_digit(digit.into(), 16))).collect()
    }

    fn parts(&self) -> (&str, &str) {
        self.0.strip_prefix(PREFIX).and_then(|rest| rest.split_once('^')).unwrap_or_default()
    }
}
