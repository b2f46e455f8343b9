//! Objects of built-in kinds that were stored before a rule existed. They can be changed elsewhere and deleted, and
//! their controllers go on making pods of them. Custom resources have [`super::ratchet`].

use litek8s_machinery::field::FieldError;
use litek8s_machinery::gvk::GroupVersionKind;
use litek8s_machinery::object::metadata;
use litek8s_machinery::resource::{Resource, find_kind};
use litek8s_machinery::{defaults, validate};
use litek8s_store::{GroupResource, Object, ObjectKey};
use serde_json::Value;

use crate::api::registry::Served;
use crate::api::strategy::WriteContext;
use crate::decoding;

/// The subresources whose rules are about the object. Those of the others are about the request, and none is excused.
const OF_THE_OBJECT: [&str; 5] = ["", "status", "scale", "finalize", "approval"];

/// Drops the errors that a write only takes over from what is stored.
pub(super) fn excuse(
    served: &Served,
    cx: &WriteContext<'_>,
    (object, old): (&Value, Option<&Value>),
    errors: &mut Vec<FieldError>,
) {
    if let Some(old) = old {
        let mut stored = validate::object(&served.resource, old, Some(old));
        if OF_THE_OBJECT.contains(&cx.subresource) {
            stored.extend(served.strategy.validate(cx, old, Some(old)));
        }
        validate::drop_stored(errors, &stored, object, old);
    } else if let Some(account) = cx.user.name.strip_prefix("system:serviceaccount:kube-system:")
        && account.ends_with("-controller")
    {
        validate::drop_inherited(errors, &of_maker(cx, object).unwrap_or_default());
    }
}

/// The errors of the workload whose template a new object is made of.
fn of_maker(cx: &WriteContext<'_>, object: &Value) -> Option<Vec<FieldError>> {
    if *cx.resource.kind == *"PersistentVolumeClaim" {
        // A StatefulSet does not own its claims, which are called TEMPLATE-SET-ORDINAL.
        let resource = find_kind(&GroupVersionKind::new("apps", "v1", "StatefulSet"))?;
        let (stem, _) = metadata::text(object, "name").rsplit_once('-')?;
        let sets = stored_as(resource);
        let sets = cx.view.list(&sets, Some(cx.namespace)).filter(|set| stem.ends_with(&*set.key.name));
        return Some(sets.filter_map(|set| errors_of(resource, set)).flatten().collect());
    }
    let owners = metadata::field(object, "ownerReferences")?.as_array()?;
    let owner = owners.iter().find(|owner| owner["controller"] == true)?;
    let resource = find_kind(&GroupVersionKind::of(owner)?)?;
    let stored = cx.view.get(&ObjectKey::new(stored_as(resource), cx.namespace, owner["name"].as_str()?))?;
    errors_of(resource, stored).filter(|_| owner["uid"] == *stored.meta.uid)
}

fn stored_as(resource: &Resource) -> GroupResource {
    GroupResource::new(&resource.group, &resource.plural)
}

fn errors_of(resource: &Resource, stored: &Object) -> Option<Vec<FieldError>> {
    let mut value: Value = decoding::stored(stored).ok()?;
    defaults::apply(resource.schema.get(), &mut value);
    Some(validate::object(resource, &value, Some(&value)))
}

#[cfg(test)]
mod tests;
