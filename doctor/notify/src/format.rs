//! The HTTP request for each kind of receiver. Pure.
//!
//! | format | source |
//! | --- | --- |
//! | ntfy | `parsePublishParams` in its `server/server.go` |
//! | Gotify | its `model/message.go` and `auth/authentication.go` |
//! | Slack | incoming webhooks: the field `text`, with `&`, `<` and `>` escaped |
//! | Alertmanager | its `docs/alerts_api.md` |

mod alerts;
mod text;

use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderName, HeaderValue, Method};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use reqwest::Url;
use serde_json::{Value, json};

use crate::destination::Destination;
use crate::object::{Format, Spec};
use crate::outbox::Payload;
use crate::status::{Message, Status};
pub(crate) use alerts::has_alerts;
use text::{Text, Urgency};

/// ntfy turns a message of more than 4096 bytes into an attachment.
const MAX_BODY: usize = 3500;
/// Discord's Slack-compatible webhook accepts 2000 characters.
const MAX_CHAT_TEXT: usize = 2000;

/// A request with its secrets.
pub(crate) struct Request {
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) body: String,
}

pub(crate) fn request(
    format: Format,
    destination: &Destination,
    payload: &Payload,
    (spec, status): (&Spec, &Status),
    now: Timestamp,
) -> Request {
    let message = if let Payload::Message(message) = payload { Some(message) } else { None };
    let text = Text::of(&spec.cluster_name, message);
    let mut url = destination.url.clone();
    let json = |value: Value| Some(("application/json", value.to_string()));
    let content = match format {
        Format::Ntfy => {
            let (priority, tag) = match text.urgency {
                Urgency::Error => ("4", "rotating_light"),
                Urgency::Warning => ("3", "warning"),
                Urgency::Resolved => ("2", "white_check_mark"),
                Urgency::Test => ("3", "bell"),
            };
            // Unlike a header, a parameter can have any character.
            url.query_pairs_mut().extend_pairs([
                ("title", text.title.as_str()),
                ("priority", priority),
                ("tags", tag),
            ]);
            Some(("text/plain; charset=utf-8", text.body(MAX_BODY, str::to_owned)))
        }
        Format::Gotify => {
            let priority = match text.urgency {
                Urgency::Error => 8,
                Urgency::Warning | Urgency::Test => 5,
                Urgency::Resolved => 2,
            };
            json(
                json!({"title": text.title, "message": text.body(MAX_BODY, str::to_owned), "priority": priority}),
            )
        }
        Format::Slack => {
            let title = escape_for_chat(&text.title);
            let body = text.body(MAX_CHAT_TEXT.saturating_sub(title.len() + 1), escape_for_chat);
            json(json!({"text": format!("{title}\n{body}")}))
        }
        Format::Alertmanager => json(alerts::list(spec, status, matches!(payload, Payload::Test(_)), now)),
        Format::Json => json(plain(&spec.cluster_name, &text, message, now)),
        Format::Heartbeat => None,
    };
    let mut headers = Vec::from_iter(destination.token.as_ref().and_then(|token| credentials(format, token)));
    let Some((content_type, body)) = content else {
        return Request { method: Method::GET, url, headers, body: String::new() };
    };
    headers.push((CONTENT_TYPE, HeaderValue::from_static(content_type)));
    Request { method: Method::POST, url, headers, body }
}

fn credentials(format: Format, token: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = match format == Format::Gotify {
        true => (HeaderName::from_static("x-gotify-key"), token.to_owned()),
        false => (AUTHORIZATION, format!("Bearer {token}")),
    };
    let mut value = HeaderValue::try_from(value).ok()?;
    value.set_sensitive(true);
    Some((name, value))
}

/// Anyone who can create a pod can choose a part of the text, so it must not call a whole channel. Slack does that for
/// `<!channel>`, and the services that imitate it for words such as `@channel`.
fn escape_for_chat(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('@', "@\u{200b}")
}

/// The format `json`, which docs/operate/monitoring.md describes.
fn plain(cluster: &str, text: &Text, message: Option<&Message>, now: Timestamp) -> Value {
    let changes = message.map(|message| message.changes.as_slice()).unwrap_or_default();
    let problems = changes.iter().map(|change| {
        let mut change = change.clone();
        (change.problem.message, change.problem.output) = (change.problem.text(), String::new());
        let mut problem = json!(change);
        problem["status"] = json!(if change.until.is_some() { "resolved" } else { "firing" });
        problem
    });
    json!({
        "version": 1,
        "type": if message.is_some() { "problems" } else { "test" },
        "id": message.map(|message| message.id),
        "cluster": cluster,
        "time": message.map_or(Time(now), |message| message.time.clone()),
        "title": text.title,
        "text": text.body(usize::MAX, str::to_owned),
        "problems": Vec::from_iter(problems),
        "omittedProblems": message.map_or(0, |message| message.omitted_firing + message.omitted_resolved),
    })
}

#[cfg(test)]
mod tests;
