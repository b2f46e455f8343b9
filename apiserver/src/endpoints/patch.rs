//! `PATCH`: applies a JSON patch, merge patch, strategic merge patch or server-side apply to the stored object.

use bytes::Bytes;
use litek8s_machinery::decode::strict_texts;
use litek8s_machinery::schema::Schema;
use litek8s_machinery::status::Status;
use litek8s_machinery::{apply, patch as machinery};
use serde_json::Value;

use super::create::match_namespace;
use super::input::{self, Coding, Raw};
use super::options::{FieldValidation, WriteOptions};
use super::update::{Proposal, change, match_name};
use super::write::Writing;
use super::{Call, status_metadata};
use crate::decoding::refine_applied;
use crate::response::{Failure, Response};

/// The most operations of a JSON patch.
const JSON_PATCH_MAX: usize = 10_000;

/// The type of a patch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// JSON Patch (RFC 6902).
    Json,
    /// JSON Merge Patch (RFC 7386).
    Merge,
    /// Strategic merge patch: merges lists by their merge keys. Built-in types only.
    Strategic,
    /// Server-side apply.
    Apply,
}

impl Kind {
    /// The patch type for the body's media type, or 415.
    pub(crate) fn of(call: &Call<'_>) -> Result<Self, Failure> {
        let custom = call.served.resource.custom;
        match input::media_type(call.headers).as_str() {
            "application/json-patch+json" => Ok(Self::Json),
            "application/merge-patch+json" => Ok(Self::Merge),
            "application/strategic-merge-patch+json" if !custom => Ok(Self::Strategic),
            "application/apply-patch+yaml" => Ok(Self::Apply),
            _ => {
                let mut accepted = vec!["application/json-patch+json", "application/merge-patch+json"];
                if !custom {
                    accepted.push("application/strategic-merge-patch+json");
                }
                accepted.push("application/apply-patch+yaml");
                Err(Status::unsupported_media_type(&accepted))
            }
        }
    }
}

/// Patches the object in the path. Server-side apply creates it if it does not exist.
pub(crate) async fn patch(call: &Call<'_>, body: &Bytes) -> Result<Response, Failure> {
    let kind = Kind::of(call)?;
    let options = WriteOptions::parse(&call.ctx.info.query, "PatchOptions", kind == Kind::Apply)?;
    let patch = Patch::read(kind, body, options.field_validation)?;
    let mut writing = Writing::new(call, options);
    if kind == Kind::Apply {
        writing.manager = writing.options.field_manager.clone();
        return apply_patch(call, &writing, patch).await;
    }
    writing.ignores_managers = patch.ignores_managers();
    let schema = call.served.resource.schema.get();
    let (validation, mut unused) = (writing.options.field_validation, Some(patch));
    let proposal = |current: Option<&Value>| {
        let current = current.ok_or_else(|| call.not_found())?;
        // An attempt consumes the patch. A second one is rare, and decodes it again.
        let patch = unused.take().map_or_else(|| Patch::read(kind, body, validation), Ok)?;
        let mut object = patch.change(call, schema, current, validation)?;
        match_namespace(&mut object, call.namespace())?;
        match_name(call, &object)?;
        Ok(Proposal { object, owned: false })
    };
    change(&writing, false, proposal).await?.answer(call)
}

async fn apply_patch(call: &Call<'_>, writing: &Writing<'_>, patch: Patch) -> Result<Response, Failure> {
    let Patch { mut value, problems, .. } = patch;
    let resource = &call.served.resource;
    input::settle_type(&mut value, &resource.group, &resource.version, &resource.kind)?;
    input::report(call, problems, writing.options.field_validation, |texts| {
        let why = format!("error converting YAML to JSON: yaml: unmarshal errors:\n  {texts}");
        Status::bad_request(format!("error strict decoding YAML: {why}"))
    })?;
    match_name(call, &value)?;
    let namespace = call.namespace();
    match_namespace(&mut value, namespace)?;
    if writing.subresource() == "status" {
        status_metadata::remove(resource, &mut value);
    }
    let schema = resource.schema.get();
    let proposal = |current: Option<&Value>| {
        let force = writing.options.force == Some(true);
        let mut object = apply::apply(schema, current, &value, &writing.writer(), force)?;
        refine_applied(resource, &mut object)?;
        Ok(Proposal { object, owned: true })
    };
    let create = writing.subresource().is_empty();
    change(writing, create, proposal).await?.answer(call)
}

