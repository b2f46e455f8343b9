//! `PUT`, and the steps that all changes to existing objects share: preconditions, subresource separation, admission,
//! validation, quota, and the write itself.

use std::sync::Arc;

use bytes::Bytes;
use litek8s_machinery::apply::{DetachedManagers, update_managed};
use litek8s_machinery::defaults;
use litek8s_machinery::field::FieldError;
use litek8s_machinery::gvk::GroupKind;
use litek8s_machinery::status::Status;
use litek8s_store::{Command, Object, Outcome, Precondition, Rejection, View};
use serde_json::Value;

use super::create::{create_object, match_namespace, unversioned};
use super::generation::{desired_differs, is_no_op, same_managers};
use super::options::WriteOptions;
use super::write::{Writing, Written, rejected};
use super::{Call, input, metadata, status_metadata};
use crate::admission::{self, Operation};
use crate::api::strategy::Change;
use crate::authorization::Attributes;
use crate::object_meta;
use crate::response::{Failure, Response};

/// How often a change is attempted while others write the object. kube-apiserver goes on until the request times out,
/// and on a line of 500 ms these last as long.
const ATTEMPTS: usize = 128;

/// Replaces the object in the path by the one in the body.
pub(crate) async fn update(call: &Call<'_>, body: &Bytes) -> Result<Response, Failure> {
    let options = WriteOptions::parse(&call.ctx.info.query, "UpdateOptions", false)?;
    let mut object = input::object(call, body, options.field_validation)?;
    match_namespace(&mut object, call.namespace())?;
    match_name(call, &object)?;
    let writing = Writing::new(call, options);
    let create = call.served.resource.creates_on_update && writing.subresource().is_empty();
    let proposal = |_: Option<&Value>| Ok(Proposal { object: object.clone(), owned: false });
    change(&writing, create, proposal).await?.answer(call)
}

/// The proposed new state of an object.
pub(crate) struct Proposal {
    /// The object. Its resourceVersion and uid are preconditions.
    pub(crate) object: Value,
    /// Whether its `managedFields` are already up to date.
    pub(crate) owned: bool,
}

/// Changes the object in the path to what `propose` returns for its current state. Retries when another write changes
/// the object concurrently.
///
/// `create` says whether a missing object is created from `propose(None)`.
pub(crate) async fn change(
    writing: &Writing<'_>,
    create: bool,
    mut propose: impl FnMut(Option<&Value>) -> Result<Proposal, Failure>,
) -> Result<Written, Failure> {
    let call = writing.call;
    let key = call.served.object_key(call.namespace(), call.name());
    for attempt in 0..ATTEMPTS {
        let view = call.view_for(attempt).await?;
        let Some(current) = view.get(&key) else {
            if !create {
                return Err(call.not_found());
            }
            let Proposal { object, owned } = propose(None)?;
            check_uid(call, &object, "")?;
            // The request was authorized as an update or patch; creating needs its own permission.
            let wanted = Attributes { verb: "create", ..Attributes::from(&call.ctx.info) };
            call.api.authorizer.demand(&call.ctx.user, &wanted, &view)?;
            match Box::pin(create_object(writing, || Ok(unversioned(&object)), owned)).await {
                Err(status) if status.reason == litek8s_machinery::status::Reason::AlreadyExists => continue,
                other => return other,
            }
        };
        let detaches =
            writing.ignores_managers && writing.may_detach_managers(&view, Operation::Update, call.name());
        let (old, managers) = detaches.then(|| call.served.split(current)).flatten().unzip();
        let mut old = old.map_or_else(|| call.served.value(current), Ok)?;
        if !call.served.resource.custom {
            // A default that is younger than the object is no change of it. Custom objects get theirs whenever they are read.
            defaults::apply(call.served.resource.schema.get(), &mut old);
        }
        let proposal = propose(Some(&old))?;
        match once(writing, &view, current, old, managers.as_ref(), proposal).await? {
            Some(written) => return Ok(written),
            None => continue,
        }
    }
    Err(Status::modified(&call.group_resource(), call.name()))
}

