//! Makes a user of an authentic token's claims, and applies the rules for both. The result depends on nothing else,
//! not even the time. Whatever cannot be evaluated refuses the token.

mod compile;

use std::collections::BTreeMap;

use kube_cel::cel::Value as Cel;
use litek8s_cel::to_cel;
use serde::Serialize;
use serde_json::{Value, json};

use crate::expression::{Expression, claims_value};
use crate::token::{Claims, strings};

/// The key under which the audit log shows which token was used.
const CREDENTIAL_ID: &str = "authentication.kubernetes.io/credential-id";

/// The user of an ID token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct User {
    /// Never empty.
    pub username: String,
    /// Empty if it is not mapped.
    pub uid: String,
    /// The mapped groups; `system:authenticated` is not added.
    pub groups: Vec<String>,
    /// Further attributes, none of them without a value.
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The mappings and rules of one issuer.
pub(crate) struct Mapping {
    required_claims: BTreeMap<String, String>,
    claim_rules: Vec<Rule>,
    username: Source,
    groups: Option<Source>,
    uid: Option<Source>,
    extra: BTreeMap<String, Source>,
    user_rules: Vec<Rule>,
}

/// Where an attribute of the user comes from.
enum Source {
    Claim { name: String, prefix: String },
    Expression(Box<Expression>),
}

struct Rule {
    expression: Expression,
    message: String,
}

impl Mapping {
    pub(crate) fn apply(&self, claims: &Claims) -> Result<User, String> {
        let input = claims_value(claims);
        self.check_claims(claims, &input)?;
        let mut user = User { username: self.username.string(claims, &input)?, ..User::default() };
        // Otherwise all who lack a name would be one user.
        if user.username == self.username.prefix() {
            return Err("the user's name is empty".to_owned());
        }
        if let Some(source) = &self.groups {
            user.groups = source.strings(claims, &input)?;
        }
        if let Some(source) = &self.uid {
            user.uid = source.string(claims, &input)?;
        }
        for (key, source) in &self.extra {
            user.extra.insert(key.clone(), source.strings(claims, &input)?);
        }
        user.extra.retain(|_, values| !values.is_empty());
        if let Some(id) = claims.get("jti").and_then(Value::as_str).filter(|id| !id.is_empty()) {
            user.extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={id}")]);
        }
        let input = to_cel(&json!(user), None);
        self.user_rules.iter().try_for_each(|rule| rule.check(&input))?;
        Ok(user)
    }

    fn check_claims(&self, claims: &Claims, input: &Cel) -> Result<(), String> {
        for (name, value) in &self.required_claims {
            if claims.get(name).and_then(Value::as_str) != Some(value.as_str()) {
                return Err(format!("the claim {name} is not {value:?}"));
            }
        }
        if matches!(&self.username, Source::Claim { name, .. } if name == "email")
            && claims.get("email_verified").is_some_and(|verified| verified.as_bool() != Some(true))
        {
            return Err("the claim email_verified is not true".to_owned());
        }
        self.claim_rules.iter().try_for_each(|rule| rule.check(input))
    }
}

impl Source {
    fn prefix(&self) -> &str {
        match self {
            Self::Claim { prefix, .. } => prefix,
            Self::Expression(_) => "",
        }
    }

    /// Null for a claim that the token lacks.
    fn value(&self, claims: &Claims, input: &Cel) -> Result<Value, String> {
        match self {
            Self::Expression(expression) => expression.evaluate(input),
            Self::Claim { name, .. } => match claims.get(name) {
                // OpenID Connect Core §5.6.2. Taken as absent, it would pass a rule against one of its groups.
                None if claims.get("_claim_names").is_some_and(|names| names.get(name).is_some()) => {
                    Err(format!(
                        "the claim {name} is distributed, which is not supported; configure the issuer to \
                         include the claim in the token"
                    ))
                }
                value => Ok(value.cloned().unwrap_or_default()),
            },
        }
    }

    fn string(&self, claims: &Claims, input: &Cel) -> Result<String, String> {
        let value = self.value(claims, input)?;
        let text = value.as_str().ok_or_else(|| self.expected("a string"))?;
        Ok([self.prefix(), text].concat())
    }

    fn strings(&self, claims: &Claims, input: &Cel) -> Result<Vec<String>, String> {
        let value = self.value(claims, input)?;
        let mut texts = strings(&value).ok_or_else(|| self.expected("a string or a list of strings"))?;
        if matches!(self, Self::Expression(_)) {
            texts.retain(|text| !text.is_empty());
        }
        Ok(texts.into_iter().map(|text| [self.prefix(), text].concat()).collect())
    }

    fn expected(&self, what: &str) -> String {
        match self {
            Self::Claim { name, .. } => format!("expected {what} in the claim {name}"),
            Self::Expression(expression) => format!("expected {what} from '{}'", expression.text),
        }
    }
}

impl Rule {
    fn check(&self, input: &Cel) -> Result<(), String> {
        match (self.expression.evaluate(input)?.as_bool(), self.message.as_str()) {
            (Some(true), _) => Ok(()),
            (None, _) | (_, "") => Err(format!("the rule '{}' is not true", self.expression.text)),
            (Some(false), message) => Err(message.to_owned()),
        }
    }
}