/// A decoded patch, with warnings or errors about duplicate fields.
#[derive(Clone)]
pub(super) struct Patch {
    kind: Kind,
    pub(super) value: Value,
    problems: Vec<String>,
}

impl Patch {
    /// Decodes the body of a patch of type `kind`.
    pub(super) fn read(kind: Kind, body: &Bytes, validation: FieldValidation) -> Result<Self, Failure> {
        let coding = if kind == Kind::Apply { Coding::Yaml } else { Coding::Json };
        let Raw { value, duplicates } = input::raw(coding, body)
            .map_err(|error| Status::bad_request(format!("error decoding patch: {error}")))?;
        match (kind, &value) {
            (Kind::Json, Value::Array(operations)) if operations.len() > JSON_PATCH_MAX => {
                let count = operations.len();
                return Err(Status::request_entity_too_large(format!(
                    "The allowed maximum operations in a JSON patch is {JSON_PATCH_MAX}, got {count}"
                )));
            }
            (Kind::Json, Value::Array(_))
            | (Kind::Merge | Kind::Strategic | Kind::Apply, Value::Object(_)) => {}
            _ => return Err(Status::bad_request("error decoding patch: the body has the wrong JSON type")),
        }
        let line =
            (kind == Kind::Apply && !duplicates.is_empty()).then(|| input::yaml_duplicate(body)).flatten();
        let mut problems = line.map_or_else(|| strict_texts(&[], &duplicates), |line| vec![line]);
        if validation == FieldValidation::Ignore {
            problems.clear();
        }
        if kind == Kind::Json {
            problems.iter_mut().for_each(|problem| *problem = format!("json patch {problem}"));
        }
        Ok(Self { kind, value, problems })
    }

    /// Whether it merges, and names `managedFields` neither as a field nor in a directive.
    fn ignores_managers(&self) -> bool {
        let mut metadata = self.value["metadata"].as_object().into_iter().flatten();
        matches!(self.kind, Kind::Merge | Kind::Strategic)
            && !metadata.any(|(name, _)| name.ends_with("managedFields"))
    }

    /// Whether it merges only into `metadata` and `status`, as the patches of kubelets and controllers do.
    fn ignores_spec(&self) -> bool {
        let mut fields = self.value.as_object().into_iter().flatten();
        self.ignores_managers() && fields.all(|(name, _)| name == "metadata" || name == "status")
    }

    /// Applies the patch to an object and checks the result like a request body. Not for server-side apply.
    pub(super) fn change(
        self,
        call: &Call<'_>,
        schema: &Schema,
        current: &Value,
        validation: FieldValidation,
    ) -> Result<Value, Failure> {
        let is_stored_kind = matches!(call.ctx.info.subresource.as_str(), "" | "status");
        let keeps_spec = is_stored_kind && self.problems.is_empty() && self.ignores_spec();
        let (mut object, shown) = match self.kind {
            Kind::Json => (machinery::json(current, &self.value)?, None),
            Kind::Merge | Kind::Apply => (machinery::merge_owned(current, self.value)?, None),
            Kind::Strategic => (machinery::strategic(schema, current, &self.value)?, Some(&self.value)),
        };
        if !(keeps_spec && input::patched_beside_spec(call, &mut object)?) {
            input::patched(call, &mut object, shown, self.problems, validation)?;
        }
        Ok(object)
    }
}