/// One attempt; `None` if another write changed the object concurrently. With `old_managers`, neither the old object nor the
/// proposal has `managedFields`.
async fn once(
    writing: &Writing<'_>,
    view: &View,
    current: &Arc<Object>,
    old_object: Value,
    old_managers: Option<&DetachedManagers>,
    proposal: Proposal,
) -> Result<Option<Written>, Failure> {
    let call = writing.call;
    let (served, old) = (&call.served, &old_object);
    let Proposal { object: mut new, owned } = proposal;
    check_preconditions(call, &new, current)?;
    if writing.subresource().is_empty() {
        check_deletion_fields(call, &new, old)?;
    }
    keep_system_fields(&mut new, old);
    separate_subresources(writing, &mut new, old);
    object_meta::drop_duplicate_owners(&mut new, &call.ctx.warnings);
    let (schema, writer) = (served.resource.schema.get(), writing.writer());
    let updated = old_managers.filter(|_| !owned).map(|it| it.updated(schema, old, &new, &writer));
    let managers = updated.as_ref().or(old_managers);
    if !owned && managers.is_none() {
        update_managed(schema, Some(old), &mut new, &writer);
    }
    let cx = writing.context(view);
    let options = writing.options_object();
    let attributes = admission::Attributes {
        cx: &cx.for_admission(),
        served: &served.for_admission(),
        operation: Operation::Update,
        name: call.name(),
        old: Some(old),
        options: &options,
    };
    if admission::mutate(&attributes, &mut new).await? {
        keep_system_fields(&mut new, old);
        separate_subresources(writing, &mut new, old);
    }
    served.strategy.prepare_update(&cx, &mut new, old)?;
    // Binding a pod to a node does not increment its generation, as upstream.
    let counts = served.resource.counts_generation && writing.subresource() != "binding";
    if counts && desired_differs(old, &new, served.resource.has_status) {
        let next = current.meta.generation.max(0) + 1;
        metadata::set(&mut new, "generation", Some(Value::from(next)));
    }
    writing.validate(&cx, &new, Some(old))?;
    served.strategy.authorize(&cx, &new, Some(old))?;
    admission::validate(&attributes, Some(&new)).await?;
    let precondition =
        Precondition { uid: Some(current.meta.uid.as_str().into()), revision: Some(current.revision) };
    let ends = ends_with_this(writing, &new, old);
    let keeps_managers = || old_managers.zip(managers).is_none_or(|(old, new)| same_managers(old, new));
    if !ends && is_no_op(old, &new) && keeps_managers() && served.is_stored_as(current, old)? {
        return Ok(Some(Written::Stored { object: current.clone(), created: false }));
    }
    let counted = !ends && matches!(writing.subresource(), "" | "resize");
    let _turn = if counted { admission::enter(&cx.for_admission()).await } else { None };
    let charges = if counted {
        let now = call.api.replica.view();
        admission::quota::charge(&call.api.admission, &now, &**served, call.namespace(), &new, Some(old))?
    } else {
        Vec::new()
    };
    if writing.options.dry_run {
        writing.check_size(new.to_string().len(), current.json.len())?;
        return Ok(Some(Written::Shown { value: new, created: false }));
    }
    let key = current.key.clone();
    let command = if ends {
        managers.iter().for_each(|managers| managers.attach(&mut new));
        Command::Delete { key, precondition }
    } else {
        let claims = served.strategy.claims(&new);
        let object = served.stored_with(&mut new, managers)?;
        writing.check_size(object.len(), current.json.len())?;
        Command::Update { key, object, precondition, claims }
    };
    // After the wait another thread may go on, for which freeing the trees costs more.
    drop(old_object);
    if !ends && !served.strategy.needs_after_write() {
        new = Value::Null;
    }
    match writing.propose_charged(charges, command).await? {
        Outcome::Rejected(
            Rejection::RevisionMismatch { .. } | Rejection::UidMismatch { .. } | Rejection::NotFound,
        ) => Ok(None),
        // Another object got the claimed allocation (e.g. an address or port) first: allocate again.
        Outcome::Rejected(Rejection::Claimed { .. }) => Ok(None),
        Outcome::Rejected(other) => Err(rejected(call, call.name(), &other)),
        Outcome::Deleted(_) => {
            writing.after(Change::Deleted(&new));
            Ok(Some(Written::Shown { value: new, created: false }))
        }
        Outcome::Created(_) | Outcome::Batch(_) => {
            Err(Status::internal("the store answered an update with something else"))
        }
        Outcome::Updated(object) => {
            served.mark_written(&object);
            if served.strategy.needs_after_write() {
                writing.after(Change::Stored(&new));
            }
            Ok(Some(Written::Stored { object, created: false }))
        }
    }
}

/// 409 if the object's uid or resourceVersion is not the one in the request.
fn check_preconditions(call: &Call<'_>, new: &Value, current: &Object) -> Result<(), Failure> {
    check_uid(call, new, &current.meta.uid)?;
    let given = metadata::text(new, "resourceVersion");
    if matches!(given, "" | "0") {
        if call.served.resource.unconditional_update {
            return Ok(());
        }
        let error = FieldError::invalid("metadata.resourceVersion", 0, "must be specified for an update");
        let resource = &call.served.resource;
        // Upstream names the resource here instead of the kind.
        let gk = GroupKind::new(resource.group.clone(), resource.plural.clone());
        return Err(Status::invalid(&gk, call.name(), &[error]));
    }
    if given.parse() != Ok(current.revision) {
        return Err(Status::modified(&call.group_resource(), call.name()));
    }
    Ok(())
}

