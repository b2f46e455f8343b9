//! Encodes a stored object in the forms that clients ask for. Each form is made from the served JSON without a tree,
//! and only once for all requests and watchers while [`watch_cache`] has room for it.

use std::sync::Arc;

use bytes::Bytes;
use jiff::Timestamp;
use litek8s_machinery::schema::{Schema, TypeName};
use litek8s_machinery::status::Status;
use litek8s_machinery::table::{IncludeObject, RowPrinter, put_row};
use litek8s_machinery::{json, protobuf};
use litek8s_store::Object;
use serde_json::Value;

use super::{Served, parsed};
use crate::response::{Failure, Form, Item, META_VERSION, Media, PARTIAL_KIND, PARTIAL_START};
use crate::watch_cache;

/// What is cached of an object.
#[derive(Clone, Copy)]
enum Encoding {
    /// The served JSON, where it differs from the stored one.
    Json,
    /// The same without `apiVersion` and `kind`.
    Item,
    /// The JSON of `metadata`.
    Metadata,
    /// The template of a table's row.
    Row,
    Protobuf,
    PartialProtobuf,
}

/// One state of an object in one version.
pub(crate) struct Encoder<'a> {
    served: &'a Served,
    object: &'a Arc<Object>,
    /// The state to show instead, with the revision of `object`.
    previous: Option<&'a Object>,
    /// The served JSON, if it was converted together with that of other objects.
    converted: Option<Bytes>,
}

impl Served {
    /// The encoder of an object.
    pub(crate) fn encoder<'a>(&'a self, object: &'a Arc<Object>) -> Encoder<'a> {
        Encoder { served: self, object, previous: None, converted: None }
    }

    /// The encoders of a list. Objects that need the conversion webhook are converted together.
    pub(crate) fn encoders<'a>(&'a self, objects: &'a [Arc<Object>]) -> Result<Vec<Encoder<'a>>, Failure> {
        let mut encoders: Vec<_> = objects.iter().map(|object| self.encoder(object)).collect();
        if !self.strategy.converts() {
            return Ok(encoders);
        }
        let mut missing = Vec::new();
        for encoder in encoders.iter_mut().filter(|encoder| !encoder.object.json.starts_with(&self.prefix)) {
            encoder.converted = watch_cache::get(encoder.object, encoder.tag(Encoding::Json));
            if encoder.converted.is_none() {
                missing.push(encoder);
            }
        }
        let stored = missing.iter().map(|encoder| parsed(encoder.object)).collect::<Result<Vec<_>, _>>()?;
        let stored: Vec<&Value> = stored.iter().collect();
        let converted =
            self.strategy.convert(&stored, &self.api_version).unwrap_or_else(|| Ok(Vec::new()))?;
        for (encoder, mut value) in missing.into_iter().zip(converted) {
            self.show(&mut value);
            encoder.converted = Some(encoder.cached(Encoding::Json, || Ok(exact(&value)))?);
        }
        Ok(encoders)
    }
}

impl<'a> Encoder<'a> {
    /// Shows the state before the object's last change, if one is given, with the revision of that change. A watcher gets
    /// this when the change has taken the object out of its selection.
    pub(crate) fn before(self, previous: Option<&'a Object>) -> Self {
        Self { previous, ..self }
    }

    /// The object or its `PartialObjectMetadata` as a whole body: protobuf, or else compact JSON.
    pub(crate) fn body(&self, media: Media, form: Form) -> Result<Bytes, Failure> {
        self.body_in_parts(media, form).map(Item::joined)
    }

    /// Like [`Self::body`], for a caller that copies it anyway.
    pub(crate) fn body_in_parts(&self, media: Media, form: Form) -> Result<Item, Failure> {
        let Served { api_version, resource, .. } = self.served;
        let envelope = |api_version, kind, object| {
            Item::of([
                protobuf::envelope_start(api_version, kind).into(),
                object,
                protobuf::ENVELOPE_END.into(),
            ])
        };
        Ok(match (media == Media::Protobuf, form == Form::Object) {
            (false, true) => Item::whole(self.json()?),
            (false, false) => self.partial()?,
            (true, true) => envelope(api_version, &resource.kind, self.protobuf()?),
            (true, false) => envelope(META_VERSION, PARTIAL_KIND, self.partial_protobuf()?),
        })
    }

    /// Like [`Self::body`], as an item of a list.
    pub(crate) fn item(&self, media: Media, form: Form) -> Result<Item, Failure> {
        match (media == Media::Protobuf, form == Form::Object) {
            (false, true) => self.json_item(),
            (false, false) => self.partial(),
            (true, true) => self.protobuf().map(Item::whole),
            (true, false) => self.partial_protobuf().map(Item::whole),
        }
    }

