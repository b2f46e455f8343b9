//! Decodes request bodies into objects: checks media type, API version and kind, reports unknown and duplicate
//! fields, and fills in defaults. Validation follows later.

use bytes::Bytes;
use data_encoding::HEXLOWER;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use litek8s_cel::on_large_stack;
use litek8s_machinery::decode::{Decoded, Limits, strict_texts};
use litek8s_machinery::field::FieldError;
use litek8s_machinery::gvk::{GroupKind, GroupVersion};
use litek8s_machinery::resource::type_of;
use litek8s_machinery::schema::Schema;
use litek8s_machinery::status::Status;
use litek8s_machinery::{decode, validate};
use serde_json::{Map, Value};

use super::options::FieldValidation;
use super::{Call, MAX_BODY};
use crate::decoding::{from_yaml, settle_beside_spec, settle_fields, settle_known_fields};
use crate::response::Failure;

/// The encoding of a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Coding {
    /// `application/json`; also the default.
    Json,
    /// `application/yaml`
    Yaml,
    /// `application/vnd.kubernetes.protobuf`
    Protobuf,
}

/// The accepted media types, for the 415 response.
const ACCEPTED: [&str; 3] = ["application/json", "application/yaml", "application/vnd.kubernetes.protobuf"];

/// The body's media type in lower case, without parameters; empty if there is no `Content-Type`.
pub(crate) fn media_type(headers: &HeaderMap) -> String {
    let value = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).unwrap_or_default();
    value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

impl Coding {
    /// The encoding of the body, or 415.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self, Failure> {
        match media_type(headers).as_str() {
            "" | "application/json" => Ok(Self::Json),
            "application/yaml" => Ok(Self::Yaml),
            "application/vnd.kubernetes.protobuf" => Ok(Self::Protobuf),
            _ => Err(Status::unsupported_media_type(&ACCEPTED)),
        }
    }
}

/// A decoded body that has not been checked against a schema.
pub(crate) struct Raw {
    pub(crate) value: Value,
    /// The paths of fields that occur more than once.
    pub(crate) duplicates: Vec<String>,
}

/// The limits for decoding a body, whose size was checked when it was read.
fn limits(body: &[u8]) -> Limits {
    Limits { bytes: MAX_BODY.max(body.len()), ..Limits::default() }
}

/// Decodes a body.
pub(crate) fn raw(coding: Coding, body: &Bytes) -> Result<Raw, String> {
    let limits = limits(body);
    let decoded = match coding {
        Coding::Json => decode::from_json(body, &limits),
        Coding::Yaml => from_yaml(body, &limits),
        Coding::Protobuf => {
            decode::from_protobuf(body, &type_of).map(|value| Decoded { value, duplicate_keys: Vec::new() })
        }
    };
    decoded.map(|d| Raw { value: d.value, duplicates: d.duplicate_keys }).map_err(|e| e.to_string())
}

/// The first duplicate key of a YAML document; runs on a large stack like [`from_yaml`].
pub(super) fn yaml_duplicate(body: &[u8]) -> Option<String> {
    on_large_stack(|| decode::yaml_duplicate(body, &limits(body))).flatten()
}

/// The type that the body's object must have: the subresource's kind if it has its own (Scale, Binding), otherwise
/// the resource's kind.
struct Expected<'a> {
    group: &'a str,
    version: &'a str,
    kind: &'a str,
    schema: &'a Schema,
    custom: bool,
}

impl<'a> Expected<'a> {
    fn of(call: &'a Call<'_>) -> Self {
        let resource = &call.served.resource;
        let sub = resource.subresource(&call.ctx.info.subresource).filter(|sub| sub.kind != resource.kind);
        match sub.and_then(|sub| Some((sub, sub.schema?.schema()))) {
            Some((sub, schema)) => {
                Self { group: &sub.group, version: &sub.version, kind: &sub.kind, schema, custom: false }
            }
            None => Self {
                group: &resource.group,
                version: &resource.version,
                kind: &resource.kind,
                schema: resource.schema.get(),
                custom: resource.custom,
            },
        }
    }

    /// Checks the object's `apiVersion` and `kind`, and the types of its fields.
    fn check(&self, value: &mut Value) -> Result<(), Failure> {
        // `policy/v1beta1` has the same fields, and clients older than 1.22 send it.
        if self.kind == "Eviction" && value["apiVersion"] == "policy/v1beta1" {
            value["apiVersion"] = Value::from("policy/v1");
        }
        settle_type(value, self.group, self.version, self.kind)?;
        if self.custom {
            return validate::well_typed_metadata(value);
        }
        validate::well_typed(self.schema, self.kind, self.version, value)
    }

    /// Removes the object's `unknown` fields, and fills in defaults.
    fn settle(&self, value: &mut Value, unknown: &[String]) -> Result<(), Failure> {
        let settle = if unknown.is_empty() { settle_known_fields } else { settle_fields };
        settle(self.schema, self.custom, value)
    }
}

/// The object in the body of a create or update, with unknown fields removed and defaults filled in.
pub(crate) fn object(call: &Call<'_>, body: &Bytes, validation: FieldValidation) -> Result<Value, Failure> {
    let expected = Expected::of(call);
    let coding = Coding::of(call.headers)?;
    let read = raw(coding, body).map_err(|error| {
        Status::bad_request(format!(
            "the object provided is unrecognized (must be of type {}): {error} ({})",
            expected.kind,
            summary(body)
        ))
    })?;
    let Raw { mut value, duplicates } = read;
    expected.check(&mut value)?;
    let unknown = decode::unknown_fields(expected.schema, &value);
    let problems = strict_texts(&unknown, &duplicates);
    report(call, problems, validation, |texts| {
        Status::bad_request(format!(
            "{kind} in version \"{version}\" cannot be handled as a {kind}: strict decoding error: {texts}",
            kind = expected.kind,
            version = expected.version,
        ))
    })?;
    keep_reset_of_managers(call, &mut value);
    expected.settle(&mut value, &unknown)?;
    Ok(value)
}

