//! Keeps the objects that a restore replaces, in a private file on this computer. A Secret among them may hold the only
//! key to a volume's previous data.

use anyhow::{Context, Result};
use k8s_openapi::jiff::Timestamp;
use litek8s_daemon::{files, outln, platform};
use serde_json::{Value, json};

/// Writes the objects as a List that kubectl accepts, to a file whose name begins with `name`, and says where `what` is.
pub(super) fn save<'a>(name: &str, what: &str, objects: impl Iterator<Item = &'a Value>) -> Result<()> {
    let items = Vec::from_iter(objects.map(without_version));
    if items.is_empty() {
        return Ok(());
    }
    let list = serde_json::to_vec_pretty(&json!({"apiVersion": "v1", "kind": "List", "items": items}))?;
    let directory = platform::state_directory()?.join("replaced");
    let path = directory.join(format!("{name}-{}.json", Timestamp::now().strftime("%Y%m%dT%H%M%S%.3fZ")));
    files::private_directory(&directory).and_then(|()| files::write_private(&path, &list)).with_context(
        || {
            format!(
                "failed to save the objects that would be replaced in {}; nothing was changed",
                path.display()
            )
        },
    )?;
    outln!("The {what} are saved in {}", path.display());
    Ok(())
}

/// The server would refuse the object's old resourceVersion.
fn without_version(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|field, _| !["resourceVersion", "managedFields"].contains(&field.as_str()));
    }
    object
}
