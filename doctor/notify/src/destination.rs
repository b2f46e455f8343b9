//! The URL and token of a receiver, from the Secret. No error quotes either, and the type cannot be printed. Pure.

use std::collections::BTreeMap;

use http::HeaderValue;
use k8s_openapi::ByteString;
use reqwest::Url;

use crate::object::{Format, Receiver};

/// The longest URL, and the longest token.
pub(crate) const MAX_VALUE: usize = 4096;
/// The Secret's key with further certificate authorities, in PEM.
pub(crate) const CA_KEY: &str = "ca.crt";

pub(crate) type SecretData = BTreeMap<String, ByteString>;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Destination {
    pub(crate) url: Url,
    pub(crate) token: Option<String>,
}

pub(crate) fn url_key(receiver: &str) -> String {
    format!("{receiver}.url")
}

pub(crate) fn token_key(receiver: &str) -> String {
    format!("{receiver}.token")
}

impl Destination {
    /// The error continues the words "the Secret NAME".
    pub(crate) fn read(receiver: &Receiver, data: &SecretData) -> Result<Self, String> {
        let (url_key, token_key) = (url_key(&receiver.name), token_key(&receiver.name));
        let invalid = |key: &str, error: &str| format!("has an invalid value in the key {key}: {error}");
        let url = data.get(&url_key).ok_or_else(|| format!("has no key {url_key}"))?;
        let url = parse_url(receiver.format, &url.0).map_err(|error| invalid(&url_key, error))?;
        let token = data.get(&token_key).map(|token| parse_token(&token.0));
        Ok(Self { url, token: token.transpose().map_err(|error| invalid(&token_key, error))? })
    }
}

/// The URL to call. For Gotify and Alertmanager, the URL of the server is enough.
pub(crate) fn parse_url(format: Format, value: &[u8]) -> Result<Url, &'static str> {
    let url = Url::parse(line(value)?).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    let mut url = url.ok_or("expected a URL that begins with https:// or http://")?;
    let path = url.path().trim_end_matches('/').to_owned();
    let endpoint = match format {
        Format::Ntfy if path.is_empty() => {
            return Err("the URL must end with a topic, as in https://ntfy.sh/TOPIC");
        }
        Format::Ntfy => "",
        Format::Gotify => "/message",
        Format::Alertmanager => "/api/v2/alerts",
        Format::Slack | Format::Json | Format::Heartbeat => return Ok(url),
    };
    url.set_path(&format!("{}{endpoint}", path.strip_suffix(endpoint).unwrap_or(&path)));
    Ok(url)
}

pub(crate) fn parse_token(value: &[u8]) -> Result<String, &'static str> {
    let token = line(value)?;
    let is_valid = token.is_ascii() && HeaderValue::from_str(token).is_ok();
    is_valid.then(|| token.to_owned()).ok_or("a token can have only printable ASCII characters")
}

/// A value without the line end and the byte order mark that an editor may have added.
fn line(value: &[u8]) -> Result<&str, &'static str> {
    if value.len() > MAX_VALUE {
        return Err("the value is longer than 4096 bytes");
    }
    let text = str::from_utf8(value).map_err(|_| "the value is not UTF-8 text")?;
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Err("the value is empty"),
        text if text.contains(char::is_whitespace) => Err("expected one line without spaces"),
        text => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_is_added_to_the_url_of_a_server() {
        for (format, given, called) in [
            (Format::Ntfy, "\u{feff}https://host.example/topic/\r\n", "https://host.example/topic"),
            (Format::Gotify, "https://host.example", "https://host.example/message"),
            (
                Format::Gotify,
                "https://host.example/g/message?token=t",
                "https://host.example/g/message?token=t",
            ),
            (Format::Alertmanager, "http://host.example:9093/", "http://host.example:9093/api/v2/alerts"),
            (Format::Alertmanager, "http://host.example/api/v2/alerts", "http://host.example/api/v2/alerts"),
            (Format::Json, "https://host.example/hook/", "https://host.example/hook/"),
        ] {
            assert_eq!(parse_url(format, given.as_bytes()).unwrap().as_str(), called);
        }
    }

    #[test]
    fn an_error_names_the_key_and_never_the_value() {
        let receiver = Receiver { name: "phone".to_owned(), format: Format::Ntfy };
        let long = format!("https://host.example/{}", "hunter2".repeat(600));
        for (url, token, expected) in [
            ("host.example/hunter2", "t", "phone.url: expected a URL"),
            ("file:///hunter2", "t", "phone.url: expected a URL"),
            ("https://hunter2.example/", "t", "phone.url: the URL must end with a topic"),
            ("https://host.example/a\nhunter2", "t", "phone.url: expected one line"),
            (long.as_str(), "t", "phone.url: the value is longer"),
            ("https://host.example/a", "hunter2\u{1}", "phone.token: a token can have only"),
            ("https://host.example/a", "\n", "phone.token: the value is empty"),
        ] {
            let entries = [("phone.url", url), ("phone.token", token)];
            let data = entries.map(|(key, value)| (key.to_owned(), ByteString(value.into()))).into();
            let error = Destination::read(&receiver, &data).err().unwrap();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
        assert_eq!(Destination::read(&receiver, &SecretData::new()).err().unwrap(), "has no key phone.url");
    }
}
