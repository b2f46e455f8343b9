//! The `authorizer` variable of admission CEL expressions: builds an authorization check step by step and runs it,
//! e.g. `authorizer.group('apps').resource('deployments').check('create').allowed()`.

use std::fmt;
use std::sync::Arc;

use kube_cel::cel::extractors::This;
use kube_cel::cel::objects::Opaque;
use kube_cel::cel::{Context, ExecutionError, Value};

/// The names of the functions of this CEL library. Validation rules of CustomResourceDefinitions have no `authorizer`
/// variable, so these functions do not exist there.
pub(crate) const FUNCTIONS: [&str; 12] = [
    "path",
    "group",
    "resource",
    "subresource",
    "namespace",
    "name",
    "serviceAccount",
    "check",
    "allowed",
    "errored",
    "error",
    "reason",
];

/// Decides the checks of one request's expressions.
pub trait Authorizer: Send + Sync {
    /// Whether `verb` is allowed on what `check` describes.
    fn authorize(&self, check: &Check, verb: &str) -> Decision;
}

/// An authorization check under construction (`Authorizer`, `PathCheck` and `ResourceCheck` upstream).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Check {
    /// Namespace and name of the ServiceAccount that is checked instead of the request's user.
    pub service_account: Option<(String, String)>,
    /// The path of a non-resource check, for which the fields below do not count.
    pub path: Option<String>,
    /// The API group.
    pub group: String,
    /// The plural resource name.
    pub resource: String,
    /// The subresource; empty for the resource itself.
    pub subresource: String,
    /// The namespace; empty for all of them.
    pub namespace: String,
    /// The object's name; empty for all objects.
    pub name: String,
}

impl Check {
    /// The check as a CEL value, which `authorizer` decides.
    pub fn into_value(self, authorizer: Arc<dyn Authorizer>) -> Value {
        Value::Opaque(Arc::new(CheckValue { authorizer, check: self }))
    }
}

/// The result of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// Whether it is allowed.
    pub allowed: bool,
    /// Why; may be empty.
    pub reason: String,
}

struct CheckValue {
    authorizer: Arc<dyn Authorizer>,
    check: Check,
}

impl fmt::Debug for CheckValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.check.fmt(f)
    }
}

impl PartialEq for CheckValue {
    fn eq(&self, other: &Self) -> bool {
        self.check == other.check
    }
}

impl Eq for CheckValue {}

impl Opaque for CheckValue {
    fn runtime_type_name(&self) -> &str {
        "kubernetes.authorization.Authorizer"
    }
}

impl Opaque for Decision {
    fn runtime_type_name(&self) -> &str {
        "kubernetes.authorization.Decision"
    }
}

type Result<T> = std::result::Result<T, ExecutionError>;

/// Registers the functions on authorizers and decisions.
pub(crate) fn register(context: &mut Context<'_>) {
    fn step(this: &Value, change: impl FnOnce(&mut Check)) -> Result<Value> {
        let CheckValue { authorizer, check } = find::<CheckValue>(this)?;
        let mut check = check.clone();
        change(&mut check);
        Ok(check.into_value(authorizer.clone()))
    }
    context.add_function("path", |This(this): This<Value>, text: Arc<String>| {
        step(&this, |check| check.path = Some(text.to_string()))
    });
    context.add_function("group", |This(this): This<Value>, text: Arc<String>| {
        step(&this, |check| check.group = text.to_string())
    });
    context.add_function("resource", |This(this): This<Value>, text: Arc<String>| {
        step(&this, |check| check.resource = text.to_string())
    });
    context.add_function("subresource", |This(this): This<Value>, text: Arc<String>| {
        step(&this, |check| check.subresource = text.to_string())
    });
    context.add_function("namespace", |This(this): This<Value>, text: Arc<String>| {
        step(&this, |check| check.namespace = text.to_string())
    });
    context.add_function("name", |This(this): This<Value>, text: Arc<String>| {
        step(&this, |check| check.name = text.to_string())
    });
    context.add_function(
        "serviceAccount",
        |This(this): This<Value>, namespace: Arc<String>, name: Arc<String>| {
            step(&this, |check| check.service_account = Some((namespace.to_string(), name.to_string())))
        },
    );
    context.add_function("check", |This(this): This<Value>, verb: Arc<String>| {
        let CheckValue { authorizer, check } = find::<CheckValue>(&this)?;
        Ok::<_, ExecutionError>(Value::Opaque(Arc::new(authorizer.authorize(check, &verb))))
    });
    context.add_function("allowed", |This(this): This<Value>| {
        find::<Decision>(&this).map(|decision| Value::Bool(decision.allowed))
    });
    context.add_function("reason", |This(this): This<Value>| {
        find::<Decision>(&this).map(|decision| Value::String(Arc::new(decision.reason.clone())))
    });
    context.add_function("errored", |This(this): This<Value>| {
        find::<Decision>(&this).map(|_| Value::Bool(false))
    });
    context.add_function("error", |This(this): This<Value>| {
        find::<Decision>(&this).map(|_| Value::String(Arc::default()))
    });
}

fn find<T: 'static>(value: &Value) -> Result<&T> {
    let found = if let Value::Opaque(opaque) = value { opaque.downcast_ref::<T>() } else { None };
    found.ok_or(ExecutionError::NoSuchOverload)
}
