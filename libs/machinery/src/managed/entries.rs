//! The list `metadata.managedFields`: parsing it, writing it in kube-apiserver's order, and the limit on update
//! managers.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::FieldSet;

/// The most managers with the operation `Update`. When there are more, the oldest are merged into one.
pub(crate) const MAX_UPDATE_MANAGERS: usize = 10;
const MERGED_MANAGER: &str = "ancient-changes";

/// Why `managedFields` could not be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EntryError(pub String);

/// The kind of write that a manager made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Server-side apply: fields it stops naming are removed.
    Apply,
    /// Any other write.
    Update,
}

impl Operation {
    fn text(self) -> &'static str {
        match self {
            Operation::Apply => "Apply",
            Operation::Update => "Update",
        }
    }
}

/// The identity of a manager. Appliers have no API version here, so that each has one entry whatever version it applied
/// last.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct OwnerId {
    /// The field manager's name.
    pub manager: String,
    /// The kind of write.
    pub operation: Operation,
    /// The API version of the writes; empty for appliers.
    pub api_version: String,
    /// The subresource written through; empty for the object itself.
    pub subresource: String,
}

impl OwnerId {
    /// The owner of the entry at `index` of `managedFields`. Checks all of the entry but its fields.
    pub(crate) fn of_entry(entry: &Value, index: usize) -> Result<Self, EntryError> {
        let text = |name: &str| entry[name].as_str().unwrap_or_default();
        let operation = match text("operation") {
            "Apply" => Operation::Apply,
            "Update" => Operation::Update,
            _ => return Err(EntryError("operation must be `Apply` or `Update`".to_owned())),
        };
        let api_version = text("apiVersion");
        if api_version.is_empty() {
            return Err(EntryError("apiVersion must not be empty".to_owned()));
        }
        match text("fieldsType") {
            "FieldsV1" => {}
            "" => return Err(EntryError(format!("missing fieldsType in managed fields entry {index}"))),
            other => {
                return Err(EntryError(format!(
                    "invalid fieldsType {other:?} in managed fields entry {index}"
                )));
            }
        }
        Ok(Self {
            manager: text("manager").to_owned(),
            operation,
            api_version: if operation == Operation::Apply { "" } else { api_version }.to_owned(),
            subresource: text("subresource").to_owned(),
        })
    }

    /// Its entry of `managedFields`.
    pub(crate) fn entry(&self, api_version: &str, time: Option<&str>, fields: Value) -> Value {
        let mut entry = Map::new();
        entry.insert("manager".to_owned(), json!(self.manager));
        entry.insert("operation".to_owned(), json!(self.operation.text()));
        entry.insert("apiVersion".to_owned(), json!(api_version));
        if let Some(time) = time {
            entry.insert("time".to_owned(), json!(time));
        }
        entry.insert("fieldsType".to_owned(), json!("FieldsV1"));
        entry.insert("fieldsV1".to_owned(), fields);
        if !self.subresource.is_empty() {
            entry.insert("subresource".to_owned(), json!(self.subresource));
        }
        Value::Object(entry)
    }

    /// The owner as messages of conflicts name it.
    pub fn text(&self) -> String {
        let mut text = format!("{:?}", self.manager);
        if !self.subresource.is_empty() {
            text = format!("{text} with subresource {:?}", self.subresource);
        }
        match self.operation {
            Operation::Update => format!("{text} using {}", self.api_version),
            Operation::Apply => text,
        }
    }
}

/// What one manager owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Owned {
    /// The fields.
    pub fields: FieldSet,
    /// The API version that the paths of `fields` belong to.
    pub api_version: String,
    /// The time of the last write in RFC 3339, to the second; absent in entries written without it.
    pub time: Option<String>,
}

/// All managers of one object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Managers {
    /// What each manager owns.
    pub owners: BTreeMap<OwnerId, Owned>,
}

impl Managers {
    /// Parses `metadata.managedFields`. An absent or empty list gives no managers.
    pub fn decode(list: Option<&Value>) -> Result<Self, EntryError> {
        let mut managers = Managers::default();
        for (index, entry) in list.and_then(Value::as_array).into_iter().flatten().enumerate() {
            let text = |name: &str| entry.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
            let id = OwnerId::of_entry(entry, index)?;
            let fields = match entry.get("fieldsV1") {
                None | Some(Value::Null) => FieldSet::default(),
                Some(fields) => FieldSet::from_json(fields)?,
            };
            let time = Some(text("time")).filter(|t| !t.is_empty());
            managers.owners.insert(id, Owned { fields, api_version: text("apiVersion"), time });
        }
        Ok(managers)
    }

    /// The list for `metadata.managedFields`; `None` when no manager owns anything.
    ///
    /// Appliers come first. The further order is by time, name, version and subresource.
    pub fn encode(&self) -> Option<Value> {
        self.encode_beside(Vec::new())
    }

    /// Like [`Managers::encode`], together with the `entries` of other managers.
    pub(crate) fn encode_beside(&self, mut entries: Vec<Value>) -> Option<Value> {
        fn key(entry: &Value) -> [Option<&str>; 5] {
            ["operation", "time", "manager", "apiVersion", "subresource"].map(|name| entry[name].as_str())
        }
        entries.extend(
            self.owners.iter().map(|(id, owned)| {
                id.entry(&owned.api_version, owned.time.as_deref(), owned.fields.to_json())
            }),
        );
        entries.sort_by(|a, b| key(a).cmp(&key(b)));
        (!entries.is_empty()).then_some(Value::Array(entries))
    }

    /// Removes managers that own nothing.
    pub fn drop_empty(&mut self) {
        self.owners.retain(|_, owned| !owned.fields.is_empty());
    }

    /// Merges the oldest `Update` managers of the same API version into `ancient-changes`, until at most ten remain.
    pub fn cap_updates(&mut self) {
        let mut updaters: Vec<OwnerId> =
            self.owners.keys().filter(|id| id.operation == Operation::Update).cloned().collect();
        let mut count = updaters.len();
        if count <= MAX_UPDATE_MANAGERS {
            return;
        }
        updaters.sort_by_key(|id| (self.owners.get(id).and_then(|o| o.time.clone()), id.clone()));
        let mut first_of_version: BTreeMap<String, OwnerId> = BTreeMap::new();
        for id in updaters {
            if count <= MAX_UPDATE_MANAGERS {
                return;
            }
            let version = id.api_version.clone();
            let Some(first) = first_of_version.get(&version).cloned() else {
                first_of_version.insert(version, id);
                continue;
            };
            let bucket = OwnerId {
                manager: MERGED_MANAGER.to_owned(),
                operation: Operation::Update,
                api_version: version,
                subresource: String::new(),
            };
            if !self.owners.contains_key(&bucket)
                && let Some(oldest) = self.owners.remove(&first)
            {
                self.owners.insert(bucket.clone(), oldest);
            }
            if id == bucket {
                continue;
            }
            if let Some(merged) = self.owners.remove(&id)
                && let Some(owned) = self.owners.get_mut(&bucket)
            {
                owned.fields = owned.fields.union(&merged.fields);
                owned.time = merged.time;
                count -= 1;
            }
        }
    }
}

/// Whether a write asks to reset all ownership: `managedFields: []` or `[{}]`.
pub(crate) fn is_reset(list: Option<&Value>) -> bool {
    let Some(Value::Array(entries)) = list else { return false };
    match entries.as_slice() {
        [] => true,
        [Value::Object(only)] => only.values().all(|v| v.is_null() || v.as_str() == Some("")),
        _ => false,
    }
}
