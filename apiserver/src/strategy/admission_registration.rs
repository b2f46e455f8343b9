//! The kinds of `admissionregistration.k8s.io`. Admission validates them, because it has to compile them.

use litek8s_machinery::field::FieldError;
use serde_json::Value;

use super::{Strategy, WriteContext};
use crate::admission;
use crate::response::Failure;

/// ValidatingAdmissionPolicies.
pub(super) struct Policies;

impl Strategy for Policies {
    fn prepare_create(&self, cx: &WriteContext<'_>, object: &mut Value) -> Result<(), Failure> {
        admission::type_check_policy(cx.registry(), object, 1);
        Ok(())
    }

    fn prepare_update(&self, cx: &WriteContext<'_>, object: &mut Value, old: &Value) -> Result<(), Failure> {
        if cx.subresource.is_empty() && object["spec"] != old["spec"] {
            let before = old["metadata"]["generation"].as_i64().unwrap_or(0);
            admission::type_check_policy(cx.registry(), object, before.max(0) + 1);
        }
        Ok(())
    }

    fn validate(&self, _: &WriteContext<'_>, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        admission::validate_policy(object, old)
    }
}

/// MutatingAdmissionPolicies.
pub(super) struct MutatingPolicies;

impl Strategy for MutatingPolicies {
    fn validate(&self, _: &WriteContext<'_>, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        admission::validate_mutating_policy(object, old)
    }
}

/// MutatingAdmissionPolicyBindings.
pub(super) struct MutatingBindings;

impl Strategy for MutatingBindings {
    fn validate(&self, _: &WriteContext<'_>, object: &Value, _: Option<&Value>) -> Vec<FieldError> {
        admission::validate_mutating_binding(object)
    }
}

/// MutatingWebhookConfigurations and ValidatingWebhookConfigurations.
pub(super) struct WebhookConfigurations;

impl Strategy for WebhookConfigurations {
    fn validate(&self, _: &WriteContext<'_>, object: &Value, old: Option<&Value>) -> Vec<FieldError> {
        admission::validate_webhooks(object, old)
    }
}
