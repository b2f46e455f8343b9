//! A class' `pathPattern`: those actions of a Go template that insert one field.

use std::path::Path;

use litek8s_protocol::local_path::provisioned_for;

use crate::storage::Claim;

/// The path below the folder that a pattern gives to a claim's volume.
pub(super) fn expand(pattern: &str, volume: &str, claim: &Claim) -> Result<String, String> {
    let (mut path, mut rest) = (String::new(), pattern);
    while let Some((text, after)) = rest.split_once("{{") {
        let (action, after) =
            after.split_once("}}").ok_or("the StorageClass's pathPattern is missing a closing }}")?;
        path += if action.starts_with('-') { text.trim_end() } else { text };
        path += field(action.trim_matches('-').trim(), volume, claim)?;
        rest = if action.ends_with('-') { after.trim_start() } else { after };
    }
    path += rest;
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    // The folder's own names: the trash, and the entries of volumes.
    let is_reserved = |first: &&str| {
        first.starts_with('.')
            || provisioned_for(Path::new(first)).is_some_and(|it| it != volume || parts.len() > 1)
    };
    if parts.first().is_none_or(is_reserved) || parts.contains(&"..") || path.contains(char::is_control) {
        return Err(format!(
            "the StorageClass's pathPattern expands to {path:?}, which is not a valid path for a volume"
        ));
    }
    Ok(parts.join("/"))
}

/// Whether the `path` that a pattern gives cannot be a directory of another namespace: the claim's namespace follows the
/// pattern's fixed directories, or the path has the claim's UID, which nobody chooses.
pub(super) fn is_confined(pattern: &str, path: &str, claim: &Claim) -> bool {
    let fixed = pattern.split("{{").next().and_then(|text| text.rsplit_once('/')).unwrap_or_default().0;
    let depth = fixed.split('/').filter(|part| !matches!(*part, "" | ".")).count();
    let reference = &claim.reference;
    path.split('/').nth(depth) == Some(&*reference.key.namespace) || path.contains(reference.uid.as_str())
}

fn field<'a>(action: &str, volume: &'a str, claim: &'a Claim) -> Result<&'a str, String> {
    let (object, key) = match action.split_whitespace().collect::<Vec<_>>()[..] {
        ["index", object, key] => (object, key.trim_matches(['"', '`'])),
        _ => action.rsplit_once('.').unwrap_or_default(),
    };
    let reference = &claim.reference;
    let value = match (object, key) {
        ("", "PVName") => Some(volume),
        (".PVC", "Name") => Some(&*reference.key.name),
        (".PVC", "Namespace") => Some(&*reference.key.namespace),
        (".PVC", "UID") => Some(reference.uid.as_str()),
        (".PVC.Labels", key) => claim.labels.get(key).map(String::as_str),
        (".PVC.Annotations", key) => claim.annotations.get(key).map(String::as_str),
        _ => {
            return Err(format!(
                "the StorageClass's pathPattern contains {action:?}, which is not supported"
            ));
        }
    };
    value
        .filter(|it| !it.is_empty())
        .ok_or_else(|| format!("the StorageClass's pathPattern uses {action}, which this PVC does not have"))
}
