//! The fields of an `AuthenticationConfiguration`, which are the same in all its versions. An unknown field is an error,
//! because a misspelt rule would let everybody in. As in Go, an empty string is an absent one.

use std::path::{Path, PathBuf};

use litek8s_daemon::yaml::{self, null_as_default};
use serde::Deserialize;
use serde::de::IgnoredAny;

const GROUP: &str = "apiserver.config.k8s.io/";
const KIND: &str = "AuthenticationConfiguration";

/// Why the settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file is unreadable or invalid.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, String),
    /// The `--oidc-*` flags are invalid.
    #[error("the --oidc flags: {0}")]
    Flags(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Configuration {
    api_version: String,
    kind: String,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) jwt: Vec<Jwt>,
    pub(crate) anonymous: Option<IgnoredAny>,
}

/// One issuer, and what its tokens mean.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct Jwt {
    pub(crate) issuer: IssuerConfig,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) claim_validation_rules: Vec<ClaimRule>,
    pub(crate) claim_mappings: ClaimMappings,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) user_validation_rules: Vec<UserRule>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct IssuerConfig {
    pub(crate) url: String,
    #[serde(rename = "discoveryURL", deserialize_with = "null_as_default")]
    pub(crate) discovery_url: String,
    /// PEM.
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) certificate_authority: String,
    pub(crate) audiences: Vec<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) audience_match_policy: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) egress_selector_type: String,
}

/// Either `claim` and `required_value`, or `expression` and `message`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ClaimRule {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) claim: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) required_value: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) expression: String,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) message: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClaimMappings {
    pub(crate) username: ClaimOrExpression,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) groups: ClaimOrExpression,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) uid: ClaimOrExpression,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) extra: Vec<ExtraMapping>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ClaimOrExpression {
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) claim: String,
    pub(crate) prefix: Option<String>,
    #[serde(deserialize_with = "null_as_default")]
    pub(crate) expression: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ExtraMapping {
    pub(crate) key: String,
    pub(crate) value_expression: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct UserRule {
    pub(crate) expression: String,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(crate) message: String,
}

impl Configuration {
    /// Parses YAML or JSON. The values are checked when they are compiled.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let parsed = yaml::parse::<Self>(text).map_err(|error| error.to_string())?.ok_or("it is empty")?;
        match (parsed.api_version.strip_prefix(GROUP), parsed.kind.as_str()) {
            (Some("v1" | "v1beta1" | "v1alpha1"), KIND) => Ok(parsed),
            _ => Err(format!("expected the kind {KIND} of {GROUP}v1")),
        }
    }
}

pub(crate) fn read(path: &Path) -> Result<String, ConfigError> {
    litek8s_daemon::text::read(path).map_err(|error| ConfigError::File(path.to_owned(), error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_optional_string_without_a_value_is_empty() {
        let text = "
apiVersion: apiserver.config.k8s.io/v1
kind: AuthenticationConfiguration
jwt:
- issuer: {url: 'https://example.com', audienceMatchPolicy: null, egressSelectorType: null}
  claimMappings: {username: {claim: sub, expression: null}, uid: {claim: null}}
  claimValidationRules:
  - {claim: null, requiredValue: null, expression: claims.a, message: null}
  - {claim: a, expression: null}
  userValidationRules:
  - expression: user.uid != ''
    message:
";
        let [jwt] = &Configuration::parse(text).unwrap().jwt[..] else { panic!("not one issuer") };
        let (claim, user) = (&jwt.claim_validation_rules[0], &jwt.user_validation_rules[0]);
        assert_eq!([&claim.expression, &claim.message, &user.message], ["claims.a", "", ""]);
    }
}
