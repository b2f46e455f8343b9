//! An ID token in the compact form of RFC 7515, and the checks of its registered claims (OpenID Connect Core §3.1.3.7).
//! Nothing that is read here is trusted before the signature is verified.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use crate::keys::{Algorithm, Signed};

/// By how many seconds the issuer's clock may be ahead.
const CLOCK_SKEW: i64 = 60;
/// The longest token in bytes. Anybody can have one parsed.
const MAX_LENGTH: usize = 128 * 1024;

/// The payload of a token.
pub(crate) type Claims = serde_json::Map<String, Value>;

/// Why a token that names a configured issuer is refused. No message contains the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// A part of the token cannot be read.
    #[error("the token's {0} is missing or malformed")]
    Malformed(&'static str),
    /// The algorithm is not among the accepted ones.
    #[error("the token's signature algorithm is not among {0}")]
    Algorithm(String),
    /// The token is for another client.
    #[error("the token's audience is not among {0:?}")]
    Audience(Vec<String>),
    /// `exp` has passed.
    #[error("the token has expired")]
    Expired,
    /// `nbf` is in the future.
    #[error("the token is not valid yet; compare the clocks of this server and the issuer")]
    NotYetValid,
    /// The signature is not of one of the issuer's current keys.
    #[error("the token is not signed by any of the issuer's keys")]
    Signature,
    /// The signature is not of a known key, and the current ones cannot be fetched.
    #[error("failed to fetch the issuer's keys: {0}")]
    Unavailable(String),
    /// The token is authentic, but a mapping or a rule fails.
    #[error("{0}")]
    Claims(String),
}

pub(crate) struct Token<'a> {
    pub(crate) text: &'a str,
    pub(crate) claims: Claims,
    header: &'a str,
    /// Header and payload.
    message: &'a str,
    signature: &'a str,
}

#[derive(Deserialize)]
struct Header {
    alg: Value,
    kid: Option<String>,
    /// Extensions that must be understood. None is.
    crit: Option<IgnoredAny>,
}

impl<'a> Token<'a> {
    /// `None` if the text is no JWT.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let (message, signature) = text.rsplit_once('.').filter(|_| text.len() <= MAX_LENGTH)?;
        let (header, payload) = message.split_once('.')?;
        Some(Self { text, claims: decode(payload)?, header, message, signature })
    }

    pub(crate) fn issuer(&self) -> Option<&str> {
        match self.claims.get("iss")?.as_str()? {
            // Google leaves the scheme out in some of its tokens.
            "accounts.google.com" => Some("https://accounts.google.com"),
            issuer => Some(issuer),
        }
    }

    /// The signature, if it has one of the `accepted` algorithms.
    pub(crate) fn signed(&self, accepted: &[Algorithm]) -> Result<Signed<'a>, TokenError> {
        let header = decode::<Header>(self.header).filter(|header| header.crit.is_none());
        let header = header.ok_or(TokenError::Malformed("header"))?;
        let algorithm = Algorithm::deserialize(&header.alg).ok().filter(|it| accepted.contains(it));
        Ok(Signed {
            algorithm: algorithm.ok_or_else(|| TokenError::Algorithm(format!("{accepted:?}")))?,
            key_id: header.kid.unwrap_or_default(),
            message: self.message.as_bytes(),
            signature: BASE64_URL_SAFE_NO_PAD
                .decode(self.signature)
                .map_err(|_| TokenError::Malformed("signature"))?,
        })
    }

    /// Checks that the token is for one of the `audiences`, and valid at `now` (Unix seconds).
    pub(crate) fn check(&self, audiences: &[String], now: i64) -> Result<(), TokenError> {
        let own = self.claims.get("aud").and_then(strings).ok_or(TokenError::Malformed("aud"))?;
        if !audiences.iter().any(|audience| own.contains(&audience.as_str())) {
            return Err(TokenError::Audience(audiences.to_vec()));
        }
        if self.claim("sub").is_some_and(|subject| !subject.is_string()) {
            return Err(TokenError::Malformed("sub"));
        }
        if self.claims.contains_key("iat") {
            self.time("iat")?.ok_or(TokenError::Malformed("iat"))?;
        }
        if self.time("exp")?.ok_or(TokenError::Malformed("exp"))? <= now as f64 {
            return Err(TokenError::Expired);
        }
        if self.time("nbf")?.is_some_and(|start| start > (now + CLOCK_SKEW) as f64) {
            return Err(TokenError::NotYetValid);
        }
        Ok(())
    }

    fn claim(&self, name: &str) -> Option<&Value> {
        self.claims.get(name).filter(|value| !value.is_null())
    }

    /// A NumericDate. Some issuers put it in quotes.
    fn time(&self, name: &'static str) -> Result<Option<f64>, TokenError> {
        let seconds = |value: &Value| value.as_f64().or_else(|| serde_json::from_str(value.as_str()?).ok());
        self.claim(name).map(|value| seconds(value).ok_or(TokenError::Malformed(name))).transpose()
    }
}

/// The strings of a value that is one string, a list of strings, or null.
pub(crate) fn strings(value: &Value) -> Option<Vec<&str>> {
    match value {
        Value::Null => Some(Vec::new()),
        Value::String(one) => Some(vec![one.as_str()]),
        Value::Array(many) => many.iter().map(Value::as_str).collect(),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => None,
    }
}

fn decode<T: DeserializeOwned>(part: &str) -> Option<T> {
    serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_valid_from_a_minute_early_until_its_expiry() {
        let payload = BASE64_URL_SAFE_NO_PAD.encode(r#"{"aud":"k","nbf":1000,"exp":2000}"#);
        let text = format!("e30.{payload}.");
        let at = |now| Token::parse(&text).unwrap().check(&["k".to_owned()], now);
        let expected = [Err(TokenError::NotYetValid), Ok(()), Ok(()), Err(TokenError::Expired)];
        assert_eq!([939, 940, 1999, 2000].map(at), expected);
    }
}
