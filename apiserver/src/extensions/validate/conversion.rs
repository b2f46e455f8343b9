//! Validates `spec.conversion` of a CustomResourceDefinition.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use litek8s_machinery::field::FieldError;
use rustls::RootCertStore;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::Value;

use super::text;
use crate::admission::webhook::check_config;

const CONFIG: &str = "spec.conversion.webhookClientConfig";

/// Checks `spec.conversion`. An invalid CA bundle is accepted if the stored one was invalid already.
pub(super) fn check_conversion(definition: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
    let conversion = &definition["spec"]["conversion"];
    match text(conversion, "/strategy") {
        "Webhook" => {
            let config = &conversion["webhook"]["clientConfig"];
            if config.is_null() {
                errors.push(FieldError::required(CONFIG, "required when strategy is set to Webhook"));
                return;
            }
            check_config(config, CONFIG, errors);
            if conversion["webhook"]["conversionReviewVersions"][0].is_null() {
                errors.push(FieldError::required("spec.conversion.conversionReviewVersions", ""));
            }
            let was_bad = old.is_some_and(|old| bundle(&old["spec"]["conversion"]).is_err());
            if let Err(why) = bundle(conversion).or_else(|why| if was_bad { Ok(()) } else { Err(why) }) {
                let detail = format!("unable to load root certificates: {why}");
                errors.push(FieldError::invalid(
                    format!("{CONFIG}.caBundle"),
                    config["caBundle"].clone(),
                    detail,
                ));
            }
        }
        "None" => {
            const WHY: &str = "should not be set when strategy is not set to Webhook";
            let webhook = &conversion["webhook"];
            for (field, path) in [
                ("clientConfig", CONFIG),
                ("conversionReviewVersions", "spec.conversion.conversionReviewVersions"),
            ] {
                if !webhook[field].is_null() {
                    errors.push(FieldError::forbidden(path, WHY));
                }
            }
        }
        "" => errors.push(FieldError::required("spec.conversion.strategy", "")),
        other => {
            errors.push(FieldError::not_supported("spec.conversion.strategy", other, ["None", "Webhook"]));
        }
    }
}

/// Whether the webhook's CA bundle contains valid certificates. An empty one is valid: it means the CAs that this
/// machine trusts.
fn bundle(conversion: &Value) -> Result<(), String> {
    let bundle = STANDARD.decode(text(conversion, "/webhook/clientConfig/caBundle")).unwrap_or_default();
    if bundle.is_empty() {
        return Ok(());
    }
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&bundle) {
        let certificate = certificate.map_err(|_| "unable to parse bytes as PEM block")?;
        roots.add(certificate).map_err(|error| format!("failed to parse certificate: {error}"))?;
    }
    if roots.is_empty() { Err("unable to parse bytes as PEM block".to_owned()) } else { Ok(()) }
}