    /// The object's row of a table, with its ages at `now`.
    pub(crate) fn row(&self, include: IncludeObject, now: Timestamp) -> Result<Item, Failure> {
        let template = self.cached(Encoding::Row, || {
            let printer = self.served.rows.get_or_init(|| RowPrinter::new(self.served.resource.clone()));
            printer.template(&self.json()?).map(Bytes::from).ok_or_else(|| self.unreadable())
        })?;
        let mut start = Vec::with_capacity(template.len() + 16 + PARTIAL_START.len());
        put_row(&mut start, &template, now);
        let (before, object, end): (&[u8], _, &'static [u8]) = match include {
            IncludeObject::None => return Ok(Item::of([start.into(), Bytes::new(), "}".into()])),
            IncludeObject::Metadata => (PARTIAL_START, self.metadata()?, b"}}"),
            IncludeObject::Object => (b"", self.json()?, b"}"),
        };
        start.extend_from_slice(br#","object":"#);
        start.extend_from_slice(before);
        Ok(Item::of([start.into(), object, end.into()]))
    }

    fn is_stored_form(&self) -> bool {
        self.previous.is_none() && self.served.is_stored_form(self.object)
    }

    fn json(&self) -> Result<Bytes, Failure> {
        if let Some(json) = self.converted.clone() {
            return Ok(json);
        }
        let Self { served, object, previous, .. } = *self;
        let known = || watch_cache::get(object, self.tag(Encoding::Json));
        let is_verbatim = previous.is_none() && object.derived.is_verbatim(served.id);
        if !is_verbatim && let Some(json) = known() {
            return Ok(json);
        }
        if self.is_stored_form() {
            return Ok(object.json.clone());
        }
        let mut value = served.value(previous.unwrap_or(object))?;
        value["metadata"]["resourceVersion"] = Value::from(object.revision.to_string());
        let json = exact(&value);
        // Most changes of a definition change none of its objects.
        if previous.is_none() && json.len() == object.json.len() && parsed(object)? == value {
            object.derived.set_verbatim(served.id);
            return Ok(object.json.clone());
        }
        watch_cache::insert(object, self.tag(Encoding::Json), &json);
        Ok(json)
    }

    /// Items of built-in types have no `kind` and `apiVersion`, as upstream: clients that compare an item with the object
    /// itself rely on that.
    fn json_item(&self) -> Result<Item, Failure> {
        let Self { served, object, .. } = *self;
        if served.resource.custom {
            return self.json().map(Item::whole);
        }
        if object.json.starts_with(&served.prefix)
            && self.is_stored_form()
            && let Some(kind) = object.before_metadata(&served.kind_field)
        {
            return Ok(Item::without(&object.json, served.prefix.len(), kind));
        }
        let item = self.cached(Encoding::Item, || {
            let mut value: Value = serde_json::from_slice(&self.json()?).map_err(|_| self.unreadable())?;
            if let Some(fields) = value.as_object_mut() {
                fields.retain(|name, _| name != "apiVersion" && name != "kind");
            }
            Ok(exact(&value))
        });
        item.map(Item::whole)
    }

    fn metadata(&self) -> Result<Bytes, Failure> {
        self.cached(Encoding::Metadata, || {
            let json = self.json()?;
            let range = json::field_range(&json, "metadata").ok_or_else(|| self.unreadable())?;
            // A slice of another entry would keep all of that in memory after its eviction.
            let is_stored = json.as_ptr() == self.object.json.as_ptr();
            Ok(if is_stored { json.slice(range) } else { Bytes::copy_from_slice(&json[range]) })
        })
    }

    fn partial(&self) -> Result<Item, Failure> {
        Ok(Item::of([PARTIAL_START.into(), self.metadata()?, "}".into()]))
    }

    fn protobuf(&self) -> Result<Bytes, Failure> {
        self.cached(Encoding::Protobuf, || self.transcode(self.served.resource.schema.get(), &self.json()?))
    }

    fn partial_protobuf(&self) -> Result<Bytes, Failure> {
        self.cached(Encoding::PartialProtobuf, || {
            let ty = TypeName::find("meta/v1.PartialObjectMetadata").ok_or_else(|| self.unreadable())?;
            self.transcode(ty.schema(), &self.partial()?.joined())
        })
    }

    fn transcode(&self, schema: &Schema, json: &[u8]) -> Result<Bytes, Failure> {
        protobuf::transcode(schema, json).map(Bytes::from).ok_or_else(|| self.unreadable())
    }

    /// A changed definition is another [`Served`], so its tags are new and what was cached before is never found.
    fn tag(&self, encoding: Encoding) -> u64 {
        (self.served.id << 4) | (u64::from(self.previous.is_some()) << 3) | encoding as u64
    }

    fn cached(
        &self,
        encoding: Encoding,
        make: impl FnOnce() -> Result<Bytes, Failure>,
    ) -> Result<Bytes, Failure> {
        let tag = self.tag(encoding);
        match watch_cache::get(self.object, tag) {
            Some(bytes) => Ok(bytes),
            None => make().inspect(|bytes| watch_cache::insert(self.object, tag, bytes)),
        }
    }

    fn unreadable(&self) -> Failure {
        Status::internal(format!("{} cannot be read", self.object.key.name))
    }
}

/// The JSON of a value without spare capacity, which the budget would not count.
fn exact(value: &Value) -> Bytes {
    value.to_string().into_bytes().into_boxed_slice().into()
}
