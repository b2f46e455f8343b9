//! An object that waits for its check, and where it is from. Pure.

use litek8s_manifests::{Object, shorten};

/// More than a valid kind, namespace and name have together.
const MAX_SUBJECT_BYTES: usize = 400;

pub(crate) struct Item {
    pub(crate) kind: String,
    /// As text, an object takes a tenth of the memory.
    json: Box<str>,
    pub(crate) subject: String,
    pub(crate) application: Option<String>,
    /// Whether patches or values that may change it were not read.
    pub(crate) is_partial: bool,
    /// Whether Helm or Argo CD applies it, which let a server drop unknown fields.
    pub(crate) is_lenient: bool,
    /// Whether it names other objects, which are items too.
    pub(crate) is_deployer: bool,
}

impl Item {
    pub(crate) fn new(object: &Object) -> Self {
        Self {
            kind: object.kind.kind.clone(),
            json: object.content.to_string().into(),
            subject: subject(object),
            application: None,
            is_partial: false,
            is_lenient: false,
            is_deployer: false,
        }
    }

    pub(crate) fn object(&self) -> anyhow::Result<Object> {
        litek8s_manifests::object(serde_json::from_str(&self.json)?)
    }

    /// About how many bytes of memory it takes.
    pub(crate) fn footprint(&self) -> usize {
        let application = self.application.as_ref().map_or(0, String::len);
        size_of::<Self>() + self.kind.len() + self.json.len() + self.subject.len() + application
    }
}

/// `KIND NAMESPACE/NAME`.
pub(crate) fn subject(object: &Object) -> String {
    let namespace = object.namespace().map(|name| format!("{name}/")).unwrap_or_default();
    shorten(&format!("{} {namespace}{}", object.kind.kind, object.name), MAX_SUBJECT_BYTES)
}
