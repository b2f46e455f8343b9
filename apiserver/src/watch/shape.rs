//! The form in which a watcher gets objects, and the framing of its events.

use bytes::{BufMut, Bytes, BytesMut};
use litek8s_machinery::protobuf;
use litek8s_machinery::status::Status;
use litek8s_machinery::table::IncludeObject;
use litek8s_store::Revision;
use serde_json::{Value, json};

use crate::api::registry::{Encoder, Served};
use crate::response::{self, Failure, Form, Media};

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

impl Shape {
    /// An object at `revision` in this shape. Only the `first` table of a watch has column definitions.
    pub(crate) fn encode(
        self,
        served: &Served,
        object: &Encoder<'_>,
        revision: Revision,
        first: bool,
        now: jiff::Timestamp,
    ) -> Result<Bytes, Failure> {
        let Form::Table(version) = self.form else { return object.body(self.media, self.form) };
        let columns = first.then_some(&*served.resource);
        Ok(response::table_of_one(version, columns, revision, &object.row(self.include, now)?))
    }

    /// A value that is not stored, such as a bookmark, in this shape.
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
            Form::Table(version) => {
                let list = json!({"resourceVersion": value["metadata"]["resourceVersion"]});
                let mut table = response::table(version, &served.resource, &[value], self.include, now, list);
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
        out.reserve(object.len() + 32);
        if self.media == Media::Protobuf {
            out.put_slice(&protobuf::watch_event_start(kind, object.len()));
            out.put_slice(object);
            return;
        }
        out.put_slice(b"{\"type\":\"");
        out.put_slice(kind.as_bytes());
        out.put_slice(b"\",\"object\":");
        out.put_slice(object);
        out.put_slice(b"}\n");
    }
}
