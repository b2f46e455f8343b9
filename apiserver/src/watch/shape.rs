//! The form in which a watcher gets objects, and the encoded objects that watchers share.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use bytes::{BufMut, Bytes, BytesMut};
use litek8s_machinery::protobuf;
use litek8s_machinery::status::Status;
use litek8s_machinery::table::IncludeObject;
use litek8s_store::{Object, Revision};
use serde_json::{Value, json};

use crate::api::registry::Served;
use crate::response::{self, Failure, Form, Media};

/// How many encoded objects are kept for a resource: as many as a burst of events has, for watchers that are not at the
/// same revision.
const KEPT: usize = 512;
/// The most bytes of encoded objects for a resource. Of objects with a mebibyte each, a few are enough.
const KEPT_BYTES: usize = 4 << 20;

/// The form of the objects of one watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    /// The media type: JSON or protobuf.
    pub(crate) media: Media,
    /// Whether objects, metadata or tables are sent.
    pub(crate) form: Form,
    /// What the rows of a table include of their objects.
    pub(crate) include: IncludeObject,
}

/// Encoded objects that differ from the stored bytes, by revision and shape. The oldest are dropped.
#[derive(Default)]
pub(crate) struct Encodings(Mutex<Kept>);

#[derive(Default)]
struct Kept {
    encodings: BTreeMap<(Revision, u8), Bytes>,
    bytes: usize,
}

impl Kept {
    fn put(&mut self, key: (Revision, u8), encoding: Bytes) {
        self.bytes += encoding.len();
        let before = self.encodings.insert(key, encoding);
        self.bytes -= before.map_or(0, |before| before.len());
        while (self.encodings.len() > KEPT || self.bytes > KEPT_BYTES)
            && let Some((_, oldest)) = self.encodings.pop_first()
        {
            self.bytes -= oldest.len();
        }
    }
}

impl Encodings {
    fn get_or(
        &self,
        revision: Revision,
        shape: u8,
        make: impl FnOnce() -> Result<Bytes, Failure>,
    ) -> Result<Bytes, Failure> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(found) = lock().encodings.get(&(revision, shape)) {
            return Ok(found.clone());
        }
        let made = make()?;
        lock().put((revision, shape), made.clone());
        Ok(made)
    }
}

impl Shape {
    /// The number of this shape in the key of an encoded object.
    fn number(self) -> u8 {
        let form = match self.form {
            Form::Object => 0,
            Form::Partial | Form::PartialList => 1,
            Form::Table => 2,
        };
        let include = match self.include {
            IncludeObject::None => 0,
            IncludeObject::Metadata => 1,
            IncludeObject::Object => 2,
        };
        let media = if self.media == Media::Protobuf { 9 } else { 0 };
        media + form * 3 + include
    }

    /// The object in this shape, encoded once for all watchers of the resource.
    pub(crate) fn encode(
        self,
        served: &Served,
        object: &Object,
        first: bool,
        now: jiff::Timestamp,
    ) -> Result<Bytes, Failure> {
        if self.media == Media::Json && self.form == Form::Object && served.is_stored_form(object) {
            return Ok(object.json.clone());
        }
        // The first table of a watch differs from the others: it has the column definitions.
        if first && self.form == Form::Table {
            return self.encode_value(served, served.value(object)?, first, now);
        }
        served.encodings.get_or(object.revision, self.number(), || {
            self.encode_value(served, served.value(object)?, first, now)
        })
    }

    /// A value in this shape, encoded for this watcher alone.
    pub(crate) fn encode_value(
        self,
        served: &Served,
        value: Value,
        first: bool,
        now: jiff::Timestamp,
    ) -> Result<Bytes, Failure> {
        let value = match self.form {
            Form::Object => value,
            Form::Partial | Form::PartialList => response::partial_value(value),
            Form::Table => {
                let list = json!({"resourceVersion": value["metadata"]["resourceVersion"]});
                let mut table = response::table(&served.resource, &[value], self.include, now, list);
                if !first {
                    table["columnDefinitions"] = Value::Null;
                }
                table
            }
        };
        self.written(&value)
    }

    /// Encodes a value that already has its form.
    pub(crate) fn written(self, value: &Value) -> Result<Bytes, Failure> {
        if self.media != Media::Protobuf {
            return Ok(Bytes::from(value.to_string()));
        }
        let encoded = protobuf::encode(value).map(Bytes::from);
        encoded.ok_or_else(|| Status::internal(format!("{} has no protobuf form", value["kind"])))
    }

    /// Appends one event to the output.
    pub(crate) fn put(self, kind: &str, object: &Bytes, out: &mut BytesMut) {
        if self.media == Media::Protobuf {
            return protobuf::put_watch_event(out, kind, object);
        }
        out.reserve(object.len() + 32);
        out.put_slice(b"{\"type\":\"");
        out.put_slice(kind.as_bytes());
        out.put_slice(b"\",\"object\":");
        out.put_slice(object);
        out.put_slice(b"}\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_large_objects_few_encodings_are_kept() {
        let encodings = Encodings::default();
        for revision in 1..=8 {
            let large = || Ok(Bytes::from(vec![0; KEPT_BYTES / 4]));
            assert_eq!(encodings.get_or(revision, 0, large).unwrap().len(), KEPT_BYTES / 4);
        }
        let kept = encodings.0.lock().unwrap();
        assert_eq!(kept.bytes, KEPT_BYTES);
        assert_eq!(kept.encodings.keys().map(|(revision, _)| *revision).collect::<Vec<_>>(), [5, 6, 7, 8]);
    }
}
