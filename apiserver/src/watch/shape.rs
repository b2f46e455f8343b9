//! The form in which a watcher gets objects, and the framing of its events.

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};
use litek8s_machinery::status::Status;
use litek8s_machinery::table::IncludeObject;
use litek8s_machinery::{json, protobuf};
use litek8s_store::Revision;
use serde_json::{Value, json};

use crate::api::registry::{Encoder, Served};
use crate::response::{self, Failure, Form, Item, Media};

/// The form of the objects of one watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shape {
    /// The media type: JSON or protobuf.
    pub(crate) media: Media,
    /// Whether objects, metadata or tables are sent.
    pub(crate) form: Form,
    /// What the rows of a table include of their objects.
    pub(crate) include: IncludeObject,
    /// Whether the client of a watch in JSON has asked for objects without their `managedFields`.
    pub(crate) omits_managed_fields: bool,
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
    ) -> Result<Item, Failure> {
        match self.form {
            Form::Table(version) => {
                let (columns, row) = (first.then_some(&*served.resource), object.row(self.include, now)?);
                Ok(Item::whole(response::table_of_one(version, columns, revision, &row)))
            }
            form if self.omits_managed_fields => {
                let body = object.body(self.media, form)?;
                Ok(Item::whole(match json::without_managed_fields(&body) {
                    Cow::Owned(shorter) => shorter.into(),
                    Cow::Borrowed(_) => body,
                }))
            }
            Form::Object | Form::Partial | Form::PartialList => object.body_in_parts(self.media, self.form),
        }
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
    pub(crate) fn put(self, kind: &str, object: &Item, out: &mut BytesMut) {
        out.reserve(object.len() + 32);
        if self.media == Media::Protobuf {
            out.put_slice(&protobuf::watch_event_start(kind, object.len()));
            object.put(out);
            return;
        }
        out.put_slice(b"{\"type\":\"");
        out.put_slice(kind.as_bytes());
        out.put_slice(b"\",\"object\":");
        object.put(out);
        out.put_slice(b"}\n");
    }
}