/// Checks an object that a patch produced, removes unknown fields and fills in defaults. Errors are reported as
/// errors of the patch.
///
/// `shown` replaces the object in the error message.
pub(crate) fn patched(
    call: &Call<'_>,
    value: &mut Value,
    shown: Option<&Value>,
    mut problems: Vec<String>,
    validation: FieldValidation,
) -> Result<(), Failure> {
    let expected = Expected::of(call);
    let invalid = |value: &Value, why: String| {
        let error = FieldError::invalid("patch", shown.unwrap_or(value).to_string(), why);
        Status::invalid(&GroupKind::new("", ""), "", &[error])
    };
    if expected.custom {
        expected.check(value)?;
    } else if let Some(why) = validate::mistyped(expected.schema, value) {
        // The client did not send this object, so a mistyped field is reported as an error of the patch.
        return Err(invalid(value, why));
    } else {
        settle_type(value, expected.group, expected.version, expected.kind)?;
    }
    let unknown = decode::unknown_fields(expected.schema, value);
    problems.extend(strict_texts(&unknown, &[]));
    report(call, problems, validation, |texts| invalid(value, format!("strict decoding error: {texts}")))?;
    keep_reset_of_managers(call, value);
    expected.settle(value, &unknown)
}

/// [`patched`] for a patch that has left the stored `spec` as it is, so that only the rest is checked. Returns false,
/// and changes nothing, if there may be something to report.
pub(super) fn patched_beside_spec(call: &Call<'_>, value: &mut Value) -> Result<bool, Failure> {
    let Expected { schema, custom, kind, .. } = Expected::of(call);
    if value["kind"] != kind || value["apiVersion"] != *call.served.api_version {
        return Ok(false);
    }
    let Some(spec) = value.as_object_mut().and_then(|fields| fields.remove("spec")) else { return Ok(false) };
    let is_well_typed = match custom {
        true => validate::well_typed_metadata(value).is_ok(),
        false => validate::mistyped(schema, value).is_none(),
    };
    if !is_well_typed || !decode::unknown_fields(schema, value).is_empty() {
        value["spec"] = spec;
        return Ok(false);
    }
    settle_beside_spec(schema, custom, value, spec).map(|()| true)
}

/// In a change of a built-in object, `managedFields: []` resets the owners as `[{}]` does. Decoding drops an empty list.
fn keep_reset_of_managers(call: &Call<'_>, value: &mut Value) {
    let info = &call.ctx.info;
    if !call.served.resource.custom
        && info.verb != "create"
        && info.subresource.is_empty()
        && let Some(Value::Array(entries)) =
            value.get_mut("metadata").and_then(|it| it.get_mut("managedFields"))
        && entries.is_empty()
    {
        entries.push(Value::Object(Map::new()));
    }
}

/// Sets a missing `apiVersion` and `kind`; 400 if they are not those of the path.
pub(crate) fn settle_type(value: &mut Value, group: &str, version: &str, kind: &str) -> Result<(), Failure> {
    let Some(map) = value.as_object_mut() else {
        return Err(Status::bad_request(format!(
            "the object provided is unrecognized (must be of type {kind})"
        )));
    };
    let expected = GroupVersion::new(group, version).to_string();
    let text = |name: &str| map.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let (given_version, given_kind) = (text("apiVersion"), text("kind"));
    if !given_kind.is_empty() && given_kind != kind {
        let version = if given_version.is_empty() { &expected } else { &given_version };
        return Err(Status::bad_request(format!(
            "{given_kind} in version \"{version}\" cannot be handled as a {kind}: no kind \"{given_kind}\" is served here"
        )));
    }
    if !given_version.is_empty() && given_version != expected {
        return Err(Status::bad_request(format!(
            "the API version in the data ({given_version}) does not match the expected API version ({expected})"
        )));
    }
    map.insert("apiVersion".to_owned(), Value::from(expected));
    map.insert("kind".to_owned(), Value::from(kind));
    Ok(())
}

/// Handles field problems as the client's `fieldValidation` asks: ignores them, adds warnings, or fails.
pub(crate) fn report(
    call: &Call<'_>,
    problems: Vec<String>,
    validation: FieldValidation,
    failure: impl FnOnce(String) -> Failure,
) -> Result<(), Failure> {
    if problems.is_empty() {
        return Ok(());
    }
    match validation {
        FieldValidation::Ignore => Ok(()),
        FieldValidation::Warn => {
            problems.into_iter().for_each(|problem| call.ctx.warnings.add(problem));
            Ok(())
        }
        FieldValidation::Strict => Err(failure(problems.join(", "))),
    }
}

/// The beginning of a body for an error message: text if it looks like JSON, otherwise hexadecimal.
fn summary(body: &[u8]) -> String {
    const SHOWN: usize = 30;
    let head = body.get(..SHOWN).unwrap_or(body);
    let text = match body.first() {
        None => return "<empty>".to_owned(),
        Some(b'{') => String::from_utf8_lossy(head).into_owned(),
        Some(_) => HEXLOWER.encode(head),
    };
    if body.len() > SHOWN { format!("{text} ...") } else { text }
}