fn check_uid(call: &Call<'_>, new: &Value, current: &str) -> Result<(), Failure> {
    let given = metadata::text(new, "uid");
    if given.is_empty() || given == current {
        return Ok(());
    }
    let why = if current.is_empty() {
        format!("uid mismatch: the provided object specified uid {given}, and no existing object was found")
    } else {
        format!("Precondition failed: UID in precondition: {given}, UID in object meta: {current}")
    };
    Err(Status::conflict(&call.group_resource(), call.name(), why))
}

/// Checks that the name in the body is the one in the path.
pub(crate) fn match_name(call: &Call<'_>, object: &Value) -> Result<(), Failure> {
    let given = metadata::text(object, "name");
    if given == call.name() {
        return Ok(());
    }
    if given.is_empty() {
        let name = call.name();
        return Err(Status::bad_request(format!(
            "the name of the object ({name} based on URL) was undeterminable: name must be provided"
        )));
    }
    let message =
        format!("the name of the object ({given}) does not match the name on the URL ({})", call.name());
    Err(Status::bad_request(message))
}

/// 422 if an update starts a deletion or changes its grace period. Only a delete does that.
fn check_deletion_fields(call: &Call<'_>, new: &Value, old: &Value) -> Result<(), Failure> {
    let changed = |field: &str| {
        let given =
            metadata::field(new, field).filter(|given| Some(*given) != metadata::field(old, field))?;
        Some(FieldError::invalid(format!("metadata.{field}"), given.clone(), "field is immutable"))
    };
    let started = changed("deletionTimestamp").filter(|_| !metadata::is_deleting(old));
    let errors: Vec<FieldError> = started.into_iter().chain(changed("deletionGracePeriodSeconds")).collect();
    if errors.is_empty() {
        return Ok(());
    }
    Err(Status::invalid(&call.served.resource.group_kind(), call.name(), &errors))
}

/// Restores the metadata fields that no client can change.
fn keep_system_fields(new: &mut Value, old: &Value) {
    const FIXED: [&str; 7] = [
        "uid",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "generation",
        "namespace",
        "name",
    ];
    for field in FIXED {
        let kept = metadata::field(old, field);
        if kept.is_none() || kept != metadata::field(new, field) {
            metadata::set(new, field, kept.cloned());
        }
    }
    metadata::set(new, "selfLink", None);
    metadata::set(new, "resourceVersion", metadata::field(old, "resourceVersion").cloned());
}

/// Restores everything in `new` that this subresource, or the main resource, may not write.
fn separate_subresources(writing: &Writing<'_>, new: &mut Value, old: &Value) {
    let resource = &writing.call.served.resource;
    match writing.subresource() {
        "" if resource.has_status => restore(new, old, "status"),
        "status" => {
            let is_kept = |name: &str| name != "status" && name != "metadata";
            if let Some(fields) = new.as_object_mut() {
                fields.retain(|name, _| !is_kept(name) || old.get(name).is_some());
            }
            for (name, _) in old.as_object().into_iter().flatten().filter(|(name, _)| is_kept(name)) {
                restore(new, old, name);
            }
            status_metadata::reset(resource, new, old);
        }
        "finalize" => {
            let finalizers = new.get("spec").and_then(|s| s.get("finalizers")).cloned();
            let mut kept = old.clone();
            metadata::set(&mut kept, "managedFields", metadata::field(new, "managedFields").cloned());
            put(metadata::object(&mut kept, "spec"), "finalizers", finalizers);
            *new = kept;
        }
        _ => {}
    }
}

/// Gives a field of `new` its value in `old`. Mostly it has that already, and comparing is cheaper than copying.
fn restore(new: &mut Value, old: &Value, field: &str) {
    if new.get(field) != old.get(field) {
        put(new, field, old.get(field).cloned());
    }
}

fn put(object: &mut Value, field: &str, value: Option<Value>) {
    if let Some(map) = object.as_object_mut() {
        match value {
            Some(value) => map.insert(field.to_owned(), value),
            None => map.remove(field),
        };
    }
}

/// Whether the update removes the last finalizer of a deleted object, which is then removed from the store.
fn ends_with_this(writing: &Writing<'_>, new: &Value, old: &Value) -> bool {
    metadata::is_deleting(old)
        && metadata::finalizers(new).is_empty()
        && metadata::grace_period(old).unwrap_or(0) == 0
        && !writing.call.served.strategy.held(new)
}
