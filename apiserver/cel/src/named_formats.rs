//! Kubernetes' `format` library. Names and labels are validated by the code that validates those of objects.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_cel::cel::extractors::This;
use kube_cel::cel::objects::Opaque;
use kube_cel::cel::{Context, ExecutionError, ResolveResult, Value};
use litek8s_machinery::resource::NameRule;
use litek8s_machinery::validate::{label_value_errors, name_errors, qualified_name_errors};

use crate::optionals::optional;
use crate::types::downcast;
use crate::{library, urls};

/// Returns the errors in a text.
type Validate = fn(&str) -> Vec<String>;

const FORMATS: [(&str, Validate); 13] = [
    ("dns1123Label", |text| name_errors(NameRule::Label, text, false)),
    ("dns1123LabelPrefix", |text| name_errors(NameRule::Label, text, true)),
    ("dns1123Subdomain", |text| name_errors(NameRule::Subdomain, text, false)),
    ("dns1123SubdomainPrefix", |text| name_errors(NameRule::Subdomain, text, true)),
    ("dns1035Label", |text| name_errors(NameRule::Dns1035, text, false)),
    ("dns1035LabelPrefix", |text| name_errors(NameRule::Dns1035, text, true)),
    ("qualifiedName", qualified_name_errors),
    ("labelValue", label_value_errors),
    ("uri", |text| unless(urls::is_url(text), "invalid URI for request")),
    ("byte", |text| unless(STANDARD.decode(text).is_ok(), "invalid base64")),
    ("uuid", |text| unless(library_accepts("format.uuid", text), "does not match the UUID format")),
    ("date", |text| unless(library_accepts("format.date", text), "invalid date")),
    ("datetime", |text| unless(library_accepts("format.datetime", text), "invalid datetime")),
];

/// An index into [`FORMATS`].
#[derive(Debug, PartialEq, Eq)]
struct Format(usize);

impl Opaque for Format {
    fn runtime_type_name(&self) -> &str {
        "kubernetes.NamedFormat"
    }
}

pub(crate) fn register(base: &mut Context<'_>) {
    let format = |at| Value::Opaque(Arc::new(Format(at)));
    for (at, (name, _)) in FORMATS.iter().enumerate() {
        base.add_function(&format!("format.{name}"), move || -> ResolveResult { Ok(format(at)) });
    }
    base.add_function("format.named", move |wanted: Arc<String>| -> ResolveResult {
        Ok(optional(FORMATS.iter().position(|(name, _)| *name == *wanted).map(format)))
    });
    base.add_function("validate", validate);
}

fn validate(This(format): This<Value>, text: Arc<String>) -> ResolveResult {
    let Format(at) = downcast(&format).ok_or(ExecutionError::NoSuchOverload)?;
    let errors = FORMATS[*at].1(&text);
    Ok(optional((!errors.is_empty()).then(|| errors.into())))
}

fn unless(is_valid: bool, error: &str) -> Vec<String> {
    if is_valid { Vec::new() } else { vec![error.to_owned()] }
}

fn library_accepts(format: &str, text: &str) -> bool {
    let errors =
        library::function(format, &[]).and_then(|format| library::method("validate", &[format, text.into()]));
    errors == Ok(optional(None))
}
