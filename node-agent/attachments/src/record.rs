//! What a node saves about a pod's interfaces, to remove them and to create them again without a server.

use litek8s_daemon::checkpoint::Checkpoint;
use serde::{Deserialize, Serialize};

use crate::attachment::Attachment;
use crate::error::{AttachmentError, Result};

/// The version of the file format.
const VERSION: u32 = 1;
pub(crate) const FILE: &str = "attachments.json";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Record {
    version: u32,
    /// The annotation that the attachments were made from.
    pub(crate) annotation: String,
    /// False once they were refused. Then only a server can grant them again.
    pub(crate) granted: bool,
    pub(crate) attachments: Vec<Attachment>,
}

impl Record {
    pub(crate) fn new(annotation: &str, attachments: Vec<Attachment>) -> Self {
        Self { version: VERSION, annotation: annotation.to_owned(), granted: true, attachments }
    }

    pub(crate) fn load(file: &Checkpoint) -> Result<Self> {
        let path = file.path().display();
        match file.load::<Self>().map_err(|error| AttachmentError::Record(error.to_string()))? {
            Some(record) if record.version == VERSION => Ok(record),
            Some(record) => {
                Err(AttachmentError::Record(format!("{path} has the unknown version {}", record.version)))
            }
            None => Err(AttachmentError::Record(format!("{path} is missing"))),
        }
    }

    pub(crate) fn save(&self, file: &Checkpoint) -> Result<()> {
        file.save(self).map_err(|error| AttachmentError::Io("save the pod's interfaces", error))
    }
}
